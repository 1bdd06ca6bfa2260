//! Raft log errors.

use crate::engine::EngineError;

/// A log error. It is cheap to clone, because one failed sync is reported to every waiter.
#[derive(Clone, Debug, thiserror::Error)]
pub enum LogError {
    /// This or an earlier write failed. The log accepts no further changes.
    #[error("a write to the Raft log failed, so it accepts no more entries")]
    Failed {
        #[source]
        cause: EngineError,
    },
    #[error("cannot read the Raft log")]
    Read {
        #[source]
        cause: EngineError,
    },
    #[error("cannot append log entry {index}: expected entry {next}")]
    Gap { index: u64, next: u64 },
    /// The state must be flushed before these entries can be purged.
    #[error(
        "cannot purge the log up to entry {requested}: the state is only durable up to entry {flushed}"
    )]
    PurgeBeyondState {
        /// The last entry to be purged.
        requested: u64,
        /// The last entry whose effects are durable.
        flushed: u64,
    },
    #[error("the purge marker of the Raft log is corrupt: {text}")]
    PurgeMark { text: String },
    #[error(
        "the Raft log contains only {found} of {marked} synced writes: the write-ahead log is corrupt"
    )]
    Lost {
        /// The number of synced writes found in the database.
        found: u64,
        /// The number recorded in the sync marker file.
        marked: u64,
    },
    #[error("cannot start the log flusher thread: {text}")]
    NoThread { text: String },
    #[error("the Raft log is closed")]
    Closed,
}
