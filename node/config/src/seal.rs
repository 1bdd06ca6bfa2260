//! Secrets of the cluster's configuration as they lie in log, tables and backups: each sealed by itself, in a text that
//! is TOML still.
//!
//! The key follows from the root of the cluster's key, which outlives exchanges. The nonce is a MAC of the secret and its
//! place (a synthetic IV, as in RFC 5297): so a secret that stays reads the same in each version, equal ones of two trunks
//! do not, and all nodes that are restored with another key come to the same bytes.

use std::convert::Infallible;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD_NO_PAD as BASE64;
use holdline_storage::seal::{NONCE, SealKey, Sealer};

use super::{ClusterKey, secret};

/// Seals and opens the secrets of a text.
#[derive(Clone, Debug)]
pub struct ConfigSeal {
    cipher: SealKey,
    nonces: SealKey,
}

/// A secret cannot be opened; where it stands.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0} was sealed with another cluster's key")]
pub struct ForeignSecret(String);

impl ConfigSeal {
    /// That of a cluster, whichever of its keys is given.
    #[must_use]
    pub fn new(key: &ClusterKey) -> Self {
        let derived = |label: &[u8]| SealKey::new(SealKey::new(*key.bytes()).derive(label));
        Self {
            cipher: derived(b"holdline config key v1"),
            nonces: derived(b"holdline config nonce v1"),
        }
    }

    /// The text with its secrets sealed.
    #[must_use]
    pub fn seal(&self, text: &str) -> String {
        let Ok(sealed) = secret::rewrite::<Infallible>(text, |place, secret| {
            let mac = self.nonces.derive(format!("{place}\0{secret}").as_bytes());
            let nonce: [u8; NONCE] = mac.first_chunk().copied().unwrap_or_default();
            let mut bytes = [&nonce, secret.as_bytes()].concat();
            Sealer::new(&self.cipher).seal(&nonce, place.as_bytes(), &mut bytes, NONCE);
            Ok(format!("\"{MARK}{}\"", BASE64.encode(bytes)))
        });
        sealed
    }

    /// The text as it was written.
    ///
    /// # Errors
    /// [`ForeignSecret`].
    pub fn open(&self, text: &str) -> Result<String, ForeignSecret> {
        let open = |place: &str, sealed: &str| {
            let sealed = sealed.trim_matches('"').strip_prefix(MARK)?;
            let bytes = BASE64.decode(sealed).ok()?;
            let (nonce, sealed) = bytes.split_first_chunk()?;
            let mut secret = sealed.to_vec();
            Sealer::new(&self.cipher).open(nonce, place.as_bytes(), &mut secret).ok()?;
            String::from_utf8(secret).ok()
        };
        secret::rewrite(text, |place, it| {
            open(place, it).ok_or_else(|| ForeignSecret(place.to_owned()))
        })
    }

    /// For a text whose key is lost: in clear, with secrets that nobody knows in place of its own.
    #[must_use]
    pub fn replace(&self, text: &str) -> String {
        let Ok(replaced) = secret::rewrite::<Infallible>(text, |place, _| {
            Ok(secret::of_digits(place, hex::encode(self.nonces.derive(place.as_bytes()))))
        });
        replaced
    }
}

const MARK: &str = "sealed:";
