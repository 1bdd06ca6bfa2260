//! Tells the forwarder who the other nodes are: the members that Raft knows, and which of them gossip
//! hears (that only cuts pauses between attempts to connect short).
//!
//! Gossip says, too, which of them run a program of before connections were encrypted. It is sealed with the
//! cluster's key; what an earlier run of a node has said, and somebody has recorded, does not count.

use std::collections::BTreeMap;

use holdline_cluster::forward::{ForwardPeer, Forwarder};
use holdline_cluster::gossip::{ClusterView, GossipMember};
use holdline_model::{NodeId, NodeRecord};
use holdline_raft::{Leadership, RaftHandle};
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

use crate::trust::Revocations;

/// Follows the membership and the view until `stop` is cancelled. `upgrades`: where to note which members do
/// not encrypt, and the node by whose state that is judged.
pub(super) async fn follow(
    forwarder: Forwarder,
    mut leadership: watch::Receiver<Leadership>,
    mut view: watch::Receiver<ClusterView>,
    upgrades: Option<(Revocations, RaftHandle)>,
    stop: CancellationToken,
) {
    loop {
        let members = leadership.borrow_and_update().members.clone();
        let live = view.borrow_and_update().live.clone();
        if let Some((book, raft)) = &upgrades {
            // Those of its log: `leadership` names none before this node takes part, for which it has to ask them.
            let (members, state) = (raft.status().members, raft.state());
            let clear = members.iter().filter(|(node, _)| {
                live.get(node).is_some_and(|said| is_clear(said, state.node(**node).as_ref()))
            });
            book.set_clear(clear.map(|(_, member)| member.rpc).collect());
        }
        let peer = |(node, rpc)| (node, ForwardPeer { rpc, alive: live.contains_key(&node) });
        let peers: BTreeMap<NodeId, ForwardPeer> = members.into_iter().map(peer).collect();
        forwarder.set_peers(&peers);
        let changed = tokio::select! {
            () = stop.cancelled() => return,
            changed = leadership.changed() => changed,
            changed = view.changed() => changed,
        };
        if changed.is_err() {
            return;
        }
    }
}

/// Whether the present run of a node is of a program that does not encrypt.
fn is_clear(said: &GossipMember, known: Option<&NodeRecord>) -> bool {
    let is_present = known.is_none_or(|known| {
        known.incarnation == said.facts.incarnation || known.up_at.0 < said.generation
    });
    !said.facts.encrypts && is_present
}
