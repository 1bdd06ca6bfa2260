//! Determines which nodes are alive and which kinds of their traffic are lost. The result is only
//! displayed to operators; no decision depends on it.
//!
//! The leader derives liveness from leases. Other nodes use RPC responses (TCP) and gossip (UDP),
//! because a firewall may block just one of the two.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use holdline_cluster::gossip::ClusterView;
use holdline_model::{Millis, NodeId, NodeRecord};
use holdline_raft::{Contacts, Impairment, Liveness};
use holdline_runtime::Replica;
use tokio::sync::watch;

use crate::health::status::LostMessages;

/// This node's evidence that the other nodes are alive.
#[derive(Clone, Debug)]
pub(super) struct Presence {
    pub(super) me: NodeId,
    /// Lease contacts, which only the leader has.
    pub(super) contacts: Contacts,
    /// The nodes that are running but cannot serve calls.
    pub(super) impairments: BTreeMap<NodeId, Impairment>,
    /// When each node last responded to an RPC.
    pub(super) last_response: BTreeMap<NodeId, Instant>,
    pub(super) view: ClusterView,
    pub(super) now: Instant,
}

impl Presence {
    pub(super) fn read(replica: &Replica, view: &watch::Receiver<ClusterView>) -> Self {
        Self {
            me: replica.node,
            contacts: replica.raft.contacts(),
            impairments: replica.raft.impairments(),
            last_response: replica.raft.last_response(),
            view: view.borrow().clone(),
            now: replica.clock.monotonic(),
        }
    }

    pub(super) fn is_alive(&self, node: NodeId) -> bool {
        if self.impairments.contains_key(&node) {
            return false;
        }
        if node == self.me {
            return true;
        }
        if self.contacts.leader_since.is_none() {
            return self.responded_within(node, RESPONSE_WINDOW)
                || self.view.live.contains_key(&node);
        }
        let contact = self.contacts.nodes.get(&node);
        contact.is_some_and(|contact| contact.verdict == Liveness::Alive)
    }

    /// Returns the kind of traffic that is lost from a node that is otherwise alive. `ours` and
    /// `record` are the startup announcements of the two nodes. Returns `None` shortly after either
    /// has started, or after the node has died, because the evidence is then inconclusive.
    pub(super) fn lost(
        &self,
        ours: Option<&NodeRecord>,
        record: Option<&NodeRecord>,
        now: Millis,
    ) -> Option<LostMessages> {
        let ours = ours?;
        let record = record?;
        let is_settled = |record: &NodeRecord| now.since(record.up_at) > SETTLED_MS;
        if record.node == self.me || !is_settled(ours) || !is_settled(record) {
            return None;
        }
        let node = record.node;
        match (self.view.live.contains_key(&node), self.responded_within(node, SETTLED)) {
            (false, true) if self.responded_within(node, RESPONSE_WINDOW) => {
                Some(LostMessages::Gossip)
            }
            (true, false) => Some(LostMessages::Rpc),
            (_, _) => None,
        }
    }

    fn responded_within(&self, node: NodeId, within: Duration) -> bool {
        let last_response = self.last_response.get(&node);
        last_response.is_some_and(|at| self.now.saturating_duration_since(*at) < within)
    }
}

/// Each node is probed every two seconds, with a timeout of one second.
const RESPONSE_WINDOW: Duration = Duration::from_secs(4);

/// Gossip takes several seconds to detect that a node has joined or left.
const SETTLED: Duration = Duration::from_millis(SETTLED_MS);
const SETTLED_MS: u64 = 15_000;

#[cfg(test)]
mod tests {
    use holdline_cluster::gossip::{GossipMember, GossipStatus, NodeLoad};
    use holdline_model::{Format, Incarnation, Name, NodeRole};

    use super::*;

    const ME: NodeId = NodeId(1);
    const OTHER: NodeId = NodeId(2);

    fn record(node: NodeId) -> NodeRecord {
        let at: std::net::SocketAddr = ([127, 0, 0, 1], 7060).into();
        NodeRecord {
            node,
            incarnation: Incarnation(1),
            pop: Name::default(),
            sip: Vec::new(),
            former_sip: Vec::new(),
            rpc: at.into(),
            admin: at,
            version: String::new(),
            up_at: Millis(0),
            draining: false,
            listeners: Vec::new(),
            address_scope: holdline_model::AddressScope::Pop,
            failed: false,
            gossip: at,
            role: NodeRole::Full,
            removed: None,
        }
    }

    fn member() -> GossipMember {
        let record = record(OTHER);
        let status = GossipStatus {
            incarnation: record.incarnation,
            pop: record.pop,
            sip: record.sip,
            rpc: record.rpc,
            admin: record.admin,
            version: record.version,
            reads: Format::newest(),
            load: NodeLoad::default(),
            trunks: BTreeMap::new(),
        };
        GossipMember { gossip: record.gossip, status }
    }

    #[test]
    fn distinguishes_blocked_traffic_from_a_node_that_is_down() {
        let begin = holdline_runtime::clock::Clock::start().monotonic();
        let now = begin + Duration::from_secs(100);
        let found = |responded_ago: u64, gossips: bool, up_for_ms: u64| {
            let live = gossips.then(|| (OTHER, member())).into_iter().collect();
            let last_response = BTreeMap::from([(OTHER, now - Duration::from_secs(responded_ago))]);
            let view = ClusterView { live, ..ClusterView::default() };
            let presence = Presence {
                me: ME,
                contacts: Contacts::default(),
                impairments: BTreeMap::new(),
                last_response,
                view,
                now,
            };
            let ours = record(ME);
            let theirs = record(OTHER);
            let lost = presence.lost(Some(&ours), Some(&theirs), Millis(up_for_ms));
            (presence.is_alive(OTHER), lost)
        };
        assert_eq!(found(1, true, 60_000), (true, None));
        assert_eq!(found(1, false, 60_000), (true, Some(LostMessages::Gossip)), "UDP is filtered");
        assert_eq!(found(1, false, 9_000), (true, None), "the node has just started");
        assert_eq!(found(60, true, 60_000), (true, Some(LostMessages::Rpc)), "TCP is filtered");
        assert_eq!(found(5, true, 60_000), (true, None), "the node may have just died");
        assert_eq!(found(5, false, 60_000), (false, None));
        assert_eq!(found(60, false, 60_000), (false, None));
    }
}
