//! Publishes the current leadership, derived from openraft's metrics.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use holdline_model::{NodeAddress, NodeId};
use openraft::async_runtime::watch::WatchReceiver;
use openraft::metrics::RaftServerMetrics;
use openraft::vote::RaftLeaderId;
use openraft::{Instant as _, RaftMetrics, ServerState};
use tokio::sync::{Notify, watch};
use tokio_util::sync::CancellationToken;

use crate::types::{LogId, StoredMembership, TypeConfig, Vote};
use crate::{RaftInstance, clock};

/// This node's view of the leadership and membership.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Leadership {
    /// The highest term that this node has seen.
    pub term: u64,
    /// The leader and its RPC address, or `None` during an election.
    pub leader: Option<(NodeId, NodeAddress)>,
    /// Whether this node is the leader.
    pub is_me: bool,
    /// The RPC addresses of all members, including this node.
    pub members: BTreeMap<NodeId, NodeAddress>,
    pub voters: BTreeSet<NodeId>,
}

/// Reads openraft's metrics. A read blocks openraft from updating them, so each method copies only
/// what it needs.
#[derive(Clone)]
pub(crate) struct RaftObserver {
    node: NodeId,
    /// Changes with every entry.
    metrics: openraft::alias::WatchReceiverOf<TypeConfig, RaftMetrics<TypeConfig>>,
    /// Changes with the leader, term or membership, and on a follower with every append.
    server: openraft::alias::WatchReceiverOf<TypeConfig, RaftServerMetrics<TypeConfig>>,
}

impl RaftObserver {
    pub(crate) fn new(raft: &RaftInstance) -> Self {
        Self { node: *raft.node_id(), metrics: raft.metrics(), server: raft.server_metrics() }
    }

    pub(crate) fn leadership(&self) -> Leadership {
        let server = self.server.borrow_watched();
        let membership = server.membership_config.membership();
        let known = server.current_leader;
        let leader = known.and_then(|id| Some((id, membership.get_node(&id)?.rpc.clone())));
        Leadership {
            term: server.vote.leader_id.term,
            leader,
            is_me: leads(self.node, server.state, &server.vote),
            members: membership.nodes().map(|(id, member)| (*id, member.rpc.clone())).collect(),
            voters: membership.voter_ids().collect(),
        }
    }

    pub(crate) fn leads(&self) -> bool {
        let server = self.server.borrow_watched();
        leads(self.node, server.state, &server.vote)
    }

    /// Returns when the leader *sent* the last message that a quorum acknowledged, or `None` if
    /// this node is not the leader. A sole voter is always its own quorum.
    pub(crate) fn quorum_acked(&self) -> Option<Instant> {
        let metrics = self.metrics.borrow_watched();
        if !leads(self.node, metrics.state, &metrics.vote) {
            return None;
        }
        let mut voters = metrics.membership_config.membership().voter_ids();
        if voters.next() == Some(self.node) && voters.next().is_none() {
            return Some(clock::now());
        }
        as_std(metrics.last_quorum_acked?.into_inner())
    }

    /// Returns the index of the last applied entry.
    pub(crate) fn applied(&self) -> Option<u64> {
        self.metrics.borrow_watched().last_applied.map(|id| id.index)
    }

    /// Returns the index of the last entry that this node knows to be committed.
    pub(crate) fn committed(&self) -> Option<u64> {
        self.metrics.borrow_watched().local_committed.map(|id| id.index)
    }

    /// Returns the number of committed entries that this node has yet to apply.
    pub(crate) fn unapplied(&self) -> u64 {
        self.committed().unwrap_or(0).saturating_sub(self.applied().unwrap_or(0))
    }

