//! Backups: the replicated state of a group as a single stream, taken from a consistent view of a
//! running node and restored into a new data directory.
//!
//! | bytes | content |
//! |---|---|
//! | 8 | `HLBKUP`, a zero byte, the framing version |
//! | frames | kind (u8), length (u32), CRC-32 of kind, length and payload (u32), payload; little endian |
//!
//! The first frame is the plaintext [`BackupHeader`], which identifies the cluster, the point in
//! time and the encryption key, if any. The records follow in the same encoding as in snapshots,
//! and then a footer with the record counts. Each encrypted payload is bound to the header and to
//! its position, so a frame that was modified, dropped, reordered or copied from another backup is
//! rejected.
//!
//! A node streams the backup over its admin API without encrypting it. The client encrypts it, so
//! nodes never hold backup keys.
//!
//! Invariant: a stream without a footer is not a valid backup.

mod error;
mod frame;
mod header;
mod load;
mod save;
#[cfg(test)]
mod tests;

pub use error::BackupError;
pub use frame::{BackupFrame, FrameReader, FrameWriter};
pub use header::{BackupEncryption, BackupHeader, BackupMetadata};
pub use load::{BackupContents, load, verify_backup};
pub use save::OnGap;
