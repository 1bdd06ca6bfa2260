//! Logs this node's impairments, and makes an unhealthy leader step down.
//!
//! A leader whose disk has stalled still sends heartbeats, so
//! no other node would start an election. The leader therefore transfers leadership if its log is
//! not being synced and applied, or if it is impaired. A transfer also stops the heartbeats and
//! pauses replication (`network/pause.rs`), so the others hold an election even if the
//! request for the transfer cannot reach them.

use std::time::Duration;

use tokio::time::{Instant, sleep};
use tokio_util::sync::CancellationToken;

use crate::clock;
use crate::committed::CommitMarks;
use crate::handle::RaftHandle;
use crate::lease::Liveness;

/// Monitors this node while it is the leader, until `cancel` is triggered.
pub(crate) async fn resign(handle: RaftHandle, cancel: CancellationToken) {
    let within = handle.shared.failure_detector.rules().applies_within();
    let mut marks = CommitMarks::default();
    let mut next_try = Instant::now();
    loop {
        tokio::select! {
            () = sleep(within / 8) => {}
            () = cancel.cancelled() => return,
        }
        // After a stall of the whole process, the log and the disk only need a moment to catch up.
        if !handle.shared.leadership.borrow().is_me || handle.stalls(within).longest > within / 2 {
            marks = CommitMarks::default();
            continue;
        }
        let observer = &handle.shared.observer;
        let now = clock::now();
        marks.record(now, observer.last_log().unwrap_or(0), within);
        let keeps_up = observer.applied() >= marks.due(now, within);
        let me = handle.shared.peers.node();
        let impairments = handle.impairments();
        let is_unfit =
            handle.shared.lease.is_declined() || handle.shared.failure_detector.excludes(me);
        if (keeps_up && !is_unfit) || Instant::now() < next_try {
            continue;
        }
        next_try = Instant::now() + PAUSE;
        let status = handle.status();
        // Without a quorum, no node can commit and none could be elected.
        let leads =
            status.quorum_age.is_some_and(|age| age < handle.shared.peers.tuning().election_max());
        let contacts = handle.contacts().nodes;
        let is_running =
            |node| contacts.get(node).is_some_and(|contact| contact.verdict != Liveness::Dead);
        // A node that needs a snapshot cannot be elected, and an election would interrupt the transfer.
        let can_lead = |node| is_running(node) && !handle.shared.snapshots.is_sending_to(*node);
        let others =
            status.lag.iter().filter(|(node, _)| status.voters.contains(node) && can_lead(*node));
        // While the quorum waits for a snapshot, a new leader could only restart the transfer.
        if !is_unfit && others.clone().count() < status.voters.len() / 2 {
            continue;
        }
        let best = others.min_by_key(|(node, lag)| (impairments.contains_key(node), **lag));
        let Some((next, _)) = best.filter(|_| leads) else { continue };
        let why = impairments.get(&me).map_or("cannot commit its log".into(), ToString::to_string);
        tracing::error!(
            event = "leader.resigning", to = %next,
            "transferring leadership: this node {why}"
        );
        if let Err(error) = handle.transfer_leader(*next).await {
            tracing::warn!(event = "leader.transfer_failed", %error, "failed to transfer leadership");
        }
    }
}

/// The delay between attempts, so that leadership does not circulate rapidly when all disks are
/// slow.
const PAUSE: Duration = Duration::from_secs(5);

/// Logs each change of this node's impairment, until `cancel` is triggered.
pub(crate) async fn log_impairment(handle: RaftHandle, cancel: CancellationToken) {
    let mut logged = None;
    loop {
        let current = handle.impairments().get(&handle.shared.peers.node()).copied();
        if std::mem::replace(&mut logged, current) != current {
            match current {
                Some(why) => tracing::warn!(
                    event = "node.impaired",
                    next_step = why.next_step(),
                    "this node cannot serve calls: it {why}"
                ),
                None => tracing::info!(event = "node.recovered", "this node is no longer impaired"),
            }
        }
        tokio::select! {
            () = tokio::time::sleep(POLL_INTERVAL) => {}
            () = cancel.cancelled() => return,
        }
    }
}

const POLL_INTERVAL: Duration = Duration::from_millis(250);
