//! openraft's storage traits, implemented on `holdline-storage`.
//!
//! | module | purpose |
//! |---|---|
//! | `log` | stores entries, the vote and the commit index |
//! | `newest` | caches the most recent entries |
//! | `syncs` | detects a stalled disk |
//! | `waiters` | notifies a proposer of the sync and the apply of its batch |
//! | `machine` | applies entries to the state |
//! | `checkpoints` | writes the state to disk |
//! | `decode` | decodes the commands of an entry |
//! | `snapshot` | builds, receives and installs snapshots |
//! | `replay` | applies entries outside Raft, for checkers |
//! | `crash` | names an entry that crashes apply, and replays a stopped node's log up to it |
//! | `mark` | encodes openraft's values |

mod checkpoints;
mod crash;
mod decode;
mod log;
mod machine;
pub(crate) mod mark;
mod newest;
mod replay;
mod snapshot;
mod syncs;
mod waiters;

pub(crate) use checkpoints::Checkpoints;
pub use crash::{ReplayError, ReplayedLog, applying_entry, replay_log};
pub(crate) use crash::{time_before, time_of};
pub(crate) use log::LogStorage;
pub(crate) use machine::{StateMachine, is_quick};
pub use mark::applied_index;
pub use replay::{Replay, ReplayedEntry, entry_voters};
pub(crate) use snapshot::Snapshots;
pub(crate) use syncs::PendingSyncs;
pub(crate) use waiters::{AppliedBatch, BatchWatch, SyncWatch, Waiters};
