//! Snapshots: a group's state as one file, which is built from a view, verified, transferred in
//! chunks and installed.
//!
//! The header carries the applied marker and the membership as opaque bytes, read from the same
//! view as the records.
//!
//! A file starts with 8 bytes (`HLSNAP`, a zero byte, the framing version). Blocks follow, each
//! with a kind (u8), a length (u32), the payload and a CRC-32 of those three (u32), all little
//! endian. The first block is the header, and the last is the footer with each table's record
//! count. The blocks in between contain records: table (u8), key length (u16), key, value length
//! (u32), value.
//!
//! Invariant: a file with its final name is complete and synced. All other files end in `.tmp`.
//!
//! Invariant: a snapshot that this node has built is never newer than its flushed checkpoint. A restart
//! would install it instead of replaying the log, and lose the CDRs in between, which it does not contain.
//!
//! Invariant: an interrupted installation is repeated before the state is read.

mod error;
mod file;
mod format;
pub(crate) mod install;
mod receiver;
mod store;
mod writer;

pub(crate) use format::{BLOCK_BYTES, MAX_BLOCK_BYTES, pop_record, push_record};

pub use error::{SnapshotCorruption, SnapshotError};
pub use file::{SnapshotFile, SnapshotHeader};
pub use receiver::SnapshotReceiver;
pub use store::{SnapshotStore, UnpublishedSnapshot};

#[cfg(test)]
mod tests;
