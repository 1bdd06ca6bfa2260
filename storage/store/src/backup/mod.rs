//! Backups: the replicated state of a group as a single stream, taken from a consistent view of a
//! running node and restored into a new data directory.
//!
//! | bytes | content |
//! |---|---|
//! | 8 | `HLBKUP`, a zero byte, the framing version |
//! | frames | kind (u8), length (u32), CRC-32 of kind, length and payload (u32), payload; little endian |
//!
//! | frames, in order | payload |
//! |---|---|
//! | header | the plaintext [`BackupHeader`]: the cluster, the time, the range of CDRs and the key |
//! | records, any number | the whole state except CDRs, in the same encoding as in snapshots |
//! | footer | the record counts of the state. A restore reads no further. |
//! | CDRs, any number | a [`crate::CdrBatch`]. In any order, they cover [`BackupHeader::contained`]. |
//! | end | nothing |
//!
//! Each encrypted payload is bound to the header and to its position, so a frame that was modified,
//! dropped, reordered or copied from another backup is rejected.
//!
//! A node streams the backup over its admin API without encrypting it. The client encrypts it, so
//! nodes never hold backup keys.
//!
//! Invariant: a stream without an end frame is not a complete backup.

mod error;
mod frame;
mod header;
mod load;
mod save;
#[cfg(test)]
mod tests;
mod upload;

pub use error::BackupError;
pub use frame::{BackupFrame, FrameReader, FrameWriter};
pub use header::{BackupEncryption, BackupHeader, BackupMetadata};
pub use load::{BackupContents, load, verify_backup, verify_state};
pub use save::{CdrSelection, OnGap};
pub use upload::CdrUpload;