    /// Returns whether this node still leads in the term in which it has appended `entry`, and
    /// commits that entry together with `follower` alone.
    pub(crate) async fn is_quorum_with(&self, follower: NodeId, entry: LogId) -> bool {
        let mut receiver = self.metrics.clone();
        loop {
            {
                let metrics = receiver.borrow_and_update();
                let is_same_term = metrics.vote.leader_id == entry.leader_id;
                if !is_same_term || !leads(self.node, metrics.state, &metrics.vote) {
                    return false;
                }
                // Older metrics may lack a membership that precedes the entry. Within its term, a
                // leader's log only grows, so these do not.
                if metrics.last_log_index >= Some(entry.index) {
                    return are_two_of_three(&metrics.membership_config, follower, entry);
                }
            }
            if receiver.changed().await.is_err() {
                return false;
            }
        }
    }

    /// Returns the index of the last entry purged from this node's log.
    pub(crate) fn purged(&self) -> Option<u64> {
        self.metrics.borrow_watched().purged.map(|id| id.index)
    }

    /// Returns the index of the last entry in this node's log.
    pub(crate) fn last_log(&self) -> Option<u64> {
        self.metrics.borrow_watched().last_log_index
    }

    /// Returns whether the membership is joint, or was changed in the current term. A majority of
    /// the voters then need not overlap the quorums of an earlier leader.
    pub(crate) fn is_reconfigured(&self) -> bool {
        let metrics = self.metrics.borrow_watched();
        let stored = &metrics.membership_config;
        let is_new = stored.log_id().is_some_and(|id| id.leader_id.term == metrics.current_term);
        is_new || stored.membership().get_joint_config().len() > 1
    }

    /// Waits until the leadership or membership may have changed. Returns `false` when openraft has
    /// stopped.
    pub(crate) async fn changed(&mut self) -> bool {
        self.server.changed().await.is_ok()
    }

    pub(crate) fn metrics(&self) -> RaftMetrics<TypeConfig> {
        self.metrics.borrow_watched().clone()
    }

    /// Returns the error that stopped openraft, if any.
    pub(crate) fn failure(&self) -> Option<openraft::errors::Fatal<TypeConfig>> {
        self.metrics.borrow_watched().running_state.clone().err()
    }
}

impl std::fmt::Debug for RaftObserver {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("RaftObserver").field("node", &self.node).finish_non_exhaustive()
    }
}

/// Converts an openraft instant to one of [`clock`]. `now` is read first, so the result is never
/// too late.
pub(crate) fn as_std(at: openraft_rt_tokio::TokioInstant) -> Option<Instant> {
    let now = clock::now();
    now.checked_sub(at.elapsed())
}

/// Returns the age of the quorum acknowledgement, or `None` if it has reached `limit`.
pub(crate) fn quorum_age(acked: Instant, now: Instant, limit: Duration) -> Option<Duration> {
    let age = now.saturating_duration_since(acked);
    (age < limit).then_some(age)
}

/// Returns whether `newest` is the membership of `entry`, is not joint, and has three voters, among
/// them the entry's leader and `follower`.
fn are_two_of_three(newest: &StoredMembership, follower: NodeId, entry: LogId) -> bool {
    let [voters] = newest.membership().get_joint_config().as_slice() else { return false };
    let leader = entry.leader_id.node_id;
    let are_voters = leader != follower && voters.contains(&leader) && voters.contains(&follower);
    *newest.log_id() < Some(entry) && voters.len() == 3 && are_voters
}

fn leads(node: NodeId, state: ServerState, vote: &Vote) -> bool {
    state == ServerState::Leader && vote.is_committed() && *vote.leader_id.node_id() == node
}

/// Publishes leadership changes until openraft stops or `cancel` is triggered. Nothing is published
/// before this node participates in Raft.
pub(crate) async fn follow(
    mut observer: RaftObserver,
    participation: Participation,
    publish: watch::Sender<Leadership>,
    cancel: CancellationToken,
) {
    tokio::select! {
        () = participation.opened() => {}
        () = cancel.cancelled() => return,
    }
    loop {
        let seen = observer.leadership();
        publish.send_if_modified(|known| {
            if *known == seen {
                return false;
            }
            if known.term != seen.term || known.leader != seen.leader {
                log(&seen);
            }
            *known = seen;
            true
        });
        tokio::select! {
            alive = observer.changed() => if !alive { return },
            () = cancel.cancelled() => return,
        }
    }
}

