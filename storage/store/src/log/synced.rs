//! Detects the loss of synced log writes by counting them in a file outside the database.
//!
//! RocksDB cannot distinguish a torn tail of its write-ahead log, which is normal after a power
//! failure, from corruption of synced data. In both cases it silently recovers the preceding
//! records. Each synced log write is therefore numbered in the database and, after the sync, in
//! this file. If the database has a lower number, it has lost writes that this node acknowledged.
//!
//! The file itself is not synced, so after a power failure it may lag and detect less. It contains
//! the number (u64) and its CRC-32, both little endian.
//!
//! Invariant: the number in the file never exceeds that of the last synced write.

use std::fs::{File, OpenOptions};
use std::io;
use std::os::unix::fs::FileExt as _;
use std::path::{Path, PathBuf};

use serde::{Deserialize, Serialize};

/// A store's count of durable writes. It only increases, so a lower count reveals a rollback.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SyncedWrites {
    /// The store ID, which distinguishes this store from others that the node has had.
    pub store: u64,
    /// The number of synced log writes.
    pub count: u64,
}

/// The sync marker file of one group's log.
#[derive(Debug)]
pub struct SyncMark {
    file: File,
    path: PathBuf,
    /// The number read when the file was opened, or `None` if it was corrupt.
    known: Option<u64>,
}

const BYTES: usize = 12;

impl SyncMark {
    /// Opens or creates the file. A corrupt file is treated as zero. Blocks on disk I/O.
    ///
    /// # Errors
    /// Fails if the file cannot be read or created.
    pub fn open(path: &Path) -> io::Result<Self> {
        let file =
            OpenOptions::new().read(true).write(true).create(true).truncate(false).open(path)?;
        let mut bytes = [0; BYTES];
        let known = match file.read_exact_at(&mut bytes, 0) {
            Ok(()) => decoded(bytes),
            // The file is new or was never written.
            Err(error) if error.kind() == io::ErrorKind::UnexpectedEof => Some(0),
            Err(error) => return Err(error),
        };
        if known.is_none() {
            tracing::warn!(
                event = "log.sync_marker_damaged", path = %path.display(),
                "the sync marker file is corrupt and will be rewritten"
            );
        }
        Ok(Self { file, path: path.to_owned(), known })
    }

    /// Returns the number in a file without changing it, or 0 if it is missing or unreadable.
    #[must_use]
    pub fn peek(path: &Path) -> u64 {
        let bytes = std::fs::read(path).unwrap_or_default();
        bytes.first_chunk().copied().and_then(decoded).unwrap_or(0)
    }

    /// Returns the number that the file contained when it was opened.
    pub(super) fn known(&self) -> u64 {
        self.known.unwrap_or(0)
    }

    /// Records that write `number` has been synced.
    pub(super) fn record(&self, number: u64) {
        if let Err(error) = self.file.write_all_at(&encoded(number), 0) {
            // Not fatal: a lagging marker only weakens the check.
            tracing::warn!(
                event = "log.sync_marker_failed", path = %self.path.display(), %error,
                "cannot write the sync marker file"
            );
        }
    }
}

fn encoded(number: u64) -> [u8; BYTES] {
    let mut bytes = [0; BYTES];
    let (head, tail) = bytes.split_at_mut(8);
    head.copy_from_slice(&number.to_le_bytes());
    tail.copy_from_slice(&crc32fast::hash(head).to_le_bytes());
    bytes
}

fn decoded(bytes: [u8; BYTES]) -> Option<u64> {
    let number = u64::from_le_bytes(*bytes.first_chunk()?);
    (encoded(number) == bytes).then_some(number)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_marker_has_a_pinned_layout_and_round_trips() {
        let dir = tempfile::TempDir::new().unwrap();
        let path = dir.path().join("SYNCED");
        let mark = SyncMark::open(&path).unwrap();
        assert_eq!(mark.known(), 0);
        mark.record(7);
        mark.record(0x0102);
        let mut bytes = std::fs::read(&path).unwrap();
        let crc = crc32fast::hash(&[2, 1, 0, 0, 0, 0, 0, 0]).to_le_bytes();
        assert_eq!(bytes, [&[2, 1, 0, 0, 0, 0, 0, 0][..], &crc].concat());
        assert_eq!(SyncMark::open(&path).unwrap().known(), 0x0102);
        assert_eq!(SyncMark::peek(&path), 0x0102);
        bytes[1] ^= 0x40;
        std::fs::write(&path, bytes).unwrap();
        assert_eq!(SyncMark::open(&path).unwrap().known(), 0, "a corrupt marker counts as zero");
    }
}
