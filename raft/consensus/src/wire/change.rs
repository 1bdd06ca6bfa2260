//! Membership changes, and the reasons why they fail.

use std::fmt;

use holdline_model::{Name, NodeAddress, NodeId, NodeRole, Rejection};
use holdline_storage::CdrRange;
use serde::{Deserialize, Serialize};

use crate::tolerance::Tolerance;

/// A change to the membership or leadership.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum MemberChange {
    /// Reserves a node ID for a node that will join from this address.
    Expect {
        /// The node's RPC address.
        rpc: NodeAddress,
        pop: Name,
        role: NodeRole,
    },
    /// Makes a learner a voter.
    Promote { node: NodeId },
    /// Makes a voter a learner.
    Demote { node: NodeId },
    /// Removes a node permanently.
    Remove {
        node: NodeId,
        /// The node that inherits its preferred slots and virtual IPs. Chosen automatically if
        /// `None`.
        successor: Option<NodeId>,
        /// Remove it even if it may have the only copy of some CDRs.
        force: bool,
    },
    /// Replaces a node. The new one inherits its vote, preferred slots and virtual IPs.
    Replace {
        old: NodeId,
        /// Must already be a member.
        new: NodeId,
        /// Remove `old` even if it may have the only copy of some CDRs.
        force: bool,
    },
    /// Transfers leadership.
    Transfer {
        /// The new leader. If `None`, the live voter with the least lag.
        to: Option<NodeId>,
    },
}

impl fmt::Display for MemberChange {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Expect { rpc, .. } => write!(f, "add a node at {rpc}"),
            Self::Promote { node } => write!(f, "promote node {node}"),
            Self::Demote { node } => write!(f, "demote node {node}"),
            Self::Remove { node, .. } => write!(f, "remove node {node}"),
            Self::Replace { old, new, .. } => write!(f, "replace node {old} with node {new}"),
            Self::Transfer { to: Some(node) } => write!(f, "transfer leadership to node {node}"),
            Self::Transfer { to: None } => write!(f, "transfer leadership to another node"),
        }
    }
}

/// The result of a successful change.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ChangedMembership {
    /// The node that was changed, or the new leader.
    pub node: NodeId,
    pub before: Tolerance,
    pub after: Tolerance,
}

/// The reason why a membership change failed.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
pub enum ChangeError {
    /// This node is not the leader, and could not reach one.
    #[error("no leader with a quorum could be reached")]
    NotLeader,
    #[error("another membership change is in progress")]
    Busy,
    #[error("node {node} is not a member")]
    UnknownNode { node: NodeId },
    #[error("node {node} is already a voter")]
    IsVoter { node: NodeId },
    /// Only a voter can be demoted or become leader.
    #[error("node {node} is not a voter")]
    NoVoter { node: NodeId },
    /// A witness cannot inherit slots.
    #[error("node {node} is a witness and cannot own calls")]
    Witness { node: NodeId },
    #[error("node {node} is not alive")]
    NotAlive { node: NodeId },
    /// The node lags too far behind the leader.
    #[error("node {node} is still {entries} log entries behind")]
    CatchingUp { node: NodeId, entries: u64 },
    /// There would be no quorum during or after the change.
    #[error(
        "the change would lose the quorum: it leaves {}, {} alive and {} needed \
         (currently {} of {} are alive, and the failure tolerance is {})",
        holdline_model::counted(after.voters, "voter"), after.alive, after.needed, before.alive, before.voters,
        before.failure_tolerance().unwrap_or(0)
    )]
    LosesQuorum { before: Tolerance, after: Tolerance },
    #[error("the cluster already has the maximum of {limit} members")]
    TooMany { limit: u32 },
    /// The node's slots were not moved in time.
    #[error(
        "node {node} still owns {} that no other node has taken over",
        holdline_model::counted(slots, "slot")
    )]
    SlotsStay { node: NodeId, slots: u32 },
    /// Apply rejected the command.
    #[error("{0}")]
    Rejected(Rejection),
    #[error("the outcome is unknown: the change was proposed but not confirmed in time")]
    Undecided,
    /// The leadership transfer timed out.
    #[error("node {node} did not become leader in time")]
    NotTakenOver { node: NodeId },
    /// The node to be removed has CDRs that no other live member has.
    #[error("node {node} has the only copy of CDRs {records}")]
    HasOnlyCopy { node: NodeId, records: CdrRange },
    /// The node to be removed has not reported its CDRs, and no other live member has these.
    #[error("node {node} may have the only copy of CDRs {records}: no reachable member has them")]
    MayHaveOnlyCopy { node: NodeId, records: CdrRange },
}
