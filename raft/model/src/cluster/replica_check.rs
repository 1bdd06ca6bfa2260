//! Replica checks: every member computes a digest of its state at the same log entry, and the leader
//! compares them.
//!
//! Tables are named by strings, so a version that adds one does not change the storage format.

use serde::{Deserialize, Serialize};

use crate::{Keyed, Keyspace, Millis, NodeId};

/// A step of a replica check.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ReplicaCheckCommand {
    /// Starts a check at this entry, unless one is running. The reply is the index of the check.
    Start {
        /// The proposer's time, in UTC.
        at: Millis,
    },
    /// Records the result of the running check.
    Finish {
        /// The running check as the leader saw it. The command has no effect if it has changed.
        check: ReplicaCheck,
        /// The new [`ReplicaChecks::not_compared`].
        not_compared: Vec<NodeId>,
        /// The new [`ReplicaChecks::differences`].
        differences: Vec<Difference>,
    },
}

/// One comparison of the replicas.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReplicaCheck {
    /// The log entry after which the state is compared.
    pub index: u64,
    /// When the check started, in UTC.
    pub at: Millis,
    /// The newest CDRs before this log index are compared. `None` if CDRs were rewritten during the
    /// check, because a node may have fetched them in their new form.
    pub history_end: Option<u64>,
}

/// A table in which a node has differed from others, and has not agreed with a majority since.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Difference {
    pub node: NodeId,
    /// The name of the table.
    pub table: String,
    /// The log index of the check that first found the difference.
    pub index: u64,
    /// Whether a majority of the members agreed against the node. Otherwise it may be the correct one.
    pub is_minority: bool,
}

/// The state of the replica checks. It is stored under the empty key.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReplicaChecks {
    /// The check whose digests the leader is collecting.
    pub running: Option<ReplicaCheck>,
    /// The newest check that has finished.
    pub last: Option<ReplicaCheck>,
    /// The newest check that compared every member and left no difference.
    pub agreed: Option<ReplicaCheck>,
    /// The members that provided no digest for `last`.
    pub not_compared: Vec<NodeId>,
    /// The open differences, at most [`Self::MAX_DIFFERENCES`].
    pub differences: Vec<Difference>,
}

impl ReplicaChecks {
    /// The table of which only the newest records are compared.
    pub const HISTORY: &'static str = "cdrs";
    /// It allows for 32 tables on each of the most members.
    pub const MAX_DIFFERENCES: usize = 32 * crate::limits::MAX_MEMBERS;
}

impl Keyed for ReplicaChecks {
    const KEYSPACE: Keyspace = Keyspace::ReplicaChecks;
}
