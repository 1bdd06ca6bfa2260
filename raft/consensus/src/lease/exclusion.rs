//! Chooses the nodes that give up their leases because of black holes between members. Pure.
//!
//! A black hole has two ends, and one of them must go, so that the remaining nodes can all commit
//! and forward SIP messages to each other.
//!
//! Invariant: the choice is enforced only if a quorum of voters remains.

use std::collections::{BTreeMap, BTreeSet};

use holdline_model::NodeId;

/// The leader's view of the network between the members.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Topology {
    /// The members that are in contact with the leader, including itself.
    pub(super) present: BTreeSet<NodeId>,
    /// The black holes between those members, as sender and receiver.
    pub(super) black_holes: BTreeSet<(NodeId, NodeId)>,
}

/// The roles of the members.
#[derive(Clone, Debug)]
pub(super) struct Roles {
    pub(super) leader: NodeId,
    pub(super) voters: BTreeSet<NodeId>,
    pub(super) witnesses: BTreeSet<NodeId>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Exclusion {
    /// The excluded nodes, each with a remaining node at the other end of a black hole.
    pub(super) nodes: BTreeMap<NodeId, NodeId>,
    /// Whether the nodes lose their leases. Otherwise no other node could take over their slots,
    /// and they are only reported.
    pub(super) is_enforced: bool,
}

impl Exclusion {
    pub(super) fn denies(&self, node: NodeId) -> bool {
        self.is_enforced && self.nodes.contains_key(&node)
    }

    /// Returns the exclusion that follows this one.
    pub(super) fn next(&self, topology: &Topology, roles: &Roles) -> Self {
        let holes = &topology.black_holes;
        let is_broken = |a, b| holes.contains(&(a, b)) || holes.contains(&(b, a));
        let mut candidates: Vec<_> = topology.present.iter().copied().collect();
        // A node that is already excluded loses a tie, because its paths recover one by one.
        candidates.sort_by_key(|node| {
            (
                !roles.voters.contains(node),
                roles.voters.iter().filter(|voter| is_broken(*node, **voter)).count(),
                self.nodes.contains_key(node),
                *node != roles.leader,
                roles.witnesses.contains(node),
            )
        });
        let mut kept = BTreeSet::new();
        let mut nodes = BTreeMap::new();
        for node in candidates {
            if let Some(peer) = kept.iter().copied().find(|peer| is_broken(node, *peer)) {
                nodes.insert(node, peer);
            } else {
                kept.insert(node);
            }
        }
        let is_enforced = kept.intersection(&roles.voters).count() * 2 > roles.voters.len();
        Self { nodes, is_enforced }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Nodes 1 to 3 vote, and node 1 leads.
    fn next(before: &Exclusion, present: &[u64], holes: &[(u64, u64)]) -> Exclusion {
        let topology = Topology {
            present: present.iter().copied().map(NodeId).collect(),
            black_holes: holes.iter().map(|(from, to)| (NodeId(*from), NodeId(*to))).collect(),
        };
        let voters = [1, 2, 3].map(NodeId).into();
        before.next(&topology, &Roles { leader: NodeId(1), voters, witnesses: BTreeSet::new() })
    }

    fn denied(exclusion: &Exclusion) -> Vec<u64> {
        (1..=4).filter(|node| exclusion.denies(NodeId(*node))).collect()
    }

    #[test]
    fn the_node_with_the_most_black_holes_is_excluded() {
        let denied = |holes| denied(&next(&Exclusion::default(), &[1, 2, 3, 4], holes));
        assert_eq!(denied(&[(2, 1), (2, 3)]), [2], "outbound");
        assert_eq!(denied(&[(1, 2), (3, 2)]), [2], "inbound");
        assert_eq!(denied(&[(1, 2), (1, 3)]), [1], "the leader");
        assert_eq!(denied(&[(1, 2)]), [2], "the leader wins a tie");
        assert_eq!(denied(&[(2, 3)]), [3], "between followers");
        assert_eq!(denied(&[(2, 4)]), [4], "a learner never displaces a voter");
    }

    #[test]
    fn a_recovering_node_does_not_displace_a_healthy_one() {
        let first = next(&Exclusion::default(), &[1, 2, 3], &[(2, 1), (2, 3)]);
        assert_eq!(denied(&next(&first, &[1, 2, 3], &[(2, 3)])), [2]);
    }

    #[test]
    fn without_a_remaining_quorum_black_holes_are_only_reported() {
        let everywhere = next(&Exclusion::default(), &[1, 2, 3], &[(1, 2), (1, 3), (2, 3)]);
        assert_eq!((denied(&everywhere), everywhere.nodes.len()), (vec![], 2));
        let one_is_down = next(&Exclusion::default(), &[1, 2], &[(1, 2)]);
        assert_eq!((denied(&one_is_down), one_is_down.nodes.len()), (vec![], 1));
    }
}
