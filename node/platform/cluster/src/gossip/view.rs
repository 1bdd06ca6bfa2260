//! This node's view of the cluster, according to gossip.

use std::collections::BTreeMap;
use std::net::SocketAddr;

use holdline_model::NodeId;

use super::GossipStatus;

/// All nodes known to gossip, including this one. A restarted node appears once, with its newest
/// run.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ClusterView {
    /// The nodes whose heartbeats arrived recently.
    pub live: BTreeMap<NodeId, GossipMember>,
    /// The nodes that have gone silent, with their last status. They are forgotten after
    /// [`super::GossipOptions::forget_after`].
    pub dead: BTreeMap<NodeId, GossipMember>,
}

/// One node in the view.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct GossipMember {
    /// The node's gossip address.
    pub gossip: SocketAddr,
    pub status: GossipStatus,
}
