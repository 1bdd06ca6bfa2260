//! The body of a request that loads CDRs into a running cluster: for each batch, its length (u32,
//! little endian) and its encoding.

use holdline_codec::{self as codec, CodecError};

use super::BackupError;
use crate::tables::CdrBatch;

/// Splits a body into its batches as it arrives.
#[derive(Debug, Default)]
pub struct CdrUpload {
    buffer: Vec<u8>,
    /// The number of bytes before `buffer`.
    at: u64,
}

impl CdrUpload {
    /// Returns the part of a body that holds one batch.
    ///
    /// # Errors
    /// The batch is larger than a record may be.
    pub fn encode(batch: &CdrBatch) -> Result<Vec<u8>, CodecError> {
        let encoded = codec::encode(batch)?;
        let length = u32::try_from(encoded.len()).unwrap_or(u32::MAX).to_le_bytes();
        Ok([length.as_slice(), encoded.as_slice()].concat())
    }

    /// Appends received bytes. The buffer stays bounded if this is called only after [`Self::pop`]
    /// has returned `None`.
    pub fn push(&mut self, bytes: &[u8]) {
        self.buffer.extend_from_slice(bytes);
    }

    /// Removes the next batch, or returns `None` if it has not been received completely.
    ///
    /// # Errors
    /// [`BackupError::Corrupt`].
    pub fn pop(&mut self) -> Result<Option<CdrBatch>, BackupError> {
        let at = self.at;
        let corrupt = |what| BackupError::Corrupt { at, what };
        let Some((head, rest)) = self.buffer.split_first_chunk::<4>() else { return Ok(None) };
        let length = usize::try_from(u32::from_le_bytes(*head)).unwrap_or(usize::MAX);
        if length > codec::MAX_RECORD_BYTES {
            return Err(corrupt("batch too large"));
        }
        let Some(encoded) = rest.get(..length) else { return Ok(None) };
        let batch = codec::decode(encoded).map_err(|_| corrupt("malformed batch of CDRs"))?;
        let used = head.len() + length;
        self.buffer.drain(..used);
        self.at += used as u64;
        Ok(Some(batch))
    }

    /// Checks that the body did not end within a batch.
    ///
    /// # Errors
    /// [`BackupError::Truncated`].
    pub fn finish(&self) -> Result<(), BackupError> {
        if self.buffer.is_empty() { Ok(()) } else { Err(BackupError::Truncated { at: self.at }) }
    }
}
