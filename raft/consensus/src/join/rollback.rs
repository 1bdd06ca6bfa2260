//! Rollback detection: finds out whether a node's disk was reverted to a machine snapshot or an
//! older copy.
//!
//! Such a node has lost entries that counted towards quorums, and could vote twice in a term. It
//! cannot detect this itself, but its peers can. Once a second, each node reports how many log
//! writes it has synced, and its peers keep that count in memory. A starting node checks with them
//! before it participates in Raft. If a peer has seen a higher count, the leader demotes the node,
//! and it rejoins as a node that lost its data.
//!
//! The check waits for responses from a majority, without which nothing could be committed anyway,
//! or from the leader. Nodes respond before they participate themselves, so nodes that start
//! together do not deadlock. If all nodes are rolled back and restarted together, no peer has a
//! count, and they continue with the data that they have.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use futures::future::join_all;
use holdline_model::{NodeAddress, NodeId};
use tokio::time::{sleep, timeout};

use crate::handle::Eviction;
use crate::join::Bootstrap;
use crate::wire::{RollbackCheck, RollbackCheckResponse};

/// Polls the other nodes until this node, which has a log, may participate in Raft or is found to
/// be rolled back.
pub(crate) async fn detect_rollback(bootstrap: &Bootstrap) {
    // Wait for openraft to start, so that the membership in the log is known.
    let _running = bootstrap.handle.shared.raft.with_raft_state(|_| ()).await;
    let mut rounds = 0_u32;
    loop {
        let voters = bootstrap.voters();
        if is_enough(bootstrap.me, &voters, &[]) {
            return bootstrap.handle.participate();
        }
        let responses = bootstrap.exchange_sync_counts().await;
        if let Some(by) = responses.iter().find(|response| response.is_rolled_back) {
            return bootstrap.handle_rollback(by.node).await;
        }
        if is_enough(bootstrap.me, &voters, &responses) {
            return bootstrap.handle.participate();
        }
        rounds = rounds.wrapping_add(1);
        if rounds.is_multiple_of(LOG_EVERY) {
            let responded = responses.len();
            tracing::info!(
                event = "storage.rollback_check_waiting",
                voters = voters.len(),
                responded,
                "waiting for a quorum to respond to the rollback check"
            );
        }
        sleep(PAUSE).await;
    }
}

/// Reports this node's sync count periodically, and evicts the node if a peer has seen a higher
/// one.
pub(crate) async fn report_sync_count(bootstrap: &Bootstrap) {
    loop {
        let responses = bootstrap.exchange_sync_counts().await;
        if let Some(by) = responses.iter().find(|response| response.is_rolled_back) {
            let why = format!(
                "node {} reports that this node's store was rolled back while it was \
                 running: restart this node, and it will recover its data from the others",
                by.node
            );
            bootstrap.evicted.send_replace(Some(Eviction::Rejected(why)));
            return;
        }
        sleep(REPORT_INTERVAL).await;
    }
}

impl Bootstrap {
    /// Returns the voters known to this node.
    fn voters(&self) -> BTreeSet<NodeId> {
        let known = self.observer.leadership().voters;
        if known.is_empty() { self.members.keys().copied().collect() } else { known }
    }

    /// Returns the addresses of possible peers, with their node IDs where known.
    pub(super) fn others(&self) -> BTreeMap<NodeAddress, Option<NodeId>> {
        let mut others: BTreeMap<_, _> =
            self.seeds.iter().map(|seed| (seed.clone(), None)).collect();
        let first = self.members.iter().map(|(node, member)| (member.rpc.clone(), Some(*node)));
        others.extend(first);
        let members = self.observer.leadership().members;
        others.extend(members.into_iter().map(|(node, address)| (address, Some(node))));
        others.retain(|address, node| *address != self.joining.rpc && *node != Some(self.me));
        others
    }

    async fn exchange_sync_counts(&self) -> Vec<RollbackCheckResponse> {
        let synced = self.log.synced();
        let limit = self.peers.tuning().heartbeat * 12;
        let pending = self.others().into_iter().map(|(address, node)| async move {
            if node.is_some_and(|node| self.peers.is_cut(node)) {
                return None;
            }
            let request = RollbackCheck { from: self.me, synced };
            let mut join_client = self.peers.join_client(&address);
            Some(timeout(limit, join_client.check_rollback(request)).await.ok()?.ok()?.into_inner())
        });
        join_all(pending).await.into_iter().flatten().collect()
    }

    /// Handles a detected rollback. The store is kept until the leader has demoted this node: if
    /// most nodes were rolled back, there is no leader, and their stores may be the only copies
    /// left.
    async fn handle_rollback(&self, by: NodeId) {
        holdline_metrics::storage_errors_total("rollback").increment(1);
        let what = format!(
            "it is older than node {by} last saw it: the machine was reverted to a snapshot, \
             or an older copy was restored"
        );
        tracing::error!(
            event = "storage.rollback_detected",
            store = what,
            "this node has lost acknowledged log entries and is waiting to rejoin as a \
             learner; if all machines were rolled back, restart all nodes"
        );
        let eviction = match self.request_demotion().await {
            Ok(()) => Eviction::RolledBack(what),
            Err(error) => Eviction::Rejected(error.to_string()),
        };
        self.evicted.send_replace(Some(eviction));
    }
}

/// Returns whether the responses suffice: they come from a majority (counting this node) or include
/// the leader.
fn is_enough(me: NodeId, voters: &BTreeSet<NodeId>, responses: &[RollbackCheckResponse]) -> bool {
    let known: BTreeSet<_> = responses.iter().map(|response| response.node).chain([me]).collect();
    let responded = known.intersection(voters).count();
    responded * 2 > voters.len() || responses.iter().any(|response| response.leads)
}

const PAUSE: Duration = Duration::from_millis(50);
const LOG_EVERY: u32 = 100;
const REPORT_INTERVAL: Duration = Duration::from_secs(1);

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_majority_or_the_leader_suffices() {
        let response = |node, leads| RollbackCheckResponse {
            node: NodeId(node),
            leads,
            is_rolled_back: false,
        };
        let enough = |voters: u64, responses: &[RollbackCheckResponse]| {
            is_enough(NodeId(1), &(1..=voters).map(NodeId).collect(), responses)
        };
        assert!(enough(1, &[]) && !enough(2, &[]) && !enough(3, &[]));
        assert!(enough(3, &[response(2, false)]) && !enough(5, &[response(2, false)]));
        assert!(!enough(5, &[response(2, false), response(2, false)]), "each node counts once");
        assert!(!enough(3, &[response(9, false)]), "a non-member does not count");
        assert!(enough(5, &[response(9, true)]), "all other members were replaced meanwhile");
        let others = (2..=4).map(NodeId).collect();
        assert!(!is_enough(NodeId(1), &others, &[response(2, false)]), "a learner has no vote");
    }
}
