//! Authenticated encryption with XChaCha20-Poly1305 and 256-bit keys.
//!
//! It is used for backups ([`crate::backup`]) and for the data directory ([`crate::engine`]). This
//! module generates no random numbers: callers must ensure that a nonce is never reused with the
//! same key.

mod coverage;
mod file;
mod key;
mod keyring;

use std::fmt;

use chacha20poly1305::XChaCha20Poly1305;
use chacha20poly1305::aead::{AeadInOut as _, KeyInit as _};

pub(crate) use coverage::Coverage;
pub(crate) use file::{FileReader, FileWriter};
pub use key::{BadKey, EncryptionKey, KeyId};
pub(crate) use keyring::HASH_KEY_FILE;
pub use keyring::{Keyring, KeyringError};

/// The length of a nonce, in bytes.
pub const NONCE: usize = 24;

/// The length of the authentication tag, in bytes.
pub const TAG: usize = 16;

/// Encrypts and decrypts with one key.
pub struct Cipher {
    cipher: XChaCha20Poly1305,
}

/// The data was modified, or was encrypted with another key, nonce or context.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("encrypted data failed authentication")]
pub struct NotAuthentic;

impl Cipher {
    #[must_use]
    pub fn new(key: &EncryptionKey) -> Self {
        Self { cipher: XChaCha20Poly1305::new(key.bytes().into()) }
    }

    /// Encrypts `buffer[from..]` in place and appends the tag. `context` is authenticated as
    /// associated data.
    pub fn encrypt(&self, nonce: &[u8; NONCE], context: &[u8], buffer: &mut Vec<u8>, from: usize) {
        let from = from.min(buffer.len());
        let (_, plain) = buffer.split_at_mut(from);
        let encrypted = self.cipher.encrypt_inout_detached(nonce.into(), context, plain.into());
        // Encryption fails only for messages larger than 256 GiB.
        buffer.extend_from_slice(&encrypted.unwrap_or_default());
    }

    /// Decrypts the output of [`Cipher::encrypt`] in place and removes the tag.
    ///
    /// # Errors
    /// [`NotAuthentic`], in which case the buffer's contents are unspecified.
    pub fn decrypt(
        &self,
        nonce: &[u8; NONCE],
        context: &[u8],
        buffer: &mut Vec<u8>,
    ) -> Result<(), NotAuthentic> {
        let (encrypted, tag) = buffer.split_last_chunk_mut::<TAG>().ok_or(NotAuthentic)?;
        let length = encrypted.len();
        let decrypted = self.cipher.decrypt_inout_detached(
            nonce.into(),
            context,
            encrypted.into(),
            &(*tag).into(),
        );
        decrypted.map_err(|_| NotAuthentic)?;
        buffer.truncate(length);
        Ok(())
    }
}

impl fmt::Debug for Cipher {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Cipher(…)")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn cipher(byte: u8) -> Cipher {
        Cipher::new(&EncryptionKey::new([byte; 32]))
    }

    #[test]
    fn decryption_requires_the_same_key_nonce_and_context() {
        let encrypted = {
            let mut buffer = b"head".to_vec();
            buffer.extend_from_slice(b"+4930123456");
            cipher(1).encrypt(&[9; NONCE], b"here", &mut buffer, 4);
            assert_eq!(buffer.get(..4), Some(&b"head"[..]));
            buffer.split_off(4)
        };
        assert_eq!(encrypted.len(), 11 + TAG);
        assert!(!encrypted.windows(4).any(|bytes| bytes == b"4930"));
        let open = |key: u8, nonce: u8, context: &[u8], mut bytes: Vec<u8>| {
            cipher(key).decrypt(&[nonce; NONCE], context, &mut bytes).map(|()| bytes)
        };
        assert_eq!(open(1, 9, b"here", encrypted.clone()), Ok(b"+4930123456".to_vec()));
        assert_eq!(open(2, 9, b"here", encrypted.clone()), Err(NotAuthentic));
        assert_eq!(open(1, 8, b"here", encrypted.clone()), Err(NotAuthentic));
        assert_eq!(open(1, 9, b"there", encrypted.clone()), Err(NotAuthentic));
        for at in 0..encrypted.len() {
            let mut corrupt = encrypted.clone();
            corrupt[at] ^= 1;
            assert_eq!(open(1, 9, b"here", corrupt), Err(NotAuthentic), "byte {at}");
        }
        assert_eq!(open(1, 9, b"here", encrypted[..TAG - 1].to_vec()), Err(NotAuthentic));
    }
}
