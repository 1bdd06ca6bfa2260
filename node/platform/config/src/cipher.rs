//! Encrypts the secrets of the cluster configuration for the Raft log, the store and backups. Each
//! secret is encrypted separately, so the document remains valid TOML. The tenants' auth tokens and
//! the keys of recordings are encrypted in the same way.
//!
//! The key is derived from the root of the cluster key, which survives rotation. The nonce is a MAC
//! of the secret and its key path (a synthetic IV, as in RFC 5297). As a result, an unchanged secret
//! has the same ciphertext in every version, equal secrets of two trunks have different ones, and
//! nodes that are restored with a new key all compute the same bytes.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD_NO_PAD as BASE64;
use holdline_model::access::AuthToken;
use holdline_model::recording::RecordingId;
use holdline_model::{Format, Name};
use holdline_storage::encryption::{Cipher, EncryptionKey, NONCE};

use crate::cluster_key::ClusterKey;
use crate::secret;

const PREFIX: &str = "encrypted:";

/// Encrypts and decrypts the secrets in a document.
#[derive(Clone, Debug)]
pub struct SecretCipher {
    key: EncryptionKey,
    nonce_key: EncryptionKey,
    format: Format,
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
            format: Format::V2,
        }
    }

    /// Returns the cipher for a cluster in `format`. Nodes of format 1 cannot decrypt URLs.
    #[must_use]
    pub const fn in_format(mut self, format: Format) -> Self {
        self.format = format;
        self
    }

    /// Returns `text` with its secrets encrypted.
    #[must_use]
    pub fn encrypt(&self, text: &str) -> String {
        let Ok(encrypted) = secret::rewrite::<!>(text, |secret, value| {
            if secret.is_url() && self.format < Format::V2 {
                return Ok(value.to_owned());
            }
            let ciphertext = BASE64.encode(self.encrypt_value(&secret.path, value));
            Ok(format!("\"{}{PREFIX}{ciphertext}\"", secret.public))
        });
        encrypted
    }

    /// Returns `text` as it was before [`SecretCipher::encrypt`].
    ///
    /// # Errors
    /// A secret was encrypted with another key or for another key path.
    pub fn decrypt(&self, text: &str) -> Result<String, UndecryptableSecret> {
        secret::rewrite(text, |secret, value| {
            let ciphertext = value.trim_matches('"').strip_prefix(&secret.public);
            let ciphertext = ciphertext.and_then(|rest| rest.strip_prefix(PREFIX));
            // Format 1 stores URLs in plaintext.
            if ciphertext.is_none() && secret.is_url() {
                return Ok(value.to_owned());
            }
            let bytes = ciphertext.and_then(|text| BASE64.decode(text).ok());
            let plaintext = bytes.and_then(|bytes| self.decrypt_value(&secret.path, &bytes));
            plaintext.ok_or_else(|| UndecryptableSecret(secret.path.clone()))
        })
    }

    /// Returns a plaintext document in which each secret is replaced by an unguessable value. A
    /// restore uses this when the original cluster key is lost.
    #[must_use]
    pub fn replace(&self, text: &str) -> String {
        let Ok(replaced) = secret::rewrite::<!>(text, |secret, value| {
            if secret.is_url() && !value.contains(PREFIX) {
                return Ok(value.to_owned());
            }
            Ok(secret.with_digits(hex::encode(self.nonce_key.derive(secret.path.as_bytes()))))
        });
        replaced
    }

    /// Returns the stored form of a tenant's auth token.
    #[must_use]
    pub fn encrypt_auth_token(&self, tenant: &Name, token: &str) -> AuthToken {
        let encrypted = self.encrypt_value(&auth_token_path(tenant), token);
        AuthToken { tenant: tenant.clone(), encrypted }
    }

    /// The inverse of [`SecretCipher::encrypt_auth_token`].
    ///
    /// # Errors
    /// The token was encrypted with another key or for another tenant.
    pub fn decrypt_auth_token(&self, token: &AuthToken) -> Result<String, UndecryptableSecret> {
        let path = auth_token_path(&token.tenant);
        self.decrypt_value(&path, &token.encrypted).ok_or(UndecryptableSecret(path))
    }

    /// Returns the stored form of the key of a recording's run.
    #[must_use]
    pub fn encrypt_recording_key(&self, id: RecordingId, run: u64, key: &[u8; 32]) -> Vec<u8> {
        self.encrypt_value(&recording_key_path(id, run), &BASE64.encode(key))
    }

    /// The inverse of [`SecretCipher::encrypt_recording_key`]. Returns `None` if the key was encrypted
    /// with another cluster's key, or for another run.
    #[must_use]
    pub fn decrypt_recording_key(&self, id: RecordingId, run: u64, key: &[u8]) -> Option<[u8; 32]> {
        let text = self.decrypt_value(&recording_key_path(id, run), key)?;
        BASE64.decode(text).ok()?.try_into().ok()
    }

    fn encrypt_value(&self, path: &str, secret: &str) -> Vec<u8> {
        let mac = self.nonce_key.derive(format!("{path}\0{secret}").as_bytes());
        let nonce: [u8; NONCE] = mac.first_chunk().copied().unwrap_or_default();
        let mut bytes = [&nonce, secret.as_bytes()].concat();
        Cipher::new(&self.key).encrypt(&nonce, path.as_bytes(), &mut bytes, NONCE);
        bytes
    }

    fn decrypt_value(&self, path: &str, bytes: &[u8]) -> Option<String> {
        let (nonce, ciphertext) = bytes.split_first_chunk()?;
        let mut secret = ciphertext.to_vec();
        Cipher::new(&self.key).decrypt(nonce, path.as_bytes(), &mut secret).ok()?;
        String::from_utf8(secret).ok()
    }
}

/// This text is part of the storage format.
fn recording_key_path(id: RecordingId, run: u64) -> String {
    format!("the key of run {run} of recording {id}")
}

/// Binds the ciphertext to its tenant. This text is part of the storage format.
fn auth_token_path(tenant: &Name) -> String {
    format!("the auth token of tenant \"{tenant}\"")
}
