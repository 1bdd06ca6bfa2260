//! Explains why this node and the other members are not one cluster, for the log, the readiness
//! probe and the health verdict.

use std::collections::BTreeMap;

use holdline_model::{ClusterId, NodeId};

use crate::wire::Holding;

/// A condition that keeps a node out of its cluster.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum FoundingProblem {
    #[error("node {node} is not initialized: it has no data, and no reachable member has any")]
    NotInitialized { node: NodeId },
    #[error("the store of node {node} was quarantined, and no reachable member has data")]
    Quarantined { node: NodeId },
    #[error("node {node} holds a restored backup, and the cluster is not initialized")]
    Restored { node: NodeId },
    #[error("node {node} has no data, but node {holder} holds an existing cluster (ID {cluster})")]
    NotAdmitted { node: NodeId, holder: NodeId, cluster: ClusterId },
    #[error(
        "node {node} has no data, but node {holder} knows it as a member of an existing cluster"
    )]
    Unlisted { node: NodeId, holder: NodeId },
    #[error(
        "there is no quorum, and these members have no data: {}",
        nodes.iter().map(|node| format!("node {node}")).collect::<Vec<_>>().join(", ")
    )]
    MembersEmpty { nodes: Vec<NodeId> },
    /// Both nodes report this, and neither can know whose data the operator wants to keep.
    #[error(
        "two nodes hold the data of different clusters: node {node} has cluster ID {theirs}, and \
         node {seen_by} has {ours}"
    )]
    OtherCluster { node: NodeId, theirs: ClusterId, seen_by: NodeId, ours: ClusterId },
}

impl FoundingProblem {
    /// Returns a stable, machine-readable code.
    #[must_use]
    pub const fn code(&self) -> &'static str {
        match self {
            Self::NotInitialized { .. } | Self::Restored { .. } => "not_initialized",
            Self::Quarantined { .. } | Self::NotAdmitted { .. } | Self::Unlisted { .. } => {
                "not_admitted"
            }
            Self::MembersEmpty { .. } => "members_empty",
            Self::OtherCluster { .. } => "cluster_mismatch",
        }
    }

    /// Returns the node that needs attention, if it is a single one.
    #[must_use]
    pub const fn node(&self) -> Option<NodeId> {
        match self {
            Self::NotInitialized { node }
            | Self::Quarantined { node }
            | Self::Restored { node }
            | Self::NotAdmitted { node, .. }
            | Self::Unlisted { node, .. }
            | Self::OtherCluster { node, .. } => Some(*node),
            Self::MembersEmpty { .. } => None,
        }
    }

    /// Returns what the operator should do.
    #[must_use]
    pub const fn next_step(&self) -> &'static str {
        match self {
            Self::NotInitialized { .. } => {
                "if this node had data, check that its volume is mounted and start the other \
                 members (docs/how-to/recover-from-data-loss.md); only for a new cluster, run \
                 holdline cluster init"
            }
            Self::Quarantined { .. } => {
                "start the other members; if none has data, restore a backup \
                 (docs/how-to/backup-and-restore.md)"
            }
            Self::Restored { .. } => {
                "start the other members with empty data directories, and run holdline cluster \
                 init on the restored node"
            }
            Self::NotAdmitted { .. } => {
                "it joins as soon as that cluster has a quorum; if it had data, check that its \
                 volume is mounted (docs/how-to/recover-from-data-loss.md)"
            }
            Self::Unlisted { .. } => {
                "check that its volume is mounted; if the data is lost, rebuild it with holdline \
                 init --join once the others have a quorum (docs/how-to/recover-from-data-loss.md)"
            }
            Self::MembersEmpty { .. } => {
                "mount their data volumes and restart them, and start any member that is down; \
                 if the data of a majority is lost, see docs/how-to/recover-from-data-loss.md"
            }
            Self::OtherCluster { .. } => {
                "run holdline cdr list --stale on both hosts to see which has your records, even if \
                 it has no quorum; stop the other node, and mount its own volume or move its data \
                 directory away (docs/how-to/recover-from-data-loss.md)"
            }
        }
    }
}

/// Returns the problems of node `me`, given what it and the `peers` that responded hold.
pub(super) fn problems(
    me: NodeId,
    holding: Holding,
    peers: &BTreeMap<NodeId, Holding>,
    has_quorum: bool,
) -> Vec<FoundingProblem> {
    let Some(ours) = holding.cluster() else {
        let holder = peers
            .iter()
            .find_map(|(holder, holding)| Some((*holder, *holding, holding.cluster()?)));
        return vec![match holder {
            Some((node, Holding::Restored(_), _)) => FoundingProblem::Restored { node },
            Some((holder, _, cluster)) => {
                FoundingProblem::NotAdmitted { node: me, holder, cluster }
            }
            None if holding == Holding::Quarantined => FoundingProblem::Quarantined { node: me },
            None => FoundingProblem::NotInitialized { node: me },
        }];
    };
    let mut problems = Vec::new();
    let mut empty = Vec::new();
    for (node, held) in peers {
        match held.cluster() {
            None => empty.push(*node),
            Some(theirs) if theirs != ours => {
                problems.push(FoundingProblem::OtherCluster {
                    node: *node,
                    theirs,
                    seen_by: me,
                    ours,
                });
            }
            Some(_) => {}
        }
    }
    if holding == Holding::Restored(ours) {
        problems.push(FoundingProblem::Restored { node: me });
    } else if !has_quorum && !empty.is_empty() {
        problems.push(FoundingProblem::MembersEmpty { nodes: empty });
    }
    problems
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_combination_of_data_has_its_own_explanation() {
        use Holding::{Cluster, Nothing, Quarantined, Restored};
        let ours = ClusterId(7);
        let theirs = ClusterId(8);
        let codes = |holding, peers: &[Holding], has_quorum| {
            let peers = (2..).map(NodeId).zip(peers.iter().copied()).collect();
            let found = problems(NodeId(1), holding, &peers, has_quorum);
            found.iter().map(FoundingProblem::code).collect::<Vec<_>>().join(" ")
        };
        assert_eq!(codes(Nothing, &[Nothing], false), "not_initialized");
        assert_eq!(codes(Nothing, &[Nothing, Restored(ours)], false), "not_initialized");
        assert_eq!(codes(Nothing, &[Nothing, Cluster(ours)], false), "not_admitted");
        assert_eq!(codes(Quarantined, &[Nothing], false), "not_admitted");
        assert_eq!(codes(Cluster(ours), &[Nothing, Quarantined], false), "members_empty");
        assert_eq!(codes(Cluster(ours), &[Nothing, Cluster(ours)], true), "");
        assert_eq!(codes(Cluster(ours), &[Cluster(theirs)], true), "cluster_mismatch");
        let twice = codes(Restored(ours), &[Restored(theirs), Nothing], false);
        assert_eq!(twice, "cluster_mismatch not_initialized");
    }
}
