//! The Raft log and hard state of one group.
//!
//! Entries are opaque bytes, identified by index. Changes are queued in order. The flusher thread
//! drains the queue, writes one batch, syncs once and then runs the callbacks in order (group
//! commit). Reads see a change as soon as it is queued.
//!
//! Keys in table `log` are the group and the index (u64). Keys in table `vote` are the group and:
//!
//! | suffix | value |
//! |---|---|
//! | `0x00` | vote |
//! | `0x01` | committed marker |
//! | `0x02` | purge marker ([`PurgedMark`]) |
//! | `0x03` | marker of a snapshot installation in progress |
//! | `0x04` | number of synced writes (u64, big endian) |
//! | `0x05` | store ID ([`SyncedWrites`]) |
//! | `0x06`, number (u64) | spooled audit event |
//! | `0x07`, tier (u8), time (u64) | CDR rollup |
//! | `0x08`, number (u64) | spooled CDR |
//!
//! Invariants:
//! - Callbacks run in call order, each after its change is durable.
//! - Nothing is written after a failed write. The result of a failed sync is unknown, and a later
//!   successful sync does not prove otherwise.
//! - A log with fewer synced writes than its [`SyncMark`] cannot be opened.
//! - The log is never purged beyond the flushed state.

mod error;
mod flusher;
mod job;
mod keys;
mod options;
mod store;
mod synced;
mod window;

pub use error::LogError;
pub use flusher::WakeFlusher;
pub use job::OnDurable;
pub use keys::PurgedMark;
pub use options::LogOptions;
pub use store::LogStore;
pub use synced::{SyncMark, SyncedWrites};

pub(crate) use keys::{SpoolKind, installing_key, rollup_key, spool_key};

#[cfg(test)]
mod tests;
