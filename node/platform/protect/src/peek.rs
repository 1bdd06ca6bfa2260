//! Classifies a message, if possible without parsing it. Performs no I/O.

use std::net::IpAddr;

use bytes::Bytes;
use holdline_guard::Traffic;
use holdline_model::{CallIdentifier, IdentifierKey, IdentifierKind, Millis};
use holdline_routing::{Routing, identifier_of};
use holdline_sip::digest::NonceKey;
use holdline_sip::message::Message;

/// Classifies a message by its first bytes.
pub(crate) fn traffic(bytes: &[u8]) -> Traffic {
    let is_request = !bytes.starts_with(b"SIP/2.0 ")
        && !bytes.starts_with(b"ACK ")
        && bytes.first().is_some_and(u8::is_ascii_alphabetic);
    if is_request { Traffic::Request } else { Traffic::Other }
}

/// Returns whether a message is addressed to an emergency number.
pub(crate) fn is_emergency(bytes: &[u8], routing: &Routing) -> bool {
    request_uri(bytes).is_some_and(|uri| routing.is_emergency_number(uri))
}

/// Returns whether a message belongs to one of our calls. Called only for messages that would be
/// dropped, and parses only those that contain our marker.
pub(crate) fn is_in_dialog(bytes: &Bytes, key: Option<&IdentifierKey>) -> bool {
    has_marker(bytes)
        && Message::parse(bytes.clone()).is_ok_and(|message| has_call_identifier(&message, key))
}

/// Returns whether a message has a branch that we signed: it is one of our requests, or a response
/// to one.
pub(crate) fn has_our_branch(bytes: &Bytes, key: &IdentifierKey) -> bool {
    Message::parse(bytes.clone()).is_ok_and(|message| {
        let branch = message.top_via().branch.unwrap_or_default();
        CallIdentifier::from_branch(branch.as_bytes())
            .is_some_and(|identifier| !key.is_forged(&identifier))
    })
}

/// Returns whether a message responds to a challenge that we sent to `address`. Called only for
/// messages that would be dropped, and parses only those that contain credentials.
pub(crate) fn has_nonce_for(bytes: &Bytes, now: Millis, address: IpAddr, key: &NonceKey) -> bool {
    bytes.windows(CREDENTIALS.len()).any(|window| window.eq_ignore_ascii_case(CREDENTIALS))
        && Message::parse(bytes.clone())
            .is_ok_and(|message| key.verifies_source(now, address, &message))
}

/// Returns the Request-URI of an INVITE, CANCEL or ACK.
fn request_uri(bytes: &[u8]) -> Option<&str> {
    let rest = [b"INVITE ".as_slice(), b"CANCEL ", b"ACK "]
        .into_iter()
        .find_map(|method| bytes.strip_prefix(method))?;
    let end = rest.iter().take(MAX_URI).position(|byte| *byte == b' ')?;
    std::str::from_utf8(rest.get(..end)?).ok()
}

/// Returns whether the bytes contain the prefix of our tags, branches and Call-IDs.
fn has_marker(bytes: &[u8]) -> bool {
    bytes.windows(MARKER.len()).any(|window| window == MARKER)
}

/// Returns whether a message carries a call identifier. Once the key is known, the identifier must
/// have a valid signature.
fn has_call_identifier(message: &Message, key: Option<&IdentifierKey>) -> bool {
    identifier_of(message).is_some_and(|token| {
        let is_signed = |key: &IdentifierKey| token.is_signed() && !key.is_forged(&token);
        token.kind != IdentifierKind::Stateless && key.is_none_or(is_signed)
    })
}

const MARKER: &[u8] = b"hl";
const CREDENTIALS: &[u8] = b"authorization";
const MAX_URI: usize = 512;

#[cfg(test)]
mod tests {
    use holdline_model::{CallId, CallIdentifiers, SlotId};

    use super::*;

    fn request(method: &str, uri: &str, to: &str, call_id: &str) -> Bytes {
        format!(
            "{method} {uri} SIP/2.0\r\nVia: SIP/2.0/UDP 192.0.2.9;branch=z9hG4bKx\r\n\
             From: <sip:a@192.0.2.9>;tag=f\r\nTo: {to}\r\nCall-ID: {call_id}\r\nCSeq: 1 {method}\r\n\
             Max-Forwards: 70\r\nContent-Length: 0\r\n\r\n"
        )
        .into()
    }

