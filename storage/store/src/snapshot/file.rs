//! Reads and verifies snapshot files.

use std::io::{self, BufReader, Read as _};
use std::path::{Path, PathBuf};

use bytes::Bytes;
use holdline_codec as codec;
use holdline_model::{ClusterId, GroupId};
use serde::{Deserialize, Serialize};

use crate::encryption::{FileReader, Keyring};
use crate::engine::Table;
use crate::snapshot::format::{
    BLOCK_HEAD, BLOCK_TAIL, BlockKind, MAGIC, MAX_BLOCK_BYTES, RecordCounts, SnapshotRecord,
    pop_record,
};
use crate::snapshot::{SnapshotCorruption, SnapshotError};
use crate::tables::CdrRange;

/// Identifies the state that a snapshot contains.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SnapshotHeader {
    /// The cluster ID, or `None` if the cluster had not been formed yet.
    pub cluster: Option<ClusterId>,
    pub group: GroupId,
    /// The applied marker, as encoded by the Raft layer.
    pub applied: Bytes,
    /// The membership as of the applied marker, as encoded by the Raft layer. Empty if none was
    /// written.
    pub membership: Bytes,
    /// The range of CDRs that existed. A snapshot contains no CDRs: the receiver fetches the
    /// missing ones.
    pub omitted_cdrs: CdrRange,
}

/// A complete snapshot file. It is held open, so that a transfer can finish even if a newer
/// snapshot replaces it.
#[derive(Clone, Debug)]
pub struct SnapshotFile {
    pub(super) file: FileReader,
    pub(super) path: PathBuf,
    pub(super) sequence: u64,
    pub(super) header: SnapshotHeader,
    pub(super) bytes: u64,
    pub(super) records: u64,
}

impl SnapshotFile {
    pub(super) fn open(
        path: PathBuf,
        sequence: u64,
        header: SnapshotHeader,
        bytes: u64,
        records: u64,
        keys: Option<&Keyring>,
    ) -> Result<Self, SnapshotError> {
        let file = FileReader::open(&path, keys);
        let file = file.map_err(|cause| SnapshotError::io(&path, cause))?;
        Ok(Self { file, path, sequence, header, bytes, records })
    }

    #[must_use]
    pub fn path(&self) -> &Path {
        &self.path
    }

    /// Returns the sequence number, which increases with each snapshot on this node.
    #[must_use]
    pub fn sequence(&self) -> u64 {
        self.sequence
    }

    #[must_use]
    pub fn header(&self) -> &SnapshotHeader {
        &self.header
    }

    /// Returns the size in bytes.
    #[must_use]
    pub fn bytes(&self) -> u64 {
        self.bytes
    }

    /// Returns the number of records.
    #[must_use]
    pub fn records(&self) -> u64 {
        self.records
    }

    /// Reads up to `max` bytes at `offset`. The result is empty at the end of the file. Blocks on
    /// disk I/O.
    pub fn read_chunk(&self, offset: u64, max: usize) -> Result<Bytes, SnapshotError> {
        let left = usize::try_from(self.bytes.saturating_sub(offset)).unwrap_or(usize::MAX);
        let mut chunk = vec![0; max.min(left)];
        let read = self.file.read_exact_at(&mut chunk, offset);
        read.map_err(|cause| SnapshotError::io(&self.path, cause))?;
        Ok(chunk.into())
    }

    /// Opens a file and verifies all of it. Blocks on disk I/O.
    ///
    /// # Errors
    /// [`SnapshotError::Corrupt`] or [`SnapshotError::Io`].
    pub(super) fn verify(
        path: &Path,
        sequence: u64,
        keys: Option<&Keyring>,
    ) -> Result<Self, SnapshotError> {
        let file = FileReader::open(path, keys);
        let file = file.map_err(|cause| SnapshotError::io(path, cause))?;
        let (header, bytes, records) = walk(path, &file, |_| Ok(()))?;
        Ok(Self { file, path: path.to_owned(), sequence, header, bytes, records })
    }

