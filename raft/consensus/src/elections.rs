//! Decides when this node may start an election.
//!
//! openraft's election timeout is short, so that a failed election is repeated soon. On its own, it
//! would replace a leader that is merely slow. A follower therefore disables elections until the
//! leader has had no quorum for most of a lease, has resigned, or has exited. An exit also ends
//! openraft's timeouts, so the election starts at once.
//!
//! The same loop measures this process's stalls, because it has to run frequently anyway.
//!
//! Invariant: safety does not depend on when an election starts.

use std::time::{Duration, Instant};

use holdline_model::NodeId;
use openraft::raft::TransferLeaderRequest;
use tokio::time::timeout;

use crate::handle::{RaftHandle, RaftShared};
use crate::lease::TICK;
use crate::{clock, millis};

/// Runs until it is dropped.
pub(crate) async fn run(handle: RaftHandle) {
    let RaftShared { raft, leadership, participation, exit_received, .. } = &*handle.shared;
    let mut next_campaign = None;
    loop {
        let now = clock::now();
        if let Some(stall) = handle.shared.evidence().tick(now) {
            report_stall(stall);
        }
        let (term, leader) = {
            let seen = leadership.borrow();
            (seen.term, seen.leader.as_ref().map(|(node, _)| *node))
        };
        let followed = leader.filter(|node| *node != handle.shared.peers.node());
        let exited = followed.filter(|leader| has_exited(&handle, *leader));
        let is_due =
            exited.is_some() || followed.is_none_or(|leader| is_silent(&handle, leader, now));
        let may_elect = is_due && participation.may_campaign();
        if raft.runtime_config().is_elect_enabled() != may_elect {
            raft.runtime_config().elect(may_elect);
        }
        next_campaign = match exited {
            Some(leader) => Some(replace(&handle, leader, next_campaign, now).await),
            None => None,
        };
        handle.shared.peers.pause().set_quorum_lost(term, has_lost_quorum(&handle, now), now);
        let _tick = timeout(TICK, exit_received.notified()).await;
    }
}

fn report_stall(stall: Duration) {
    holdline_metrics::process_stall_seconds().record(stall);
    if stall >= LOGGED_STALL {
        tracing::warn!(
            event = "process.stalled",
            duration_ms = millis::whole(stall),
            "this process did not run: check its CPU limit, and the host's load and steal time"
        );
    }
}

/// Returns whether the run of `leader` that this node follows has exited. A later run may lead
/// before the state names it.
fn has_exited(handle: &RaftHandle, leader: NodeId) -> bool {
    let served_at = handle.shared.evidence().leader_served_at();
    handle.exit_of(leader).is_some_and(|exit| served_at <= Some(exit.received))
}

fn is_silent(handle: &RaftHandle, leader: NodeId, now: Instant) -> bool {
    let evidence = handle.shared.evidence();
    let delay = handle.shared.peers.tuning().election_delay();
    evidence
        .leader_served_at()
        .is_none_or(|at| now >= at + delay + evidence.extra_wait(leader, at, now))
}

/// Returns whether this node leads, but has reached no quorum for as long as its followers wait.
fn has_lost_quorum(handle: &RaftHandle, now: Instant) -> bool {
    let RaftShared { failure_detector, peers, .. } = &*handle.shared;
    let Some(at) = handle.shared.last_quorum() else { return false };
    let delay = peers.tuning().election_delay() + handle.shared.evidence().stalls(at, now).total;
    now >= at + delay && failure_detector.is_quorum_silent(now)
}

/// Campaigns against a leader that has exited if that is `due`, and returns when it is due next.
/// The voters take turns in the order of their IDs, so that their campaigns do not collide.
async fn replace(
    handle: &RaftHandle,
    leader: NodeId,
    due: Option<Instant>,
    now: Instant,
) -> Instant {
    let RaftShared { raft, peers, observer, leadership, participation, .. } = &*handle.shared;
    let turns = |is_counted: &dyn Fn(NodeId) -> bool| -> Duration {
        let seen = leadership.borrow();
        let voters = seen.voters.iter().filter(|voter| **voter != leader && is_counted(**voter));
        voters.map(|_| peers.tuning().heartbeat).sum()
    };
    // Errors mean that Raft has stopped, which `RaftHandle::fatal` reports.
    match due {
        None => {
            // A follower rejects votes for an election timeout after the leader's last message,
            // unless that leader has transferred leadership to another node.
            let vote = observer.metrics().vote;
            if vote.leader_id.node_id == leader {
                let request = TransferLeaderRequest::new(vote, leader, None);
                let _stopped = raft.handle_transfer_leader(request).await;
            }
            now + turns(&|voter| voter < peers.node())
        }
        Some(due) if now < due => due,
        Some(_) => {
            if participation.may_campaign() {
                let _stopped = raft.trigger().elect(true).await;
            }
            // Each round is longer than the last, so that a slow voter gets to respond in the end.
            let received = handle.exit_of(leader).map_or(now, |exit| exit.received);
            now + turns(&|_| true).max(now.saturating_duration_since(received))
        }
    }
}

/// A shorter stall is only counted.
const LOGGED_STALL: Duration = Duration::from_millis(500);
