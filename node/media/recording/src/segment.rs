//! The names and the encryption of segments.
//!
//! A segment is encrypted with the key of its run, and its index is the nonce. Its name is
//! authenticated, so it cannot be passed off as another.
//!
//! Invariant: a writer never gives two different segments of one run the same index.

use holdline_model::recording::{RecordingId, SEGMENT_MS};
use holdline_storage::encryption::{Cipher, EncryptionKey, NONCE, TAG};
use serde::{Deserialize, Serialize};

/// The number of samples of one channel in a millisecond.
pub(crate) const SAMPLES_PER_MS: usize = 8;

/// Identifies a segment within a store.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct SegmentName {
    /// `None` for the segment with which a node probes its store. `run` is then the node's ID.
    pub recording: Option<RecordingId>,
    pub run: u64,
    pub index: u32,
    /// Whether it has two channels.
    pub is_dual: bool,
}

impl SegmentName {
    /// Returns the name that all segments of its recording share.
    pub(crate) fn parent(&self) -> String {
        self.recording.map_or_else(|| "probe".to_owned(), |id| id.to_string())
    }

    /// Returns the name of its object in a bucket. This text is part of the storage format.
    pub(crate) fn object(&self) -> String {
        format!("{}/{:016x}-{:06}", self.parent(), self.run, self.index)
    }

    /// Returns the encrypted size of a segment of full length.
    pub(crate) fn max_bytes(&self) -> usize {
        self.bytes_of(SEGMENT_MS)
    }

    /// Returns the encrypted size of a segment of this length.
    pub(crate) fn bytes_of(&self, length_ms: u32) -> usize {
        length_ms as usize * SAMPLES_PER_MS * (1 + usize::from(self.is_dual)) + TAG
    }

    pub(crate) fn encrypt(&self, key: [u8; 32], mulaw: &[u8]) -> Vec<u8> {
        let mut bytes = Vec::with_capacity(mulaw.len() + TAG);
        bytes.extend_from_slice(mulaw);
        let cipher = Cipher::new(&EncryptionKey::new(key));
        cipher.encrypt(&self.nonce(), self.object().as_bytes(), &mut bytes, 0);
        bytes
    }

    /// Returns `None` if the bytes are not this segment.
    pub(crate) fn decrypt(&self, key: [u8; 32], mut bytes: Vec<u8>) -> Option<Vec<u8>> {
        let cipher = Cipher::new(&EncryptionKey::new(key));
        cipher.decrypt(&self.nonce(), self.object().as_bytes(), &mut bytes).ok()?;
        Some(bytes)
    }

    fn nonce(&self) -> [u8; NONCE] {
        let mut nonce = [0; NONCE];
        nonce[..4].copy_from_slice(&self.index.to_be_bytes());
        nonce
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_segment_is_accepted_only_whole_and_under_its_own_name() {
        let name = SegmentName { recording: None, run: 7, index: 1, is_dual: false };
        let bytes = name.encrypt([1; 32], b"audio");
        assert_eq!(name.decrypt([1; 32], bytes.clone()), Some(b"audio".to_vec()));
        assert_eq!(name.decrypt([2; 32], bytes.clone()), None);
        assert_eq!(name.decrypt([1; 32], bytes[1..].to_vec()), None);
        for other in [SegmentName { run: 8, ..name }, SegmentName { index: 2, ..name }] {
            assert_eq!(other.decrypt([1; 32], bytes.clone()), None);
        }
    }
}
