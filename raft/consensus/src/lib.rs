//! One Raft group: openraft on top of `holdline-storage` and gRPC, with batched proposals, leases
//! and failure detection.
//!
//! [`RaftNode::start`] returns a [`RaftHandle`] for proposals, queries and subscriptions, and the
//! gRPC routes to serve. `holdline-apply` defines what commands do, and the node decides when to
//! form the cluster, move slots or drain. No other crate uses `openraft` directly.
//!
//! A module imports only from those below it in this table.
//!
//! | module | purpose |
//! |---|---|
//! | `node` | startup |
//! | `server` | the gRPC handlers |
//! | `restore` | starting a new cluster from a backup |
//! | `join` | admission and rollback detection |
//! | `connectivity` | probing the members, and moving leadership off a broken path |
//! | `elections` | when an election may start |
//! | `membership` | adding, promoting and removing members |
//! | `read` | linearizable reads and staleness |
//! | `cdr_gaps` | fetching CDRs that a snapshot omits |
//! | `placement`, `resign` | moving leadership to where the calls are, and off an impaired node |
//! | `handle` | the interface to the rest of the node |
//! | `founding` | founding a cluster, and the cluster ID |
//! | `cdr_copies` | counting the copies of each range of CDRs |
//! | `lease` | leases and failure detection |
//! | `proposal` | batching and retrying commands |
//! | `round_trips` | round-trip times to the other members |
//! | `network` | connections and gRPC clients |
//! | `reachability` | which members reach each other, and what follows from that |
//! | `time` | the cluster time, used for all timestamps |
//! | `horizon`, `max_lease` | the maximum age of a proposal, and the longest lease |
//! | `status`, `leadership` | this node's view of the group |
//! | `wire` | the messages between nodes |
//! | `store` | openraft's storage traits |
//! | `applied` | subscriptions to applied entries |
//! | `options` | timeouts and limits, and their validation |
//! | `types` | openraft's type parameters |
//! | `offload` | threads for blocking work |
//!
//! Invariants:
//! - An accepted proposal gets exactly one outcome, unless its proposer has gone away.
//! - A node's lease has expired, or its process has exited, before any leader declares it dead
//!   (`lease`).

mod applied;
mod cdr_copies;
mod cdr_gaps;
mod clock;
mod committed;
mod connectivity;
mod elections;
mod founding;
mod handle;
mod horizon;
mod join;
mod leadership;
mod lease;
mod log_bound;
mod max_lease;
mod membership;
mod millis;
mod network;
mod node;
mod offload;
mod options;
mod placement;
mod proposal;
mod reachability;
mod read;
mod resign;
mod restore;
mod round_trips;
mod server;
mod status;
mod store;
mod sync_history;
mod time;
mod tolerance;
mod types;
mod wire;
mod withdrawals;

#[cfg(test)]
mod tests;

pub use holdline_apply::Action;

pub use applied::{AppliedEffect, Subscription};
pub use cdr_copies::{CdrCopies, RangeCopies};
pub use founding::{Founded, FoundingProblem};
pub use handle::{Eviction, Fence, RaftHandle, RaftStopped, TransferError};
pub use join::{JoinError, Joined, Joining, join};
pub use leadership::Leadership;
pub use lease::{
    Contact, Contacts, Lease, LeaseTimes, Liveness, LivenessProbe, NodeContact, ProbeOutcome,
    Stalls, verdict,
};
pub use network::join_client::JoinClient;
pub use node::{RaftNode, StartError, Storage};
pub use offload::{THREAD_KEEP_ALIVE, low_priority, offload, throttled};
pub use options::{OptionsError, RaftOptions, RaftTuning, Timekeeper, WallClock};
pub use proposal::{DecidedProposal, ProposeError, ReplyTo, SubmitError, UnknownOutcome};
pub use reachability::Detours;
pub use read::ReadError;
pub use restore::{Restore, RestoreError, Restored};
pub use status::{RaftStatus, Role};
pub use store::{
    Replay, ReplayError, ReplayedEntry, ReplayedLog, applied_index, applying_entry, entry_voters,
    replay_log,
};
pub use time::CLOCK_SAVE_INTERVAL;
pub use tolerance::{Tolerance, Votes};
pub use types::{CommandBatch, Member, Replies, TypeConfig};
pub use wire::{
    CLOCK_LIMIT, ChangeError, ChangedMembership, Impairment, InitError, JoinRejection, MemberChange,
};

/// openraft, instantiated with Holdline's types.
pub(crate) type RaftInstance = openraft::Raft<types::TypeConfig, store::StateMachine>;
