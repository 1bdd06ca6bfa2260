//! Commands that assign node IDs and record administrators' membership decisions. The set of voters
//! is changed separately, by Raft's membership entries.

use std::net::SocketAddr;

use serde::{Deserialize, Serialize};

use crate::{Millis, Name, NodeId, NodeRole, SlotId};

/// Assigns an ID to a node that joins or is expected to join. If the address already has an ID that
/// has not been used yet, that ID is returned again.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct AdmitNode {
    /// The requested ID, which must be above every ID ever used. `None` takes the next ID.
    pub node: Option<NodeId>,
    /// Whether an administrator announces the node in advance. Otherwise the node itself is joining.
    pub expected: bool,
    /// The address for RPCs from other nodes.
    pub rpc: SocketAddr,
    /// The node's PoP.
    pub pop: Name,
    /// The node's role.
    pub role: NodeRole,
    /// Whether the node stays a learner until an administrator promotes it.
    pub manual_promotion: bool,
    /// The proposer's time.
    pub at: Millis,
}

/// Removes a node permanently. The node must not own any slots.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RemoveNode {
    /// The node to remove.
    pub node: NodeId,
    /// The node that becomes the preferred owner of its slots, and so inherits its virtual IPs.
    pub successor: Option<NodeId>,
    /// The proposer's time.
    pub at: Millis,
}

/// Changes the preferred owners of slots. A change is skipped if the slot's preferred owner is not
/// the expected one.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SetPreferredOwners {
    /// The changes, at most [`crate::limits::MAX_SLOTS`].
    pub preferred_owners: Vec<PreferredOwnerChange>,
    /// The proposer's time.
    pub at: Millis,
}

/// The new preferred owner of one slot.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PreferredOwnerChange {
    /// The slot to change.
    pub slot: SlotId,
    /// The preferred owner that the proposer saw.
    pub expected: NodeId,
    /// The new preferred owner.
    pub preferred_owner: NodeId,
}

/// Sets whether a node stays a learner until an administrator promotes it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SetManualPromotion {
    /// The node to change.
    pub node: NodeId,
    /// Whether automatic promotion is disabled.
    pub manual_promotion: bool,
    /// The proposer's time.
    pub at: Millis,
}
