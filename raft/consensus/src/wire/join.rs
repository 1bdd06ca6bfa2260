//! The messages of the join service.
//!
//! Invariant: the order of fields and variants defines the wire format.

use std::collections::BTreeSet;
use std::net::SocketAddr;

use holdline_model::{ClusterId, Millis, Name, NodeAddress, NodeId, NodeRole};
use holdline_storage::SyncedWrites;
use serde::{Deserialize, Serialize};

use crate::wire::JoinRejection;

/// A request for a node's view of the cluster.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct JoinGreeting {
    pub(crate) from: NodeId,
    /// What the sender holds.
    pub(crate) holding: Holding,
}

/// A node's view of the cluster.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct GreetingResponse {
    pub(crate) node: NodeId,
    /// The cluster name in the node's configuration.
    pub(crate) name: String,
    pub(crate) holding: Holding,
    /// When the requesting node was removed, if it was.
    pub(crate) removed_at: Option<Millis>,
}

/// The data that a node holds.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Holding {
    Nothing,
    /// No data, but the node once had a store, so a cluster has existed.
    Quarantined,
    /// The state for a cluster with this ID, which has not been founded yet.
    Restored(ClusterId),
    /// The node belongs to this cluster.
    Cluster(ClusterId),
}

impl Holding {
    pub(crate) const fn cluster(self) -> Option<ClusterId> {
        match self {
            Self::Nothing | Self::Quarantined => None,
            Self::Restored(cluster) | Self::Cluster(cluster) => Some(cluster),
        }
    }
}

/// A founder's request that an empty node become a voter of the cluster that it is about to found.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Invitation {
    pub(crate) cluster: ClusterId,
    pub(crate) founder: NodeId,
    pub(crate) members: BTreeSet<NodeId>,
}

pub(crate) type InvitationResponse = Result<(), InitError>;

/// A request for admission to the cluster.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct JoinRequest {
    /// The name of the cluster that the sender expects, if it knows one.
    pub(crate) cluster: Option<String>,
    /// The node ID that the sender has or wants, or `None` to have one assigned.
    pub(crate) node: Option<NodeId>,
    /// The sender is a member that lost its data.
    pub(crate) is_rejoin: bool,
    /// The node knows that it once had a store. A newly started leader may have no record of that.
    pub(crate) had_store: bool,
    /// The sender's RPC address.
    pub(crate) rpc: NodeAddress,
    pub(crate) pop: Name,
    pub(crate) role: NodeRole,
    /// The sender's wall clock.
    pub(crate) at: Millis,
}

/// The response to a join request.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum JoinResponse {
    /// The node was admitted.
    Admitted {
        /// The cluster's name.
        cluster: String,
        /// The cluster's ID.
        id: ClusterId,
        /// The admitted node's ID.
        node: NodeId,
        /// The gossip addresses of the other members.
        gossip: Vec<SocketAddr>,
    },
    /// This node is not the leader. Retry at the given address.
    Redirect(Option<NodeAddress>),
    /// A temporary failure. Retry later.
    Retry(String),
    /// A permanent failure.
    Rejected(JoinRejection),
}

/// A node's report of how many log writes its store has synced.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct RollbackCheck {
    pub(crate) from: NodeId,
    pub(crate) synced: SyncedWrites,
}

/// The result of comparing that report with earlier ones.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct RollbackCheckResponse {
    /// The responding node.
    pub(crate) node: NodeId,
    /// The responding node is the leader.
    pub(crate) leads: bool,
    /// The sender once reported more, so its store was rolled back.
    pub(crate) is_rolled_back: bool,
}

/// The reason why no cluster was founded.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
pub enum InitError {
    #[error("node {node} already belongs to a cluster (ID {cluster})")]
    Exists { node: NodeId, cluster: ClusterId },
    #[error("node {node} holds a restored backup")]
    Restored { node: NodeId },
    #[error("node {node} has a quarantined store of an earlier cluster")]
    Quarantined { node: NodeId },
    #[error("node {node} has another cluster.name or cluster.members, or is at another address")]
    OtherMembers { node: NodeId },
    /// `members` describes each member that did not respond. `has_quorum` means that the others
    /// are a majority.
    #[error("not all members are reachable: {}", members.join("; "))]
    Unreachable { members: Vec<String>, has_quorum: bool },
    #[error("node {founder} is initializing the cluster")]
    InProgress { founder: NodeId },
    #[error("cannot store the new cluster: {0}")]
    Storage(String),
}
