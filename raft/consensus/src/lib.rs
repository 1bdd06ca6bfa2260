//! One Raft group: openraft on top of `holdline-storage` and gRPC, with batched proposals, leases
//! and failure detection.
//!
//! [`RaftNode::start`] returns a [`RaftHandle`] for proposals, queries and subscriptions, and the
//! gRPC routes to serve. `holdline-apply` defines what commands do, and the node decides when to
//! form the cluster, move slots or drain. No other crate uses `openraft` directly.
//!
//! | module | purpose |
//! |---|---|
//! | `node` | startup |
//! | `handle` | the interface to the rest of the node |
//! | `applied` | subscriptions to applied entries |
//! | `options` | timeouts and limits, and their validation |
//! | `types` | openraft's type parameters |
//! | `store` | openraft's storage traits |
//! | `network` | gRPC clients, handlers and messages |
//! | `offload` | threads for blocking work |
//! | `proposal` | batching and retrying commands |
//! | `lease` | leases and failure detection |
//! | `time` | the cluster time, used for all timestamps |
//! | `membership` | adding, promoting and removing members |
//! | `join` | founding, admission and rollback detection |
//! | `read` | linearizable reads and staleness |
//! | `restore` | starting a new cluster from a backup |
//! | `cdr_copies` | counting the copies of each range of CDRs |
//! | `cdr_gaps` | fetching CDRs that a snapshot omits |
//! | `leadership`, `status` | this node's view of the group |
//! | `placement` | moving leadership to where the calls are |
//! | `round_trips` | round-trip times to the other members |
//!
//! Invariants:
//! - An accepted proposal gets exactly one outcome, unless its proposer has gone away.
//! - A node's lease expires before any leader declares the node dead (`lease`).

mod applied;
mod cdr_copies;
mod cdr_gaps;
mod clock;
mod handle;
mod join;
mod leadership;
mod lease;
mod membership;
mod millis;
mod network;
mod node;
mod offload;
mod options;
mod placement;
mod proposal;
mod read;
mod restore;
mod round_trips;
mod status;
mod store;
mod time;
mod types;

#[cfg(test)]
mod tests;

pub use holdline_apply::Action;

pub use applied::{AppliedEffect, Subscription};
pub use cdr_copies::{CdrCopies, RangeCopies};
pub use handle::{Fence, RaftHandle, RaftStopped, TransferError};
pub use join::{
    CLOCK_LIMIT, Eviction, Founded, FoundingProblem, InitError, JoinClient, JoinError,
    JoinRejection, Joined, Joining, join,
};
pub use leadership::Leadership;
pub use lease::{
    Contact, Contacts, Impairment, Lease, LeaseTimes, Liveness, LivenessProbe, NodeContact,
    ProbeOutcome, verdict,
};
pub use membership::{ChangeError, ChangedMembership, MemberChange, Tolerance, Votes};
pub use node::{RaftNode, StartError, Storage};
pub use offload::{low_priority, offload, throttled};
pub use options::{OptionsError, RaftOptions, RaftTuning, Timekeeper, WallClock};
pub use proposal::{DecidedProposal, ProposeError, ReplyTo, SubmitError, UnknownOutcome};
pub use read::ReadError;
pub use restore::{Restore, RestoreError, Restored};
pub use status::{RaftStatus, Role};
pub use store::{Replay, ReplayedEntry, applied_index};
pub use time::CLOCK_SAVE_INTERVAL;
pub use types::{CommandBatch, Member, Replies, TypeConfig};

/// openraft, instantiated with Holdline's types.
pub(crate) type RaftInstance = openraft::Raft<types::TypeConfig, store::StateMachine>;
