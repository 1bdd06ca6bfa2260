//! Encrypts the secrets of the cluster configuration for the Raft log, the store and backups. Each
//! secret is encrypted separately, so the document remains valid TOML.
//!
//! The key is derived from the root of the cluster key, which survives rotation. The nonce is a MAC
//! of the secret and its key path (a synthetic IV, as in RFC 5297). As a result, an unchanged secret
//! has the same ciphertext in every version, equal secrets of two trunks have different ones, and
//! nodes that are restored with a new key all compute the same bytes.

use std::convert::Infallible;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD_NO_PAD as BASE64;
use holdline_storage::encryption::{Cipher, EncryptionKey, NONCE};

use crate::cluster_key::ClusterKey;
use crate::secret;

const PREFIX: &str = "encrypted:";

/// Encrypts and decrypts the secrets in a document.
#[derive(Clone, Debug)]
pub struct SecretCipher {
    key: EncryptionKey,
    nonce_key: EncryptionKey,
}

/// The secret at this key path cannot be decrypted.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0} was encrypted with another cluster's key")]
pub struct UndecryptableSecret(String);

impl SecretCipher {
    /// Returns the cluster's cipher, which is the same before and after a key rotation.
    #[must_use]
    pub fn new(key: &ClusterKey) -> Self {
        let derive =
            |label: &[u8]| EncryptionKey::new(EncryptionKey::new(*key.bytes()).derive(label));
        Self {
            key: derive(b"holdline config key v1"),
            nonce_key: derive(b"holdline config nonce v1"),
        }
    }

    /// Returns `text` with its secrets encrypted.
    #[must_use]
    pub fn encrypt(&self, text: &str) -> String {
        let Ok(encrypted) = secret::rewrite::<Infallible>(text, |path, secret| {
            let mac = self.nonce_key.derive(format!("{path}\0{secret}").as_bytes());
            let nonce: [u8; NONCE] = mac.first_chunk().copied().unwrap_or_default();
            let mut bytes = [&nonce, secret.as_bytes()].concat();
            Cipher::new(&self.key).encrypt(&nonce, path.as_bytes(), &mut bytes, NONCE);
            Ok(format!("\"{PREFIX}{}\"", BASE64.encode(bytes)))
        });
        encrypted
    }

    /// Returns `text` as it was before [`SecretCipher::encrypt`].
    ///
    /// # Errors
    /// A secret was encrypted with another key or for another key path.
    pub fn decrypt(&self, text: &str) -> Result<String, UndecryptableSecret> {
        let decrypt = |path: &str, value: &str| {
            let bytes = BASE64.decode(value.trim_matches('"').strip_prefix(PREFIX)?).ok()?;
            let (nonce, ciphertext) = bytes.split_first_chunk()?;
            let mut secret = ciphertext.to_vec();
            Cipher::new(&self.key).decrypt(nonce, path.as_bytes(), &mut secret).ok()?;
            String::from_utf8(secret).ok()
        };
        secret::rewrite(text, |path, value| {
            decrypt(path, value).ok_or_else(|| UndecryptableSecret(path.to_owned()))
        })
    }

    /// Returns a plaintext document in which each secret is replaced by an unguessable value. A
    /// restore uses this when the original cluster key is lost.
    #[must_use]
    pub fn replace(&self, text: &str) -> String {
        let Ok(replaced) = secret::rewrite::<Infallible>(text, |path, _| {
            Ok(secret::from_hex_digits(path, hex::encode(self.nonce_key.derive(path.as_bytes()))))
        });
        replaced
    }
}
