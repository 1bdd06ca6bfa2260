//! A leader whose disk hangs is heard by all: nobody else would ever take over. So it looks whether its log is synced, and
//! whether what is in it gets applied, and hands leadership on if not; also if it wants no lease for itself.

use std::time::Duration;

use tokio::time::{Instant, sleep};
use tokio_util::sync::CancellationToken;

use crate::clock;
use crate::handle::RaftHandle;
use crate::lease::committed::CommitMarks;

/// Watches over this node while it leads, until `cancel` is called.
pub(crate) async fn resign(handle: RaftHandle, cancel: CancellationToken) {
    let within = handle.shared.failure_detector.rules().applies_within();
    let mut marks = CommitMarks::default();
    let mut next_try = Instant::now();
    loop {
        tokio::select! {
            () = sleep(within / 8) => {}
            () = cancel.cancelled() => return,
        }
        if !handle.shared.leadership.borrow().is_me {
            marks = CommitMarks::default();
            continue;
        }
        let (observer, now) = (&handle.shared.observer, clock::now());
        marks.note(now, observer.last_log().unwrap_or(0), within);
        let keeps_up = observer.applied() >= marks.due(now, within);
        if (keeps_up && !handle.shared.lease.is_declined()) || Instant::now() < next_try {
            continue;
        }
        next_try = Instant::now() + PAUSE;
        let status = handle.status();
        // Without a majority nothing is committed anywhere, and nobody would be elected.
        let leads =
            status.quorum_age.is_some_and(|age| age < handle.shared.peers.tuning().election_max);
        let others = status.lag.iter().filter(|(node, _)| status.voters.contains(node));
        let Some((next, _)) = others.min_by_key(|(_, lag)| **lag).filter(|_| leads) else {
            continue;
        };
        tracing::error!(
            event = "leader.resigning", to = %next,
            "this node hands leadership on: its disk hangs, or it cannot reach its peers"
        );
        if let Err(error) = handle.transfer_leader(*next).await {
            tracing::warn!(event = "leader.transfer_failed", %error, "leadership was not handed on");
        }
    }
}

/// Between two attempts: if the others' disks are no better, leadership is not to go round.
const PAUSE: Duration = Duration::from_secs(5);
