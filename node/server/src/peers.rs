//! Keeps the forwarder's peer list in sync with the Raft membership. Liveness from gossip only
//! shortens the delay before reconnecting.

use std::collections::BTreeMap;

use holdline_cluster::forward::{ForwardPeer, Forwarder};
use holdline_cluster::gossip::ClusterView;
use holdline_model::NodeId;
use holdline_raft::Leadership;
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

/// Follows the membership and the gossip view until `stop` is cancelled.
pub(crate) async fn follow(
    forwarder: Forwarder,
    mut leadership: watch::Receiver<Leadership>,
    mut view: watch::Receiver<ClusterView>,
    stop: CancellationToken,
) {
    loop {
        let members = leadership.borrow_and_update().members.clone();
        let live = view.borrow_and_update().live.clone();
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
