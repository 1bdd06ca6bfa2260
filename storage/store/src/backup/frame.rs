//! Reads and writes the checksummed, optionally encrypted frames of a backup.

use std::fmt;
use std::io::{self, Read, Seek, SeekFrom, Write};

use holdline_codec as codec;
use holdline_model::Format;
use sha2::{Digest as _, Sha256};

use super::header::{BackupEncryption, BackupHeader};
use super::{BackupError, BackupMetadata};
use crate::encryption::{Cipher, EncryptionKey, NONCE, TAG};
use crate::snapshot::MAX_BLOCK_BYTES;
use crate::tables::{CdrBatch, CdrRange};

/// A frame that follows the header.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum BackupFrame {
    /// A sequence of encoded records of the state.
    Records(Vec<u8>),
    /// The record counts, which end the state.
    Footer(Vec<u8>),
    /// An encoded [`CdrBatch`].
    Cdrs(Vec<u8>),
    /// The last frame.
    End,
}

impl BackupFrame {
    /// Returns the frame of a batch.
    ///
    /// # Errors
    /// The batch is larger than a record may be.
    pub fn of_cdrs(batch: &CdrBatch) -> Result<Self, BackupError> {
        Ok(Self::Cdrs(codec::encode(batch)?))
    }
}

/// Writes a backup frame by frame.
pub struct FrameWriter<W> {
    out: W,
    cipher: Option<FrameCipher>,
    bytes: u64,
}

/// Reads a backup frame by frame.
pub struct FrameReader<R> {
    input: R,
    header: BackupHeader,
    cipher: Option<FrameCipher>,
    at: u64,
}

/// Encrypts or decrypts the frames of one backup.
struct FrameCipher {
    cipher: Cipher,
    nonce: [u8; 16],
    /// The SHA-256 digest of the header, authenticated with every frame.
    header: [u8; 32],
    /// The sequence number of the next frame, which is part of its nonce.
    next: u64,
}

/// The file signature. Its last byte is the framing version.
const MAGIC: [u8; 8] = *b"HLBKUP\0\x01";

const HEAD: usize = 1 + 4 + 4;
const HEADER: u8 = 1;
const RECORDS: u8 = 2;
const FOOTER: u8 = 3;
const CDRS: u8 = 4;
const END: u8 = 5;

/// The maximum size of the header frame, in bytes.
const MAX_HEADER: usize = 64 << 10;

impl<W: Write> FrameWriter<W> {
    /// Writes the signature and the header. `key` is required if the header specifies encryption.
    ///
    /// # Errors
    /// [`BackupError::Io`], [`BackupError::KeyNeeded`] or [`BackupError::WrongKey`].
    pub fn begin(
        mut out: W,
        header: &BackupHeader,
        key: Option<&EncryptionKey>,
    ) -> Result<Self, BackupError> {
        let payload = codec::encode(header)?;
        let cipher = FrameCipher::new(header.encryption, key, &payload)?;
        out.write_all(&MAGIC)?;
        let mut writer = Self { out, cipher: None, bytes: MAGIC.len() as u64 };
        writer.write(HEADER, payload)?;
        writer.cipher = cipher;
        Ok(writer)
    }

    /// Writes the next frame.
    ///
    /// # Errors
    /// [`BackupError::Io`].
    pub fn frame(&mut self, frame: BackupFrame) -> Result<(), BackupError> {
        match frame {
            BackupFrame::Records(payload) => self.write(RECORDS, payload),
            BackupFrame::Footer(payload) => self.write(FOOTER, payload),
            BackupFrame::Cdrs(payload) => self.write(CDRS, payload),
            BackupFrame::End => self.write(END, Vec::new()),
        }
    }

    /// Returns the number of bytes written so far.
    pub fn bytes(&self) -> u64 {
        self.bytes
    }

    /// Returns the underlying writer.
    pub fn into_inner(self) -> W {
        self.out
    }

    fn write(&mut self, kind: u8, mut payload: Vec<u8>) -> Result<(), BackupError> {
        if let Some(cipher) = &mut self.cipher {
            cipher.encrypt(kind, &mut payload);
        }
        let length = u32::try_from(payload.len())
            .map_err(|_| io::Error::from(io::ErrorKind::InvalidData))?
            .to_le_bytes();
        self.out.write_all(&[kind])?;
        self.out.write_all(&length)?;
        self.out.write_all(&checksum(kind, length, &payload).to_le_bytes())?;
        self.out.write_all(&payload)?;
        self.bytes += (HEAD + payload.len()) as u64;
        Ok(())
    }
}

