//! 256-bit encryption keys and their IDs.

use std::fmt;
use std::str::FromStr;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD as BASE64;
use hmac::{Hmac, KeyInit as _, Mac as _};
use serde::{Deserialize, Serialize};
use sha2::{Digest as _, Sha256};

/// An encryption key. Its `Debug` output shows only the ID.
#[derive(Clone, PartialEq, Eq)]
pub struct EncryptionKey {
    bytes: [u8; 32],
    id: KeyId,
}

/// Identifies a key by the first four bytes of its hash.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct KeyId(pub [u8; 4]);

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "invalid key ({0}): expected 32 bytes as 64 hexadecimal digits or in base64; generate one \
 with `openssl rand -hex 32`"
)]
pub struct BadKey(String);

impl EncryptionKey {
    #[must_use]
    pub fn new(bytes: [u8; 32]) -> Self {
        let digest =
            Sha256::new().chain_update(b"holdline key id v1").chain_update(bytes).finalize();
        let mut id = [0; 4];
        id.iter_mut().zip(digest).for_each(|(to, from)| *to = from);
        Self { bytes, id: KeyId(id) }
    }

    #[must_use]
    pub const fn id(&self) -> KeyId {
        self.id
    }

    /// Derives a subkey for `label` with HMAC-SHA-256.
    #[must_use]
    pub fn derive(&self, label: &[u8]) -> [u8; 32] {
        Hmac::<Sha256>::new_from_slice(&self.bytes)
            .map_or([0; 32], |mac| mac.chain_update(label).finalize().into_bytes().into())
    }

    pub(super) const fn bytes(&self) -> &[u8; 32] {
        &self.bytes
    }
}

impl FromStr for EncryptionKey {
    type Err = BadKey;

    fn from_str(text: &str) -> Result<Self, BadKey> {
        let text = text.trim();
        let bytes = match hex::decode(text).ok().filter(|bytes| bytes.len() == 32) {
            Some(bytes) => bytes,
            None => BASE64.decode(text).map_err(|error| BadKey(error.to_string()))?,
        };
        let length = bytes.len();
        let bytes = <[u8; 32]>::try_from(bytes);
        bytes.map(Self::new).map_err(|_| BadKey(format!("{length} bytes long")))
    }
}

impl fmt::Debug for EncryptionKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "EncryptionKey({})", self.id)
    }
}

impl fmt::Display for KeyId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&hex::encode(self.0))
    }
}

impl fmt::Debug for KeyId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_key_parses_from_hex_and_base64_and_is_redacted() {
        let hex: EncryptionKey = "07".repeat(32).parse().unwrap();
        let base64: EncryptionKey = format!("{}\n", BASE64.encode([7; 32])).parse().unwrap();
        assert_eq!((&hex, &hex), (&base64, &EncryptionKey::new([7; 32])));
        assert_eq!(format!("{hex:?}"), format!("EncryptionKey({})", hex.id()));
        assert_ne!(hex.id(), EncryptionKey::new([8; 32]).id());
        assert_ne!(hex.derive(b"a"), hex.derive(b"b"));
        for text in ["", "07", "zz", &"0".repeat(63), &BASE64.encode([7; 31])] {
            assert!(text.parse::<EncryptionKey>().is_err(), "{text}");
        }
    }
}
