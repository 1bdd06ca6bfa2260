//! A node's persistent storage: engines, replicated tables, the Raft log, snapshots, backups and
//! the data directory.
//!
//! This crate does not depend on Raft: log entries, votes and the applied marker are opaque bytes.
//! It contains no business logic either: `raft/apply` executes commands against a [`StateBatch`].
//!
//! | module | purpose |
//! |---|---|
//! | [`engine`] | ordered key-value tables on RocksDB, or in memory for simulation |
//! | [`tables`] | the records of one group: key layouts, readers and the batch that apply writes |
//! | [`log`] | the Raft log and hard state, written by one flusher thread (group commit) |
//! | [`snapshot`] | builds, verifies, receives and installs snapshot files |
//! | [`backup`] | streams a group's state and restores it into a new data directory |
//! | [`encryption`] | keys and ciphers for encryption at rest |
//! | [`data_dir`] | the data directory's identity, lock and free space |
//!
//! Invariant: only [`Table::Log`] and [`Table::Vote`] use the write-ahead log. After a crash, the
//! state is rebuilt by replaying the Raft log from the last checkpoint, which includes the applied
//! marker. The log is therefore never purged beyond a flushed checkpoint.
#![warn(clippy::wildcard_enum_match_arm, clippy::float_arithmetic)]
#![warn(clippy::iter_over_hash_type)]

pub mod backup;
pub mod data_dir;
pub mod encryption;
pub mod engine;
#[cfg(test)]
mod formats;
mod key;
pub mod log;
pub mod snapshot;
mod state;
pub mod tables;

pub use data_dir::{
    ClockFile, DataDir, DataDirError, DataDirIdentity, DiskUsage, NumberFile, SavedClock, Space,
    mark_corrupt,
};
pub use engine::{
    EncryptedEngine, Engine, EngineError, MemoryEngine, RocksEngine, RocksOptions, ScanOrder,
    SortedEntries, StagedIndex, Table,
};
pub use log::{LogError, LogOptions, LogStore, OnDurable, SyncMark, SyncedWrites, WakeFlusher};
pub use snapshot::{SnapshotError, SnapshotFile, SnapshotHeader, SnapshotReceiver, SnapshotStore};
pub use state::StateStore;
pub use tables::{
    AuditSpool, CallCounts, CallPage, CdrBatch, CdrBatchError, CdrLoadError, CdrPage, CdrQuery,
    CdrRange, CdrReadError, CdrSpool, CheckedCdrBatch, IndexBacklog, IndexState, OldestCdrs,
    PurgedSpace, RecordingPage, RecordingQuery, RollupTable, Spool, StateBatch, StateError,
    StateReader, UnrelatedCluster,
};
