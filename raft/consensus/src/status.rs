//! This node's view of the Raft group, for the admin API.

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

use holdline_model::NodeId;
use openraft::{RaftMetrics, ServerState};

use crate::leadership::as_std;
use crate::types::{LogId, Member, TypeConfig};

/// A node's Raft role.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Role {
    Learner,
    Follower,
    Candidate,
    Leader,
    /// The node's Raft has stopped.
    Stopped,
}

/// This node's view of the Raft group.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RaftStatus {
    pub node: NodeId,
    pub role: Role,
    /// The highest term that this node has seen.
    pub term: u64,
    pub leader: Option<NodeId>,
    /// The index of the last entry in the log.
    pub last_log: Option<u64>,
    /// The index of the last entry known to be committed.
    pub committed: Option<u64>,
    /// The index of the last applied entry.
    pub applied: Option<u64>,
    /// The index of the last entry in the newest snapshot.
    pub snapshot: Option<u64>,
    /// The index of the last entry purged from the log.
    pub purged: Option<u64>,
    pub voters: BTreeSet<NodeId>,
    /// Those of `voters` that are in only one half of a joint membership. The other half needs a
    /// quorum without them, so they do not yet, or no longer, add to the failure tolerance.
    pub changing: BTreeSet<NodeId>,
    /// All members, learners included.
    pub members: BTreeMap<NodeId, Member>,
    /// On the leader: how many entries each other member lags by.
    pub lag: BTreeMap<NodeId, u64>,
    /// On the leader: the time since it sent the last message that a quorum acknowledged.
    pub quorum_age: Option<Duration>,
    /// On the leader: how many more voters may fail without losing the quorum. `None` on other
    /// nodes, because only the leader is in contact with all voters.
    pub failures_tolerated: Option<usize>,
}

impl RaftStatus {
    /// Returns [`Self::lag`] for display, without the indexes that a restore skipped.
    /// `first_index` is [`crate::RaftHandle::first_index`].
    #[must_use]
    pub fn entries_behind(&self, node: NodeId, first_index: u64) -> Option<u64> {
        Some(of_this_generation(*self.lag.get(&node)?, self.last_log?, first_index))
    }

    /// Builds the status from openraft's metrics. A member counts as failed if it has acknowledged
    /// nothing for `silent_after`.
    pub(crate) fn read(
        metrics: &RaftMetrics<TypeConfig>,
        quorum_acked: Option<Instant>,
        now: Instant,
        silent_after: Duration,
    ) -> Self {
        let membership = metrics.membership_config.membership();
        let voters: BTreeSet<NodeId> = membership.voter_ids().collect();
        let is_changing =
            |node: &NodeId| membership.get_joint_config().iter().any(|half| !half.contains(node));
        let leads = metrics.state == ServerState::Leader;
        Self {
            node: metrics.id,
            role: role(metrics),
            term: metrics.current_term,
            leader: metrics.current_leader,
            last_log: metrics.last_log_index,
            committed: index(metrics.local_committed.as_ref()),
            applied: index(metrics.last_applied.as_ref()),
            snapshot: index(metrics.snapshot.as_ref()),
            purged: index(metrics.purged.as_ref()),
            members: membership.nodes().map(|(id, member)| (*id, member.clone())).collect(),
            lag: if leads { lag(metrics) } else { BTreeMap::new() },
            quorum_age: quorum_acked.map(|acked| now.saturating_duration_since(acked)),
            failures_tolerated: leads
                .then(|| tolerated(voters.len(), reachable(metrics, &voters, now, silent_after))),
            changing: voters.iter().copied().filter(is_changing).collect(),
            voters,
        }
    }
}

fn role(metrics: &RaftMetrics<TypeConfig>) -> Role {
    if metrics.running_state.is_err() {
        return Role::Stopped;
    }
    match metrics.state {
        ServerState::Learner => Role::Learner,
        ServerState::Follower => Role::Follower,
        ServerState::Candidate => Role::Candidate,
        ServerState::Leader => Role::Leader,
        ServerState::Shutdown => Role::Stopped,
    }
}

fn index(id: Option<&LogId>) -> Option<u64> {
    id.map(|id| id.index)
}

fn lag(metrics: &RaftMetrics<TypeConfig>) -> BTreeMap<NodeId, u64> {
    let next = |index: Option<u64>| index.map_or(0, |index| index.saturating_add(1));
    let last = next(metrics.last_log_index);
    let of = |matched: &Option<LogId>| last.saturating_sub(next(index(matched.as_ref())));
    let all = metrics.replication.iter().flatten();
    all.filter(|(id, _)| **id != metrics.id).map(|(id, matched)| (*id, of(matched))).collect()
}

fn of_this_generation(lag: u64, last_log: u64, first_index: u64) -> u64 {
    lag.min(last_log.saturating_sub(first_index) + 1)
}

/// Returns the number of voters that responded recently, including the leader.
fn reachable(
    metrics: &RaftMetrics<TypeConfig>,
    voters: &BTreeSet<NodeId>,
    now: Instant,
    silent_after: Duration,
) -> usize {
    let is_recent = |id: &NodeId| {
        let acked = as_std(metrics.heartbeat.as_ref()?.get(id)?.as_ref()?.into_inner())?;
        Some(now.saturating_duration_since(acked) < silent_after)
    };
    voters.iter().filter(|id| **id == metrics.id || is_recent(id).unwrap_or(false)).count()
}

/// Returns how many of the `reachable` voters may fail without losing the quorum.
fn tolerated(voters: usize, reachable: usize) -> usize {
    reachable.saturating_sub(voters / 2 + 1)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lag_excludes_the_indexes_that_a_restore_skipped() {
        let first = 5_000;
        let last = 5_040;
        assert_eq!(
            (of_this_generation(last + 1, last, first), of_this_generation(7, last, first)),
            (41, 7)
        );
    }

    #[test]
    fn computes_the_failure_tolerance() {
        assert_eq!(tolerated(1, 1), 0);
        assert_eq!(tolerated(3, 3), 1);
        assert_eq!(tolerated(3, 2), 0);
        assert_eq!(tolerated(3, 1), 0);
        assert_eq!(tolerated(5, 5), 2);
        assert_eq!(tolerated(5, 4), 1);
    }
}
