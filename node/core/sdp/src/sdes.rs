//! The `a=crypto` attribute, which carries SRTP keys in SDP (RFC 4568).

use base64::Engine as _;
use base64::alphabet::STANDARD;
use base64::engine::{DecodePaddingMode, GeneralPurpose, GeneralPurposeConfig};
use holdline_model::media::{PeerKey, Secret, SrtpKeys, SrtpSuite};
use holdline_model::negotiation::Crypto;

use crate::keys::StreamKeys;

/// The most master keys in one attribute.
const MAX_KEYS: usize = 16;

/// The longest MKI, in bytes (RFC 4568 section 6.1).
const MAX_MKI_BYTES: usize = 128;

/// Some peers omit the padding.
const BASE64: GeneralPurpose = GeneralPurpose::new(
    &STANDARD,
    GeneralPurposeConfig::new()
        .with_decode_padding_mode(DecodePaddingMode::Indifferent)
        .with_decode_allow_trailing_bits(true),
);

/// The suites that we accept. The last two names are those that some stacks took from a draft of
/// RFC 6188.
const SUITES: [(&str, SrtpSuite); 8] = [
    ("AES_CM_128_HMAC_SHA1_80", SrtpSuite::AesCm128HmacSha1_80),
    ("AEAD_AES_256_GCM", SrtpSuite::AeadAes256Gcm),
    ("AES_CM_128_HMAC_SHA1_32", SrtpSuite::AesCm128HmacSha1_32),
    ("AEAD_AES_128_GCM", SrtpSuite::AeadAes128Gcm),
    ("AES_256_CM_HMAC_SHA1_80", SrtpSuite::AesCm256HmacSha1_80),
    ("AES_256_CM_HMAC_SHA1_32", SrtpSuite::AesCm256HmacSha1_32),
    ("AES_CM_256_HMAC_SHA1_80", SrtpSuite::AesCm256HmacSha1_80),
    ("AES_CM_256_HMAC_SHA1_32", SrtpSuite::AesCm256HmacSha1_32),
];

/// The longest value of an attribute, in bytes. The accepted one is stored.
const MAX_VALUE_BYTES: usize = 2_048;

/// Returns the attributes of a first offer. The suite that most peers have comes first, because old ones
/// read no further, and older Cisco gateways have only the third. Each takes about 100 bytes, so no more are
/// sent over UDP, where a large INVITE is fragmented.
pub(crate) fn offer(is_udp: bool) -> Vec<Crypto> {
    let suites = SUITES.into_iter().take(if is_udp { 3 } else { 5 });
    let tagged = suites.zip(1..);
    tagged
        .map(|((name, suite), tag)| Crypto {
            tag,
            name: name.to_owned(),
            suite,
            encrypts_rtcp: true,
        })
        .collect()
}

/// Returns our line. Our key needs no MKI, because it is the only one, and never changes.
pub(crate) fn line(crypto: &Crypto, keys: &StreamKeys<'_>) -> String {
    let Crypto { tag, name, suite, encrypts_rtcp } = crypto;
    let key = BASE64.encode(keys.sdes(*suite));
    let parameters = if *encrypts_rtcp { "" } else { " UNENCRYPTED_SRTCP" };
    format!("a=crypto:{tag} {name} inline:{key}{parameters}")
}

/// An attribute of a peer.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct PeerCrypto {
    pub(crate) crypto: Crypto,
    /// The value as the peer wrote it.
    pub(crate) text: Secret<String>,
    keys: Vec<PeerKey>,
}

impl PeerCrypto {
    /// Selects among the values of a stream's attributes the first suite that we support (RFC 4568
    /// section 7.1.2). Of the attributes with that suite, one with encrypted RTCP is preferred, and then
    /// one without an MKI, because some peers expect an MKI in both directions or in neither.
    pub(crate) fn select<'a>(values: impl Iterator<Item = &'a str>) -> Option<Self> {
        let mut supported = values.filter_map(Self::parse).peekable();
        let suite = supported.peek()?.crypto.suite;
        supported.filter(|line| line.crypto.suite == suite).min_by_key(|line| {
            (!line.crypto.encrypts_rtcp, line.keys.iter().any(|key| !key.mki.is_empty()))
        })
    }

    /// Returns the keys of both directions.
    pub(crate) fn keys(&self, ours: &StreamKeys<'_>) -> SrtpKeys {
        let Crypto { suite, encrypts_rtcp, .. } = self.crypto;
        SrtpKeys {
            suite,
            local: Secret(ours.sdes(suite)),
            remote: self.keys.clone(),
            encrypts_rtcp,
        }
    }

    /// Parses a value (RFC 4568 section 9.1), if the relay supports all of it.
    pub(crate) fn parse(value: &str) -> Option<Self> {
        let mut fields =
            (value.len() <= MAX_VALUE_BYTES).then_some(value)?.split_ascii_whitespace();
        let tag = fields.next()?.parse().ok()?;
        let named = fields.next()?;
        let (name, suite) = SUITES.into_iter().find(|suite| suite.0.eq_ignore_ascii_case(named))?;
        let keys = fields.next()?.split_terminator(';').map(|text| key(text, suite));
        let keys: Vec<_> = keys.collect::<Option<_>>()?;
        let mki_bytes = keys.first()?.mki.len();
        let is_identified = mki_bytes > 0 && keys.iter().all(|key| key.mki.len() == mki_bytes);
        if keys.len() > if is_identified { MAX_KEYS } else { 1 } {
            return None;
        }
        let mut encrypts_rtcp = true;
        for parameter in fields {
            match parameter.to_ascii_uppercase().as_str() {
                "UNENCRYPTED_SRTCP" => encrypts_rtcp = false,
                // These name the default. The highest rate derives no key in 90 hours of audio.
                "FEC_ORDER=FEC_SRTP" | "KDR=0" | "KDR=24" => {}
                hint if hint.starts_with("WSH=") || hint.starts_with('-') => {}
                // Any other removes protection, or changes the keys or the packets (section 6.3.7).
                _ => return None,
            }
        }
        let crypto = Crypto { tag, name: name.to_owned(), suite, encrypts_rtcp };
        Some(Self { crypto, text: Secret(value.to_owned()), keys })
    }
}

