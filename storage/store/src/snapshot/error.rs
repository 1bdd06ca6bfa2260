//! Snapshot errors.

use std::io;
use std::path::PathBuf;

use holdline_codec::CodecError;
use holdline_model::GroupId;

use crate::engine::EngineError;
use crate::tables::StateError;

/// An error while building, reading, receiving or installing a snapshot.
#[derive(Debug, thiserror::Error)]
pub enum SnapshotError {
    #[error("cannot read or write snapshot file {}", path.display())]
    Io {
        path: PathBuf,
        #[source]
        cause: io::Error,
    },
    /// The disk is full. The incomplete file is removed.
    #[error("cannot write snapshot file {}: the disk is full; free some space", path.display())]
    DiskFull {
        path: PathBuf,
        #[source]
        cause: io::Error,
    },
    #[error(transparent)]
    Engine(#[from] EngineError),
    #[error("snapshot file {} is corrupt at byte {at}: {what}", path.display())]
    Corrupt {
        path: PathBuf,
        /// The byte offset at which the corruption was detected.
        at: u64,
        what: SnapshotCorruption,
    },
    #[error("snapshot file {} belongs to group {found}, not to group {expected}", path.display())]
    OtherGroup {
        path: PathBuf,
        /// The group in the snapshot's header.
        found: GroupId,
        /// The group into which it was to be installed.
        expected: GroupId,
    },
    #[error("received a snapshot chunk at offset {offset}, but expected offset {expected}")]
    WrongOffset {
        /// The offset of the received chunk.
        offset: u64,
        /// The number of bytes received before it.
        expected: u64,
    },
    #[error(
        "the snapshot exceeds {limit} bytes, the most that the size limit and free disk space allow"
    )]
    TooLarge { limit: u64 },
    #[error("cannot write a checkpoint of the state")]
    Unwritten {
        #[source]
        cause: Box<crate::tables::StateError>,
    },
    /// A snapshot was installed during the build and supersedes the new one.
    #[error("another snapshot of group {group} was installed while this one was being built")]
    Superseded { group: GroupId },
    #[error("cannot build a snapshot: group {group} has not applied any entry yet")]
    NoState { group: GroupId },
    #[error("malformed snapshot header or installation marker")]
    Codec(#[from] CodecError),
    #[error("cannot read the replicated state")]
    Reload {
        #[source]
        cause: Box<StateError>,
    },
}

/// The way in which a snapshot file is corrupt.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum SnapshotCorruption {
    #[error("unknown file signature or version")]
    Magic,
    #[error("unexpected end of file")]
    Truncated,
    #[error("checksum mismatch")]
    Checksum,
    #[error("block too large")]
    BlockSize,
    #[error("unexpected block type")]
    Order,
    /// A record is malformed or belongs to another group.
    #[error("malformed record")]
    Record,
    #[error("the record counts do not match the footer")]
    Counts,
    #[error("trailing data after the footer")]
    Trailing,
}

impl SnapshotError {
    /// Returns true if the error is caused by insufficient disk space or the size limit.
    #[must_use]
    pub const fn is_out_of_space(&self) -> bool {
        matches!(self, Self::TooLarge { .. } | Self::DiskFull { .. })
    }

    pub(super) fn io(path: &std::path::Path, cause: io::Error) -> Self {
        let path = path.to_owned();
        if matches!(cause.kind(), io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded) {
            return Self::DiskFull { path, cause };
        }
        Self::Io { path, cause }
    }
}
