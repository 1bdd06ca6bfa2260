//! File encryption that protects against theft of the disk. It uses the XChaCha20 stream cipher, so
//! that any part of a file can be read on its own. The content has its own checksums but is not
//! authenticated.
//!
//! An encrypted file starts with `HLCRYP`, a zero byte, the version, the key ID and the nonce. The
//! ciphertext follows and has the same length as the plaintext. A file without that signature is
//! plaintext.

use std::fs::File;
use std::io::{self, Read, Write};
use std::os::unix::fs::FileExt as _;
use std::path::Path;
use std::sync::Arc;

use chacha20::XChaCha20;
use chacha20::cipher::{KeyIvInit as _, StreamCipher as _, StreamCipherSeek as _};

use super::{KeyId, Keyring, NONCE};

/// Writes a file, encrypting it if keys are configured.
#[derive(Debug)]
pub(crate) struct FileWriter {
    file: File,
    cipher: Option<FileCipher>,
    at: u64,
    /// The offset up to which the file has been synced.
    synced: u64,
}

/// Reads a plaintext or encrypted file, sequentially or at any offset.
#[derive(Clone, Debug)]
pub(crate) struct FileReader {
    file: Arc<File>,
    cipher: Option<FileCipher>,
    /// The key with which the file is encrypted, if any.
    pub(crate) key: Option<KeyId>,
    at: u64,
}

#[derive(Clone)]
struct FileCipher {
    key: [u8; 32],
    nonce: [u8; NONCE],
}

impl FileWriter {
    /// Creates a file that is encrypted with the current key, or plaintext if `keys` is `None`.
    pub(crate) fn create(path: &Path, keys: Option<&Keyring>) -> io::Result<Self> {
        let mut file = File::create(path)?;
        let cipher = keys.and_then(|keys| {
            let id = keys.current();
            let nonce = keys.nonce();
            Some((id, FileCipher { key: *keys.file_key(id)?, nonce }))
        });
        if let Some((id, cipher)) = &cipher {
            file.write_all(MAGIC)?;
            file.write_all(&id.0)?;
            file.write_all(&cipher.nonce)?;
        }
        Ok(Self { file, cipher: cipher.map(|(_, cipher)| cipher), at: 0, synced: 0 })
    }

    pub(crate) fn sync_all(&self) -> io::Result<()> {
        self.file.sync_all()
    }
}

/// The number of bytes between syncs. Syncing incrementally prevents a large file from delaying the
/// log's syncs.
const SYNC_EVERY: u64 = 4 << 20;

impl Write for FileWriter {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        match &self.cipher {
            None => self.file.write_all(bytes)?,
            Some(cipher) => {
                let mut ciphertext = bytes.to_vec();
                cipher.apply(self.at, &mut ciphertext);
                self.file.write_all(&ciphertext)?;
            }
        }
        self.at += bytes.len() as u64;
        if self.at - self.synced >= SYNC_EVERY {
            self.file.sync_data()?;
            self.synced = self.at;
        }
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        self.file.flush()
    }
}

impl FileReader {
    /// Opens a plaintext or encrypted file.
    ///
    /// # Errors
    /// [`io::ErrorKind::PermissionDenied`] if the file's key is not in `keys`.
    pub(crate) fn open(path: &Path, keys: Option<&Keyring>) -> io::Result<Self> {
        let file = File::open(path)?;
        let mut head = [0; HEAD];
        let mut key_id = None;
        let cipher = match file.read_exact_at(&mut head, 0) {
            Ok(()) if head.starts_with(MAGIC) => {
                let (_, rest) = head.split_at(MAGIC.len());
                let (id, nonce) = rest.split_at(4);
                let id = KeyId(*id.first_chunk().unwrap_or(&[0; 4]));
                let key = keys.and_then(|keys| keys.file_key(id)).ok_or_else(|| {
                    let text = format!(
                        "{} is encrypted with key {id}, which is not configured",
                        path.display()
                    );
                    io::Error::new(io::ErrorKind::PermissionDenied, text)
                })?;
                key_id = Some(id);
                Some(FileCipher { key: *key, nonce: *nonce.first_chunk().unwrap_or(&[0; NONCE]) })
            }
            Ok(()) => None,
            Err(error) if error.kind() == io::ErrorKind::UnexpectedEof => None,
            Err(error) => return Err(error),
        };
        Ok(Self { file: Arc::new(file), cipher, key: key_id, at: 0 })
    }

