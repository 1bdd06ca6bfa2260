//! The gossip secret, from which the encryption key is derived.

use std::fmt;
use std::str::FromStr;

use chacha20poly1305::Key;
use hmac::{Hmac, KeyInit as _, Mac as _};
use sha2::Sha256;

/// The gossip secret that all nodes of a cluster share. `Debug` does not print it.
#[derive(Clone)]
pub struct GossipKey {
    secret: Box<[u8]>,
}

/// The text is too short or too long to be a key.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "a cluster key must have {MIN_BYTES} to {MAX_BYTES} bytes, but this one has {length}: \
     generate one with `openssl rand -hex 32`"
)]
pub struct InvalidKey {
    /// The length of the rejected text, in bytes.
    pub length: usize,
}

impl FromStr for GossipKey {
    type Err = InvalidKey;

    fn from_str(text: &str) -> Result<Self, InvalidKey> {
        let length = text.len();
        if !(MIN_BYTES..=MAX_BYTES).contains(&length) {
            return Err(InvalidKey { length });
        }
        Ok(Self { secret: text.as_bytes().into() })
    }
}

impl GossipKey {
    /// Derives a key for the purpose `label`: one block of HKDF-SHA256 (RFC 5869) without a salt.
    pub(super) fn derive(&self, label: &[u8]) -> Key {
        let extracted = hmac(&[0; 32], &[&self.secret]);
        hmac(&extracted, &[label, &[1]]).into()
    }
}

impl fmt::Debug for GossipKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("ClusterKey(…)")
    }
}

fn hmac(key: &[u8], parts: &[&[u8]]) -> [u8; 32] {
    let mut mac = Hmac::<Sha256>::new_from_slice(key).expect("HMAC takes keys of any length");
    for part in parts {
        mac.update(part);
    }
    mac.finalize().into_bytes().into()
}

const MIN_BYTES: usize = 16;
const MAX_BYTES: usize = 1024;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn derivation_is_hkdf_sha256() {
        // The first output block of RFC 5869, test case 3, which has no salt and no info.
        let key = GossipKey { secret: vec![0x0b; 22].into() };
        let hex = hex::encode(key.derive(b""));
        assert_eq!(hex, "8da4e775a563c18f715f802a063c5a31b8a11f5c5ee1879ec3454e5f3c738d2d");
    }

    #[test]
    fn labels_give_different_keys() {
        let key: GossipKey = "0123456789abcdef".parse().unwrap();
        assert_ne!(key.derive(b"a"), key.derive(b"b"));
    }

    #[test]
    fn a_short_key_is_rejected_and_debug_output_hides_the_key() {
        assert_eq!("short".parse::<GossipKey>().unwrap_err(), InvalidKey { length: 5 });
        let key: GossipKey = "0123456789abcdef".parse().unwrap();
        assert!(!format!("{key:?}").contains("0123"));
    }
}