impl<R: Read> FrameReader<R> {
    /// Reads and validates the signature and the header.
    ///
    /// # Errors
    /// [`BackupError::NotABackup`], [`BackupError::OtherFormat`] or any error of
    /// [`FrameReader::next_frame`].
    pub fn begin(mut input: R) -> Result<Self, BackupError> {
        let mut magic = [0; MAGIC.len()];
        match input.read_exact(&mut magic) {
            Ok(()) => {}
            Err(error) if error.kind() == io::ErrorKind::UnexpectedEof => {
                return Err(BackupError::NotABackup);
            }
            Err(error) => return Err(error.into()),
        }
        let (name, version) = magic.split_at(MAGIC.len() - 1);
        if !MAGIC.starts_with(name) {
            return Err(BackupError::NotABackup);
        }
        let known = MAGIC.last().copied().map_or(0, u32::from);
        let found = version.first().copied().map_or(0, u32::from);
        if found != known {
            return Err(BackupError::OtherFormat { found, known });
        }
        let mut reader = Self { input, header: no_header(), cipher: None, at: MAGIC.len() as u64 };
        let (kind, payload) = reader.read(MAX_HEADER)?;
        let corrupt = |what| BackupError::Corrupt { at: MAGIC.len() as u64, what };
        if kind != HEADER {
            return Err(corrupt("the first frame is not a header"));
        }
        let header = codec::decode(&payload).map_err(|_| corrupt("malformed header"));
        reader.header = header?;
        let found = reader.header.format;
        if Format::known(found).is_none() {
            return Err(BackupError::OtherFormat { found, known: Format::newest().0.into() });
        }
        Ok(reader)
    }

    /// Returns the backup's header.
    pub fn header(&self) -> &BackupHeader {
        &self.header
    }

    /// Returns the byte offset of the next frame.
    pub fn at(&self) -> u64 {
        self.at
    }

    /// Returns true if the backup is plaintext or has been unlocked.
    pub(super) fn is_readable(&self) -> bool {
        self.header.encryption.is_none() || self.cipher.is_some()
    }

    /// Sets the key that decrypts the remaining frames. A plaintext backup needs none.
    ///
    /// # Errors
    /// [`BackupError::KeyNeeded`] or [`BackupError::WrongKey`].
    pub fn unlock(&mut self, key: Option<&EncryptionKey>) -> Result<(), BackupError> {
        let payload = codec::encode(&self.header)?;
        self.cipher = FrameCipher::new(self.header.encryption, key, &payload)?;
        Ok(())
    }

    /// Reads the next frame. An encrypted payload is decrypted only if the reader has been
    /// unlocked.
    ///
    /// # Errors
    /// [`BackupError::Truncated`], [`BackupError::Corrupt`] or [`BackupError::Io`].
    pub fn next_frame(&mut self) -> Result<BackupFrame, BackupError> {
        let at = self.at;
        let (kind, mut payload) = self.read(MAX_BLOCK_BYTES + TAG)?;
        if let Some(cipher) = &mut self.cipher {
            let what = "frame authentication failed";
            cipher.decrypt(kind, &mut payload).map_err(|()| BackupError::Corrupt { at, what })?;
        }
        match kind {
            RECORDS => Ok(BackupFrame::Records(payload)),
            FOOTER => Ok(BackupFrame::Footer(payload)),
            CDRS => Ok(BackupFrame::Cdrs(payload)),
            END => {
                let mut more = [0];
                if self.input.read(&mut more)? != 0 {
                    return Err(self.corrupt("trailing data after the last frame"));
                }
                Ok(BackupFrame::End)
            }
            _ => Err(BackupError::Corrupt { at, what: "unexpected frame type" }),
        }
    }

    /// Reads the next batch of CDRs, or `None` at the end. The state must have been read.
    ///
    /// # Errors
    /// Any error of [`FrameReader::next_frame`].
    pub fn next_cdrs(&mut self) -> Result<Option<CdrBatch>, BackupError> {
        let at = self.at;
        let corrupt = |what| BackupError::Corrupt { at, what };
        match self.next_frame()? {
            BackupFrame::Cdrs(payload) => {
                codec::decode(&payload).map(Some).map_err(|_| corrupt("malformed batch of CDRs"))
            }
            BackupFrame::End => Ok(None),
            BackupFrame::Records(_) | BackupFrame::Footer(_) => {
                Err(corrupt("unexpected frame type"))
            }
        }
    }

