//! The record of a node, as of its last announcement.

use std::net::SocketAddr;

use serde::{Deserialize, Serialize};

use crate::{Incarnation, Millis, Name, NodeId, Transport};

/// The replicated information about a node. Gossip carries the rest.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct NodeRecord {
    /// The ID of the node.
    pub node: NodeId,
    /// The ID of the node's latest run.
    pub incarnation: Incarnation,
    /// The node's PoP.
    pub pop: Name,
    /// The node's virtual IP addresses for SIP. They move with the slots of which it is the
    /// preferred owner.
    pub sip: Vec<SocketAddr>,
    /// The address for RPCs from other nodes.
    pub rpc: SocketAddr,
    /// The address of the admin API.
    pub admin: SocketAddr,
    /// The software version.
    pub version: String,
    /// The time at which the node announced itself.
    pub up_at: Millis,
    /// Whether the node should own no slots. A restart or an undrain clears this.
    pub draining: bool,
    /// The listeners at the addresses in `sip`. An address without an entry has only UDP.
    pub listeners: Vec<Listener>,
    /// The gossip address, which nodes that start later use as a seed.
    pub gossip: SocketAddr,
    /// The node's role.
    pub role: NodeRole,
    /// Set once the node is removed. It then neither votes nor owns slots, and its ID is never
    /// reused.
    pub removed: Option<Removal>,
}

/// The role of a node.
#[derive(
    Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize,
)]
pub enum NodeRole {
    /// The node votes, stores all data and owns calls.
    #[default]
    Full,
    /// The node votes and stores the log, but owns no calls. It preserves the quorum when a PoP is
    /// lost.
    Witness,
}

/// The removal of a node.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Removal {
    /// The time of the removal.
    pub at: Millis,
    /// The node that became the preferred owner of its slots, and so inherited its virtual IPs.
    pub successor: Option<NodeId>,
}

impl NodeRole {
    /// Returns the name used in the configuration and the API.
    #[must_use]
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Full => "full",
            Self::Witness => "witness",
        }
    }
}

/// A SIP listener at a virtual IP. The node that holds the address opens it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Listener {
    /// The transport protocol.
    pub transport: Transport,
    /// The address that the listener binds to.
    pub addr: SocketAddr,
    /// The public address, if the listener is behind a NAT. It is used in Via and Contact.
    pub advertised: Option<SocketAddr>,
}