    /// Calls `visit` for every record, in file order.
    pub(super) fn for_each_record(
        &self,
        visit: impl FnMut(SnapshotRecord<'_>) -> Result<(), SnapshotError>,
    ) -> Result<(), SnapshotError> {
        walk(&self.path, &self.file, visit).map(|_| ())
    }
}

impl PartialEq for SnapshotFile {
    fn eq(&self, other: &Self) -> bool {
        (&self.path, self.sequence, &self.header, self.bytes, self.records)
            == (&other.path, other.sequence, &other.header, other.bytes, other.records)
    }
}

impl Eq for SnapshotFile {}

/// Reads and verifies a whole file. Returns its header, size and record count.
fn walk(
    path: &Path,
    file: &FileReader,
    mut visit: impl FnMut(SnapshotRecord<'_>) -> Result<(), SnapshotError>,
) -> Result<(SnapshotHeader, u64, u64), SnapshotError> {
    let mut blocks = BlockReader::open(path, file)?;
    let (kind, payload) = blocks.next()?;
    if kind != BlockKind::Header {
        return Err(blocks.corrupt(SnapshotCorruption::Order));
    }
    let header = codec::decode::<SnapshotHeader>(&payload)?;
    let group = header.group.0.to_be_bytes();
    let mut counts: RecordCounts = [0; Table::ALL.len()];
    loop {
        let (kind, payload) = blocks.next()?;
        match kind {
            BlockKind::Header => return Err(blocks.corrupt(SnapshotCorruption::Order)),
            BlockKind::Footer => {
                if codec::decode::<RecordCounts>(&payload)? != counts {
                    return Err(blocks.corrupt(SnapshotCorruption::Counts));
                }
                break;
            }
            BlockKind::Records => {
                let mut rest = payload.as_slice();
                while !rest.is_empty() {
                    let record =
                        pop_record(&mut rest).filter(|record| record.key.starts_with(&group));
                    let Some(record) = record else {
                        return Err(blocks.corrupt(SnapshotCorruption::Record));
                    };
                    if let Some(count) = counts.get_mut(usize::from(record.table.ordinal())) {
                        *count += 1;
                    }
                    visit(record)?;
                }
            }
        }
    }
    blocks.end()?;
    Ok((header, blocks.at, counts.iter().sum()))
}

/// Reads a file block by block.
struct BlockReader<'a> {
    path: &'a Path,
    file: BufReader<FileReader>,
    at: u64,
}

impl<'a> BlockReader<'a> {
    fn open(path: &'a Path, file: &FileReader) -> Result<Self, SnapshotError> {
        let file = BufReader::with_capacity(64 << 10, file.rewound());
        let mut blocks = Self { path, file, at: 0 };
        if blocks.bytes(MAGIC.len())? != MAGIC {
            blocks.at = 0;
            return Err(blocks.corrupt(SnapshotCorruption::Magic));
        }
        Ok(blocks)
    }

    fn next(&mut self) -> Result<(BlockKind, Vec<u8>), SnapshotError> {
        let head = self.bytes(BLOCK_HEAD)?;
        let (kind, len) = match head.split_first() {
            Some((kind, len)) => {
                (*kind, len.first_chunk::<4>().map_or(0, |len| u32::from_le_bytes(*len)))
            }
            None => (0, 0),
        };
        let len = usize::try_from(len).unwrap_or(usize::MAX);
        if len > MAX_BLOCK_BYTES {
            return Err(self.corrupt(SnapshotCorruption::BlockSize));
        }
        let payload = self.bytes(len)?;
        let checksum = self.bytes(BLOCK_TAIL)?;
        let mut hasher = crc32fast::Hasher::new();
        hasher.update(&head);
        hasher.update(&payload);
        if checksum != hasher.finalize().to_le_bytes() {
            return Err(self.corrupt(SnapshotCorruption::Checksum));
        }
        let kind =
            BlockKind::from_ordinal(kind).ok_or_else(|| self.corrupt(SnapshotCorruption::Order))?;
        Ok((kind, payload))
    }

    fn end(&mut self) -> Result<(), SnapshotError> {
        let mut one = [0];
        match self.file.read(&mut one) {
            Ok(0) => Ok(()),
            Ok(_) => Err(self.corrupt(SnapshotCorruption::Trailing)),
            Err(cause) => Err(SnapshotError::io(self.path, cause)),
        }
    }

    fn bytes(&mut self, len: usize) -> Result<Vec<u8>, SnapshotError> {
        let mut bytes = vec![0; len];
        match self.file.read_exact(&mut bytes) {
            Ok(()) => {
                self.at += len as u64;
                Ok(bytes)
            }
            Err(error) if error.kind() == io::ErrorKind::UnexpectedEof => {
                Err(self.corrupt(SnapshotCorruption::Truncated))
            }
            Err(cause) => Err(SnapshotError::io(self.path, cause)),
        }
    }

    fn corrupt(&self, what: SnapshotCorruption) -> SnapshotError {
        SnapshotError::Corrupt { path: self.path.to_owned(), at: self.at, what }
    }
}
