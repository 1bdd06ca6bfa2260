//! The record of a node, as of its last announcement.

use std::net::{IpAddr, SocketAddr};

use serde::{Deserialize, Serialize};

use crate::{Cidr, Incarnation, Millis, Name, NodeAddress, NodeId, Transport, is_private};

/// The replicated information about a node. Gossip carries the rest.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct NodeRecord {
    /// The ID of the node.
    pub node: NodeId,
    /// The ID of the node's latest run.
    pub incarnation: Incarnation,
    /// The node's PoP.
    pub pop: Name,
    /// The node's IP addresses for SIP. Within `address_scope`, they move with the slots of which
    /// it is the preferred owner.
    pub sip: Vec<SocketAddr>,
    /// The SIP addresses of earlier runs that the node no longer has, newest first. Calls that still
    /// use one must move. At most [`crate::limits::MAX_FORMER_ADDRESSES`] are kept.
    pub former_sip: Vec<SocketAddr>,
    /// How far the addresses in `sip` can move.
    pub address_scope: AddressScope,
    /// The address for RPCs from other nodes.
    pub rpc: NodeAddress,
    /// The address of the admin API.
    pub admin: SocketAddr,
    /// The software version.
    pub version: String,
    /// The time at which the node announced itself.
    pub up_at: Millis,
    /// Whether the node should own no slots. A restart or an undrain clears this.
    pub draining: bool,
    /// Whether the node has exited or has been out of service for seconds, so that calls must leave
    /// the addresses that stayed with it. Cleared when it restarts or regains its lease.
    pub failed: bool,
    /// The listeners at the addresses in `sip`. An address without an entry has only UDP.
    pub listeners: Vec<Listener>,
    /// The gossip address, which other nodes use as a seed. A wildcard stands for the host of `rpc`.
    pub gossip: SocketAddr,
    pub role: NodeRole,
    /// Set once the node is removed. It then neither votes nor owns slots, and its ID is never
    /// reused.
    pub removed: Option<Removal>,
}

impl NodeRecord {
    /// Returns whether `other` is within the scope of this node's addresses, and so may hold them.
    /// A witness holds no address of another node.
    #[must_use]
    pub fn shares_addresses_with(&self, other: &Self) -> bool {
        (other.role == NodeRole::Full || other.node == self.node)
            && self.address_scope.includes(self.node, &self.pop, other.node, &other.pop)
    }
}

/// How far a node's SIP addresses can move.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum AddressScope {
    /// Only the node itself can use them, as on a plain VM or in a pod.
    Node,
    /// Any node in the same PoP can take them over.
    #[default]
    Pop,
    /// Any node can take them over, for example through BGP.
    Cluster,
}

impl AddressScope {
    /// All scopes, from the narrowest to the widest.
    pub const ALL: [Self; 3] = [Self::Node, Self::Pop, Self::Cluster];

    /// Returns whether addresses of the node `home` can be held by `other`. Each node is given with
    /// its PoP.
    #[must_use]
    pub fn includes(self, home: NodeId, home_pop: &Name, other: NodeId, other_pop: &Name) -> bool {
        match self {
            Self::Node => home == other,
            Self::Pop => home_pop == other_pop,
            Self::Cluster => true,
        }
    }

    /// Returns the name used in the configuration and the API.
    #[must_use]
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Node => "node",
            Self::Pop => "pop",
            Self::Cluster => "cluster",
        }
    }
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
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Listener {
    /// The transport protocol.
    pub transport: Transport,
    /// The address that the listener binds to.
    pub addr: SocketAddr,
    /// The public address, if the listener is behind a NAT. It is used in Via and Contact.
    pub advertised: Option<SocketAddr>,
    /// A host name, with an optional port, that replaces the address in Contact.
    pub contact_host: Option<Name>,
    /// A host name and port that replace the address in Via.
    pub via_host: Option<Name>,
    /// The peers that are on our side of the NAT. See [`Listener::is_inside`] for the default.
    pub local_networks: Option<Vec<Cidr>>,
}

impl Listener {
    /// Returns a listener that peers know by its own address.
    #[must_use]
    pub const fn new(transport: Transport, addr: SocketAddr) -> Self {
        Self {
            transport,
            addr,
            advertised: None,
            contact_host: None,
            via_host: None,
            local_networks: None,
        }
    }

    /// Returns whether a peer reaches the listener at its own address and not at the advertised one.
    /// By default that holds for private peers of a private listener with a public advertised address.
    #[must_use]
    pub fn is_inside(&self, peer: IpAddr) -> bool {
        match &self.local_networks {
            Some(networks) => networks.iter().any(|network| network.contains(peer)),
            None => {
                self.advertised.is_some_and(|public| !is_private(public.ip()))
                    && is_private(self.addr.ip())
                    && is_private(peer)
            }
        }
    }

    /// Returns whether peers know the listener by another address or by a name.
    #[must_use]
    pub const fn has_alias(&self) -> bool {
        self.advertised.is_some() || self.contact_host.is_some() || self.via_host.is_some()
    }
}
