//! The commands that form the cluster, change its members and its format, and move its slots.

use crate::{
    AddressScope, ClusterId, Epoch, Format, IdentifierKey, Incarnation, Listener, Millis, Name,
    NodeAddress, NodeId, NodeRole, SlotId, TransferReason,
};
use serde::{Deserialize, Serialize};
use std::net::SocketAddr;

/// Forms the cluster and assigns the slots to the members round-robin. A second such command has no
/// effect.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct FormCluster {
    /// The ID that distinguishes this cluster from others.
    pub cluster: ClusterId,
    /// The number of slots, from 1 to [`crate::limits::MAX_SLOTS`].
    pub slots: u16,
    /// The initial slot owners, ordered by ID.
    pub members: Vec<NodeId>,
    /// The key that signs call identifiers, generated at random by the proposer.
    pub identifier_key: IdentifierKey,
    /// The proposer's time.
    pub at: Millis,
}

/// Announces that a node has started, and ends any drain of it.
///
/// The slots that the node still owns move to a new epoch, which fences proposals from its previous
/// run.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct NodeUp {
    /// The node that has started.
    pub node: NodeId,
    /// The ID of this run. A second announcement by the same run has no effect.
    pub incarnation: Incarnation,
    /// The node's PoP.
    pub pop: Name,
    /// The node's IP addresses for SIP.
    pub sip: Vec<SocketAddr>,
    /// How far the addresses in `sip` can move.
    pub address_scope: AddressScope,
    /// The address for RPCs from other nodes.
    pub rpc: NodeAddress,
    /// The address of the admin API.
    pub admin: SocketAddr,
    /// The software version.
    pub version: String,
    /// The proposer's time.
    pub at: Millis,
    /// The listeners at the addresses in `sip`.
    pub listeners: Vec<Listener>,
    /// The gossip address.
    pub gossip: SocketAddr,
    pub role: NodeRole,
}

/// Starts or ends the drain of a node. The leader moves its slots afterwards.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SetDraining {
    /// The node to drain or undrain.
    pub node: NodeId,
    /// Whether the node should own no slots.
    pub draining: bool,
    /// The proposer's time.
    pub at: Millis,
}

/// Sets or clears [`crate::NodeRecord::failed`]. Moving a node's slots does not set it, because
/// moving its calls to another address needs more evidence.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SetFailed {
    /// The time of the proposal, on the cluster clock.
    pub at: Millis,
    /// The node that has failed or is back.
    pub node: NodeId,
    /// The run that the leader observed. The command has no effect on a later one.
    pub incarnation: Incarnation,
    /// Whether the node is dead.
    pub failed: bool,
    /// When the node fell silent, on the cluster clock.
    pub since: Millis,
}

/// Upgrades the cluster's format, once every member supports the new one. A format that is not
/// newer than the current one is ignored.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SetFormat {
    pub format: Format,
    /// The proposer's time.
    pub at: Millis,
}

/// Moves slots to new owners. A move takes effect only if the slot is still in the epoch that the
/// leader saw, so a duplicate or late command has no effect.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct TransferSlots {
    /// The slots and their new owners.
    pub moves: Vec<SlotMove>,
    /// The reason for the moves.
    pub reason: TransferReason,
    /// The proposer's time.
    pub at: Millis,
}

/// The move of one slot.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SlotMove {
    pub slot: SlotId,
    /// The epoch that the leader saw.
    pub expected: Epoch,
    /// The new owner.
    pub to: NodeId,
}

/// Assigns an ID to a node that joins or is expected to join. If the address already has an ID that
/// has not been used yet, that ID is returned again. The set of voters is changed separately, by
/// Raft's membership entries.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct AdmitNode {
    /// The requested ID, which must be above every ID ever used. `None` takes the next ID.
    pub node: Option<NodeId>,
    /// Whether an administrator announces the node in advance. Otherwise the node itself is joining.
    pub expected: bool,
    /// The address for RPCs from other nodes.
    pub rpc: NodeAddress,
    /// The node's PoP.
    pub pop: Name,
    pub role: NodeRole,
    /// Whether the node stays a learner until an administrator promotes it.
    pub manual_promotion: bool,
    /// The proposer's time.
    pub at: Millis,
}

/// Removes a node permanently. The node must not own any slots.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RemoveNode {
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
    pub slot: SlotId,
    /// The preferred owner that the proposer saw.
    pub expected: NodeId,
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