    /// Returns another reader for the same file, positioned at the start.
    pub(crate) fn rewound(&self) -> Self {
        Self { at: 0, ..self.clone() }
    }

    /// Fills `bytes` with the plaintext at `offset`.
    pub(crate) fn read_exact_at(&self, bytes: &mut [u8], offset: u64) -> io::Result<()> {
        self.file.read_exact_at(bytes, self.start() + offset)?;
        if let Some(cipher) = &self.cipher {
            cipher.apply(offset, bytes);
        }
        Ok(())
    }

    const fn start(&self) -> u64 {
        if self.cipher.is_some() { HEAD as u64 } else { 0 }
    }
}

impl Read for FileReader {
    fn read(&mut self, bytes: &mut [u8]) -> io::Result<usize> {
        let read = self.file.read_at(bytes, self.start() + self.at)?;
        if let (Some(cipher), Some(bytes)) = (&self.cipher, bytes.get_mut(..read)) {
            cipher.apply(self.at, bytes);
        }
        self.at += read as u64;
        Ok(read)
    }
}

impl FileCipher {
    fn apply(&self, offset: u64, bytes: &mut [u8]) {
        let mut cipher = XChaCha20::new((&self.key).into(), (&self.nonce).into());
        cipher.seek(offset);
        cipher.apply_keystream(bytes);
    }
}

impl std::fmt::Debug for FileCipher {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("FileCipher(…)")
    }
}

const MAGIC: &[u8; 8] = b"HLCRYP\0\x01";
const HEAD: usize = MAGIC.len() + 4 + NONCE;

#[cfg(test)]
mod tests {
    use tempfile::TempDir;

    use super::*;
    use crate::encryption::EncryptionKey;

    #[test]
    fn an_encrypted_file_supports_random_access_and_requires_its_key() {
        let dir = TempDir::new().unwrap();
        let path = dir.path().join("file");
        let text: Vec<u8> =
            (0..2_000_u32).flat_map(|n| format!("+49301{n:05}").into_bytes()).collect();
        let keys = Keyring::of(&[EncryptionKey::new([1; 32])], 1);
        let mut writer = FileWriter::create(&path, Some(&keys)).unwrap();
        for chunk in text.chunks(777) {
            writer.write_all(chunk).unwrap();
        }
        writer.sync_all().unwrap();
        let stored = std::fs::read(&path).unwrap();
        assert_eq!(stored.len(), text.len() + HEAD);
        assert!(!stored.windows(5).any(|bytes| bytes == b"49301"));
        let later = Keyring::of(&[EncryptionKey::new([2; 32]), EncryptionKey::new([1; 32])], 2);
        let mut reader = FileReader::open(&path, Some(&later)).unwrap();
        let mut chunk = [0; 100];
        reader.read_exact_at(&mut chunk, 12_345).unwrap();
        assert_eq!(chunk.as_slice(), &text[12_345..12_445]);
        let mut all = Vec::new();
        reader.read_to_end(&mut all).unwrap();
        assert_eq!(all, text);
        let other = Keyring::of(&[EncryptionKey::new([2; 32])], 3);
        let rejected = FileReader::open(&path, Some(&other)).unwrap_err().to_string();
        assert!(rejected.contains(&EncryptionKey::new([1; 32]).id().to_string()), "{rejected}");
        assert!(FileReader::open(&path, None).is_err());
    }
}
