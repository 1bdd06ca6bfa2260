//! Tells the store of recordings which nodes can take a copy.

use holdline_cluster::gossip::ClusterView;
use holdline_model::{Format, NodeRole};
use holdline_recording::LiveNode;
use holdline_storage::StateReader;

/// Returns the live nodes that may store recordings.
#[must_use]
pub fn live_nodes(state: &StateReader, view: &ClusterView) -> Vec<LiveNode> {
    if state.format() < Format::V2 {
        return Vec::new();
    }
    let may_store = |node| {
        state
            .node(node)
            .is_some_and(|record| record.removed.is_none() && record.role != NodeRole::Witness)
    };
    let members = view.live.iter().filter(|(node, _)| may_store(**node));
    let live = members.map(|(node, member)| LiveNode {
        node: *node,
        has_space: !member.status.load.full && !member.status.load.store_failing,
        pop: member.status.pop.clone(),
    });
    live.collect()
}