fn log(seen: &Leadership) {
    match seen.leader {
        Some((leader, _)) => tracing::info!(
            event = "leader.elected", term = seen.term, %leader,
            "a leader was elected"
        ),
        None => tracing::info!(
            event = "leader.lost",
            term = seen.term,
            "the cluster has no known leader"
        ),
    }
    holdline_metrics::raft_leader_changes_total().increment(1);
    holdline_metrics::raft_is_leader().set(if seen.is_me { 1.0 } else { 0.0 });
}

/// Whether this node participates in Raft, and whether it admits new nodes. Clones share state.
#[derive(Clone, Debug, Default)]
pub(crate) struct Participation {
    is_open: Arc<AtomicBool>,
    opened: Arc<Notify>,
    may_campaign: Arc<AtomicBool>,
    is_admission_suspended: Arc<AtomicBool>,
}

impl Participation {
    pub(crate) fn is_open(&self) -> bool {
        self.is_open.load(Ordering::Acquire)
    }

    pub(crate) fn open(&self) {
        self.is_open.store(true, Ordering::Release);
        self.opened.notify_waiters();
    }

    /// Allows a member of a new cluster to vote, accept entries and become leader.
    pub(crate) fn enter(&self) {
        self.allow_campaigns();
        self.open();
    }

    /// Allows this node to start elections. `elections` decides when it does.
    pub(crate) fn allow_campaigns(&self) {
        self.may_campaign.store(true, Ordering::Release);
    }

    #[cfg(test)]
    pub(crate) fn forbid_campaigns(&self) {
        self.may_campaign.store(false, Ordering::Release);
    }

    pub(crate) fn may_campaign(&self) -> bool {
        self.may_campaign.load(Ordering::Acquire)
    }

    /// Waits until this node participates. Cancel-safe.
    pub(crate) async fn opened(&self) {
        let opened = self.opened.notified();
        if !self.is_open() {
            opened.await;
        }
    }

    /// Returns whether the admission of new nodes is suspended.
    pub(crate) fn is_admission_suspended(&self) -> bool {
        self.is_admission_suspended.load(Ordering::Acquire)
    }

    pub(crate) fn suspend_admission(&self, is_closed: bool) {
        self.is_admission_suspended.store(is_closed, Ordering::Release);
    }
}

#[cfg(test)]
mod tests {
    use openraft::Membership;
    use openraft::impls::leader_id_adv::LeaderId;

    use super::*;

    #[test]
    fn two_nodes_commit_early_only_as_voters_of_a_settled_membership_of_three() {
        let id = |index| LogId::new(LeaderId { term: 1, node_id: NodeId(1) }, index);
        for (index, configs, expected) in [
            (5, vec![vec![1, 2, 3]], true),
            (7, vec![vec![1, 2, 3]], false),
            (5, vec![vec![1, 2, 3], vec![1, 2, 4]], false),
            (5, vec![vec![1, 2, 3, 4]], false),
            (5, vec![vec![1, 3, 4]], false),
            (5, vec![vec![2, 3, 4]], false),
        ] {
            let voters: Vec<BTreeSet<NodeId>> =
                configs.iter().map(|ids| ids.iter().copied().map(NodeId).collect()).collect();
            let membership = Membership::new_with_defaults(voters, (1..=4).map(NodeId));
            let newest = StoredMembership::new(Some(id(index)), membership);
            let is_quorum = are_two_of_three(&newest, NodeId(2), id(6));
            assert_eq!(is_quorum, expected, "{configs:?} at {index}");
        }
    }
}