    const CALL: CallId = CallId { slot: SlotId(3), nonce: 0x1234_5678_9abc_def0 };

    #[test]
    fn recognizes_requests_by_their_first_bytes() {
        for (bytes, traffic) in [
            (b"INVITE sip:a@b SIP/2.0\r\n".as_slice(), Traffic::Request),
            (b"OPTIONS sip:a@b SIP/2.0\r\n", Traffic::Request),
            (b"ACK sip:a@b SIP/2.0\r\n", Traffic::Other),
            (b"SIP/2.0 200 OK\r\n", Traffic::Other),
            (b"\r\n\r\n", Traffic::Other),
            (b"", Traffic::Other),
        ] {
            assert_eq!(self::traffic(bytes), traffic, "{bytes:?}");
        }
    }

    #[test]
    fn messages_of_our_calls_are_exempt() {
        let is_in_dialog = |bytes: &Bytes| is_in_dialog(bytes, None);
        let tokens =
            CallIdentifiers { call: CALL, signing_key: IdentifierKey::new([7; 16]).for_call(CALL) };
        let ours = format!("<sip:b@c>;tag={}", tokens.caller_tag());
        assert!(is_in_dialog(&request("BYE", "sip:a@b", &ours, "x")));
        assert!(is_in_dialog(&request("ACK", "sip:a@b", &ours, "x")));
        let theirs = "<sip:b@c>;tag=theirs";
        for party in 0..3 {
            assert!(is_in_dialog(&request("BYE", "sip:a@b", theirs, &tokens.call_id(party))));
        }
        assert!(!is_in_dialog(&request("BYE", "sip:a@b", theirs, "x")));
        let rejected = format!("<sip:b@c>;tag={}", CallIdentifier::stateless_tag());
        assert!(!is_in_dialog(&request("ACK", "sip:a@b", &rejected, "x")));
        assert!(!is_in_dialog(&request("INVITE", "sip:hl@b", "<sip:hl@c>", "hl")));
        assert!(!is_in_dialog(&Bytes::from_static(b"hl hl hl")));
    }

    #[test]
    fn a_forged_call_identifier_does_not_bypass_a_ban() {
        let key = IdentifierKey::new([7; 16]);
        let passes = |signing_key| {
            let tokens = CallIdentifiers { call: CALL, signing_key };
            let ours = format!("<sip:b@c>;tag={}", tokens.caller_tag());
            is_in_dialog(&request("BYE", "sip:a@b", &ours, "x"), Some(&key))
        };
        assert!(passes(key.for_call(CALL)));
        assert!(!passes(IdentifierKey::new([8; 16]).for_call(CALL)));
        let unsigned = format!("<sip:b@c>;tag=hl{CALL}a");
        assert!(!is_in_dialog(&request("BYE", "sip:a@b", &unsigned, "x"), Some(&key)));
    }

    #[test]
    fn only_a_signed_branch_is_ours() {
        let key = IdentifierKey::new([7; 16]);
        let invite = request("INVITE", "sip:loopback@b", "<sip:b@c>", "x");
        let is_ours = |signer: &IdentifierKey| {
            let branch =
                CallIdentifiers { call: CALL, signing_key: signer.for_call(CALL) }.branch("i0");
            has_our_branch(
                &String::from_utf8_lossy(&invite).replace("z9hG4bKx", &branch).into(),
                &key,
            )
        };
        assert!(is_ours(&key) && !is_ours(&IdentifierKey::new([8; 16])));
        assert!(!has_our_branch(&invite, &key));
    }

    #[test]
    fn recognizes_emergency_calls_by_their_number() {
        let numbers = Routing::default();
        for (method, uri, exempt) in [
            ("INVITE", "sip:112@b", true),
            ("CANCEL", "sip:112@b", true),
            ("INVITE", "urn:service:sos", true),
            ("INVITE", "sip:113@b", true),
            ("INVITE", "sip:444@b", false),
            ("REGISTER", "sip:112@b", false),
        ] {
            assert_eq!(
                is_emergency(&request(method, uri, "<sip:b@c>", "x"), &numbers),
                exempt,
                "{uri}"
            );
        }
    }
}
