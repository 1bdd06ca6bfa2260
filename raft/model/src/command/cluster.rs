//! Commands that concern the cluster as a whole.

use std::net::SocketAddr;

use serde::{Deserialize, Serialize};

use crate::{
    ClusterId, Format, IdentifierKey, Incarnation, Listener, Millis, Name, NodeId, NodeRole,
};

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
    /// The node's virtual IP addresses for SIP.
    pub sip: Vec<SocketAddr>,
    /// The address for RPCs from other nodes.
    pub rpc: SocketAddr,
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
    /// The node's role.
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

/// Removes expired tombstones, at most [`crate::limits::SWEEP_LIMIT`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Sweep {
    /// Tombstones that expire at or before this time are removed.
    pub up_to: Millis,
}

/// Upgrades the cluster's format, once every member supports the new one. A format that is not
/// newer than the current one is ignored.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SetFormat {
    /// The new format.
    pub format: Format,
    /// The proposer's time.
    pub at: Millis,
}