/// Parses `inline:KEY[|LIFETIME][|MKI:LENGTH]`. The lifetime is for the sender to observe.
fn key(text: &str, suite: SrtpSuite) -> Option<PeerKey> {
    // Storage finds the keys that it must encrypt by this prefix, so it has no other spelling.
    let mut fields = text.strip_prefix("inline:")?.split('|');
    let key = BASE64.decode(fields.next()?).ok().filter(|key| key.len() == suite.master_bytes())?;
    let mki = match fields.find_map(|field| field.split_once(':')) {
        Some((value, length)) => mki(value.parse().ok()?, length.parse().ok()?)?,
        None => Vec::new(),
    };
    Some(PeerKey { key: Secret(key), mki })
}

/// Returns an MKI as it appears in packets, if it fits its length.
fn mki(value: u128, length: usize) -> Option<Vec<u8>> {
    let padded = [&[0; MAX_MKI_BYTES - 16][..], &value.to_be_bytes()].concat();
    let (excess, mki) = padded.split_at(MAX_MKI_BYTES.checked_sub(length)?);
    excess.iter().all(|byte| *byte == 0).then(|| mki.to_vec())
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Selects among values in which `K30` and the like stand for a key of that many bytes.
    fn select(values: &[&str]) -> Option<PeerCrypto> {
        let with_keys = |value: &&str| {
            [28, 30, 44, 46].into_iter().fold((*value).to_owned(), |text, bytes| {
                let key = BASE64.encode(vec![7; bytes]);
                text.replace(&format!("K{bytes}"), &format!("inline:{key}"))
            })
        };
        let values: Vec<_> = values.iter().map(with_keys).collect();
        PeerCrypto::select(values.iter().map(String::as_str))
    }

    fn mkis(keys: &str) -> Option<Vec<Vec<u8>>> {
        let selected = select(&[&format!("1 AES_CM_128_HMAC_SHA1_80 {keys}")])?;
        Some(selected.keys.into_iter().map(|key| key.mki).collect())
    }

    #[test]
    fn every_suite_takes_a_key_of_its_own_length_with_or_without_padding() {
        for (name, suite) in SUITES {
            let key = BASE64.encode(vec![7; suite.master_bytes()]);
            for key in [key.as_str(), key.trim_end_matches('=')] {
                let crypto = select(&[&format!("9  {name} inline:{key}")]).unwrap().crypto;
                assert_eq!(
                    crypto,
                    Crypto { tag: 9, name: name.into(), suite, encrypts_rtcp: true }
                );
            }
        }
        assert_eq!(select(&["1 AEAD_AES_128_GCM K30", "2 AES_256_CM_HMAC_SHA1_80 K44"]), None);
    }

    #[test]
    fn keys_may_have_lifetimes_and_mkis() {
        for keys in ["K30", "K30|2^31", "K30|1048576", "K30|", "K30;"] {
            assert_eq!(mkis(keys), Some(vec![Vec::new()]), "{keys}");
        }
        for keys in ["K30|2^31|258:3", "K30|258:3", "K30||258:3"] {
            assert_eq!(mkis(keys), Some(vec![vec![0, 1, 2]]), "{keys}");
        }
        assert_eq!(mkis("K30|2^20|1:1;K30|2^20|2:1"), Some(vec![vec![1], vec![2]]));
        assert_eq!(mkis("K30|1:128").unwrap()[0].len(), 128);
        let many = ["K30|1:1"; MAX_KEYS + 1].join(";");
        for keys in ["K30|256:1", "K30|1:129", "K30|x:1", "K30;K30", "K30|1:1;K30|2:2", ";", &many]
        {
            assert_eq!(mkis(keys), None, "{keys}");
        }
    }

    #[test]
    fn only_parameters_that_the_relay_follows_are_accepted() {
        assert!(mkis("K30 WSH=128 KDR=0 FEC_ORDER=FEC_SRTP -x=1 UNENCRYPTED_SRTCP").is_some());
        for parameter in ["UNENCRYPTED_SRTP", "UNAUTHENTICATED_SRTP", "KDR=10", "NEW"] {
            assert_eq!(mkis(&format!("K30 {parameter}")), None, "{parameter}");
        }
    }

    #[test]
    fn the_first_supported_suite_is_selected_in_its_plainest_form() {
        let values = [
            "1 F8_128_HMAC_SHA1_80 K30",
            "2 AES_CM_128_HMAC_SHA1_32 K30 UNENCRYPTED_SRTCP",
            "3 AEAD_AES_128_GCM K28",
            "4 AES_CM_128_HMAC_SHA1_32 K30|2^31|1:1",
            "5 AES_CM_128_HMAC_SHA1_32 K30|2^31",
            "6 AES_CM_128_HMAC_SHA1_32 K30",
        ];
        let tags = [1, 3, 4, 6].map(|count| select(&values[..count]).map(|line| line.crypto.tag));
        assert_eq!(tags, [None, Some(2), Some(4), Some(5)]);
    }
}