    fn read(&mut self, limit: usize) -> Result<(u8, Vec<u8>), BackupError> {
        let at = self.at;
        let mut head = [0; HEAD];
        self.fill(&mut head)?;
        let [kind, a, b, c, d, e, f, g, h] = head;
        let length = [a, b, c, d];
        let bytes = usize::try_from(u32::from_le_bytes(length)).unwrap_or(usize::MAX);
        if bytes > limit {
            return Err(BackupError::Corrupt { at, what: "frame too large" });
        }
        let mut payload = vec![0; bytes];
        self.fill(&mut payload)?;
        if checksum(kind, length, &payload) != u32::from_le_bytes([e, f, g, h]) {
            return Err(BackupError::Corrupt { at, what: "checksum mismatch" });
        }
        Ok((kind, payload))
    }

    fn fill(&mut self, bytes: &mut [u8]) -> Result<(), BackupError> {
        match self.input.read_exact(bytes) {
            Ok(()) => {
                self.at += bytes.len() as u64;
                Ok(())
            }
            Err(error) if error.kind() == io::ErrorKind::UnexpectedEof => {
                Err(BackupError::Truncated { at: self.at })
            }
            Err(error) => Err(error.into()),
        }
    }

    fn corrupt(&self, what: &'static str) -> BackupError {
        BackupError::Corrupt { at: self.at, what }
    }
}

impl<R: Read + Seek> FrameReader<R> {
    /// Checks that the backup has its last frame, without reading the others.
    ///
    /// # Errors
    /// [`BackupError::Truncated`] or [`BackupError::Io`].
    pub fn check_end(mut self) -> Result<(), BackupError> {
        let at = self.input.seek(SeekFrom::End(0))?;
        let tag = if self.header.encryption.is_some() { TAG } else { 0 };
        self.input.seek(SeekFrom::Start(at.saturating_sub((HEAD + tag) as u64)))?;
        match self.read(tag) {
            Ok((END, _)) => Ok(()),
            Err(error @ BackupError::Io(_)) => Err(error),
            Ok(_) | Err(_) => Err(BackupError::Truncated { at }),
        }
    }
}

impl FrameCipher {
    fn new(
        encryption: Option<BackupEncryption>,
        key: Option<&EncryptionKey>,
        header: &[u8],
    ) -> Result<Option<Self>, BackupError> {
        let Some(BackupEncryption { key: needed, nonce }) = encryption else { return Ok(None) };
        let key = key.ok_or(BackupError::KeyNeeded { id: needed })?;
        let given = key.id();
        if given != needed {
            return Err(BackupError::WrongKey { needed, given });
        }
        let header = Sha256::digest(header).into();
        Ok(Some(Self { cipher: Cipher::new(key), nonce, header, next: 0 }))
    }

    fn encrypt(&mut self, kind: u8, payload: &mut Vec<u8>) {
        let (nonce, context) = self.next_nonce(kind);
        self.cipher.encrypt(&nonce, &context, payload, 0);
    }

    fn decrypt(&mut self, kind: u8, payload: &mut Vec<u8>) -> Result<(), ()> {
        let (nonce, context) = self.next_nonce(kind);
        self.cipher.decrypt(&nonce, &context, payload).map_err(|_| ())
    }

    fn next_nonce(&mut self, kind: u8) -> ([u8; NONCE], [u8; 33]) {
        let mut nonce = [0; NONCE];
        let mut context = [kind; 33];
        let (random, counter) = nonce.split_at_mut(16);
        random.copy_from_slice(&self.nonce);
        counter.copy_from_slice(&self.next.to_be_bytes());
        context.split_at_mut(1).1.copy_from_slice(&self.header);
        self.next += 1;
        (nonce, context)
    }
}

fn checksum(kind: u8, length: [u8; 4], payload: &[u8]) -> u32 {
    let mut hasher = crc32fast::Hasher::new();
    hasher.update(&[kind]);
    hasher.update(&length);
    hasher.update(payload);
    hasher.finalize()
}

/// Returns a placeholder that is used until the header has been read.
fn no_header() -> BackupHeader {
    use holdline_model::{ClockReading, ClusterId, GroupId, NodeId};
    BackupHeader {
        format: 0,
        cluster: ClusterId(0),
        group: GroupId(0),
        metadata: BackupMetadata {
            cluster: String::new(),
            applied_index: 0,
            unconfirmed_from: None,
            at: ClockReading::default(),
            node: NodeId(0),
            version: String::new(),
            estimated_bytes: 0,
        },
        cdrs: CdrRange::ALL,
        history: None,
        missing: Vec::new(),
        lost: Vec::new(),
        applied: bytes::Bytes::new(),
        encryption: None,
    }
}

impl<W> fmt::Debug for FrameWriter<W> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("FrameWriter").field("bytes", &self.bytes).finish_non_exhaustive()
    }
}

impl<R> fmt::Debug for FrameReader<R> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("FrameReader").field("at", &self.at).finish_non_exhaustive()
    }
}
