//! The answer of an ICE-lite agent to a connectivity check (RFC 8445 section 7.3).

use std::net::SocketAddr;

use holdline_types::media::IceCredentials;
use rtc_stun::attributes::{ATTR_MESSAGE_INTEGRITY, ATTR_USE_CANDIDATE, ATTR_USERNAME};
use rtc_stun::crypto::RTCCryptoProvider;
use rtc_stun::crypto::providers::RingProvider;
use rtc_stun::fingerprint::FINGERPRINT;
use rtc_stun::integrity::MessageIntegrity;
use rtc_stun::message::{BINDING_REQUEST, BINDING_SUCCESS, Message, Setter};
use rtc_stun::xoraddr::XorMappedAddress;

/// The length of a MESSAGE-INTEGRITY value, in bytes.
const INTEGRITY_BYTES: usize = 20;

/// An authentic connectivity check.
#[derive(Debug)]
pub(crate) struct Check {
    /// The success response, for the address that the check came from.
    pub(crate) response: Vec<u8>,
    /// Whether the check has USE-CANDIDATE.
    pub(crate) is_nominated: bool,
}

/// Answers a binding request that proves knowledge of our password. Anything else gets no answer,
/// so that the relay cannot be used as a reflector.
pub(crate) fn answer_check(
    datagram: &[u8],
    from: SocketAddr,
    ours: &IceCredentials,
) -> Option<Check> {
    let mut request = Message::new();
    request.unmarshal_binary(datagram).ok()?;
    FINGERPRINT.check(&request).ok()?;

    // The attributes after MESSAGE-INTEGRITY are not authenticated (RFC 8489 section 14.5).
    let attributes = &request.attributes.0;
    let integrity =
        attributes.iter().position(|attribute| attribute.typ == ATTR_MESSAGE_INTEGRITY)?;
    let find = |kind| attributes[..integrity].iter().find(|attribute| attribute.typ == kind);
    let is_nominated = find(ATTR_USE_CANDIDATE).is_some();
    let is_ours = find(ATTR_USERNAME)?.value.strip_prefix(ours.ufrag.as_bytes())?.starts_with(b":");
    // The library assumes this length when it computes offsets, and could panic with another.
    let is_complete = attributes[integrity].value.len() == INTEGRITY_BYTES;
    if request.typ != BINDING_REQUEST || !is_ours || !is_complete {
        return None;
    }
    let provider = RingProvider::new();
    let password = ours.password.0.as_bytes();
    MessageIntegrity::check(&mut request, password, provider.crypto()).ok()?;

    let mut response = Message::new();
    response.typ = BINDING_SUCCESS;
    response.transaction_id = request.transaction_id;
    response.write_header();
    let address = XorMappedAddress { ip: from.ip().to_canonical(), port: from.port() };
    address.add_to(&mut response).ok()?;
    let integrity = MessageIntegrity::new_raw_integrity_with_provider(password, provider.crypto());
    integrity.add_to(&mut response).ok()?;
    FINGERPRINT.add_to(&mut response).ok()?;
    Some(Check { response: response.raw, is_nominated })
}

#[cfg(test)]
mod tests {
    use holdline_types::media::Secret;
    use proptest::collection::vec;
    use proptest::prelude::*;
    use rtc_stun::attributes::AttrType;

    use super::*;

    const PASSWORD: &str = "VOkJxbRl1RmTxUk/WvJxBt";

    /// RFC 5769 section 2.1.
    const REQUEST: &str = "000100582112a442b7e7a701bc34d686fa87dfae802200105354554e207465737420636c\
        69656e74002400046e0001ff80290008932ff9b151263b36000600096576746a3a68367659202020000800149a\
        eaa70cbfd8cb56781ef2b5b2d3f249c1b571a280280004e57a3bcf";

    fn answer(datagram: &[u8], ufrag: &str, password: &str) -> Option<Check> {
        let ours = IceCredentials { ufrag: ufrag.into(), password: Secret(password.into()) };
        answer_check(datagram, "192.0.2.1:32853".parse().unwrap(), &ours)
    }

    fn request(attributes: impl FnOnce(&mut Message)) -> Vec<u8> {
        let mut message = Message::new();
        message.typ = BINDING_REQUEST;
        message.write_header();
        message.add(ATTR_USERNAME, b"evtj:x");
        attributes(&mut message);
        FINGERPRINT.add_to(&mut message).unwrap();
        message.raw
    }

    #[test]
    fn the_sample_request_is_answered_only_with_its_credentials() {
        let request = hex::decode(REQUEST).unwrap();
        let check = answer(&request, "evtj", PASSWORD).unwrap();
        assert!(!check.is_nominated);
        // The mapped address is that of RFC 5769 section 2.2.
        let start = "0101002c2112a442b7e7a701bc34d686fa87dfae002000080001a147e112a643";
        assert_eq!(hex::encode(&check.response[..32]), start);
        let mut response = Message::new();
        response.unmarshal_binary(&check.response).unwrap();
        FINGERPRINT.check(&response).unwrap();
        MessageIntegrity::check(&mut response, PASSWORD.as_bytes(), RingProvider::new().crypto())
            .unwrap();

        assert!(answer(&request, "evt", PASSWORD).is_none());
        assert!(answer(&request, "evtj", "another").is_none());
        assert!(answer(&check.response, "evtj", PASSWORD).is_none());
    }

    #[test]
    fn only_an_authenticated_attribute_nominates() {
        let provider = RingProvider::new();
        let sign = MessageIntegrity::new_raw_integrity_with_provider(PASSWORD, provider.crypto());
        let before = request(|message| {
            message.add(ATTR_USE_CANDIDATE, &[]);
            sign.add_to(message).unwrap();
        });
        let after = request(|message| {
            sign.add_to(message).unwrap();
            message.add(ATTR_USE_CANDIDATE, &[]);
        });
        assert!(answer(&before, "evtj", PASSWORD).unwrap().is_nominated);
        assert!(!answer(&after, "evtj", PASSWORD).unwrap().is_nominated);
    }

    proptest! {
        #[test]
        fn random_requests_get_no_answer(
            bytes in vec(any::<u8>(), 0..100),
            attributes in vec((6..10u16, vec(any::<u8>(), 0..24)), 0..5),
        ) {
            let framed = request(|message| {
                attributes.iter().for_each(|(kind, value)| message.add(AttrType(*kind), value));
            });
            prop_assert!(answer(&bytes, "evtj", PASSWORD).is_none());
            prop_assert!(answer(&framed, "evtj", PASSWORD).is_none());
        }
    }
}
