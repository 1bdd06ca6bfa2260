//! openraft's storage traits over `holdline-storage`.
//!
//! | file | what |
//! |---|---|
//! | `log` | entries, vote and marks as bytes of the log store |
//! | `newest` | the last entries, decoded |
//! | `machine` | applies entries to the state |
//! | `decode` | decodes the commands of an entry |
//! | `snapshot` | builds and names snapshots |
//! | `replay` | applies entries outside Raft, for checkers |
//! | `mark` | the applied mark and the membership as bytes |
//!
//! It decides nothing and stores nothing by itself.

mod decode;
mod log;
mod machine;
pub(crate) mod mark;
mod newest;
mod replay;
mod snapshot;
mod syncs;

pub(crate) use log::LogStorage;
pub use machine::AppliedEffect;
pub(crate) use machine::StateMachine;
pub use mark::applied_index;
pub use replay::{Replay, ReplayedEntry};
pub(crate) use snapshot::{ArrivingSnapshot, SnapshotData, SnapshotReception, Snapshots};
pub(crate) use syncs::PendingSyncs;
