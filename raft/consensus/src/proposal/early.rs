//! Early commits: with three voters, a follower learns that its batch is committed one round trip
//! before the leader could send it the replies (ADR 25).
//!
//! The leader responds as soon as it has synced the entry. When the follower has synced it too, it
//! raises its own commit index, and takes the replies from its own apply.
//!
//! Invariants:
//! - A follower raises its commit index only to an entry that it and the leader have both synced in
//!   the entry's term, under a membership in which the two are a quorum.
//! - The leader records an entry for reads before it reports it as synced.

use std::future::pending;
use std::time::{Duration, Instant};

use holdline_metrics::Counter;
use holdline_model::NodeId;
use openraft::raft::AppendEntriesRequest;
use parking_lot::Mutex;
use tokio::time::timeout;
use tokio_util::task::TaskTracker;

use crate::leadership::RaftObserver;
use crate::store::{AppliedBatch, BatchWatch, PendingSyncs, SyncWatch, Waiters};
use crate::types::{CommandBatch, LogId, Vote};
use crate::wire::ProposeResponse;
use crate::{RaftInstance, clock};

/// This node's part in early commits, as the leader and as a follower.
pub(crate) struct EarlyCommits {
    raft: RaftInstance,
    observer: RaftObserver,
    waiters: Waiters,
    syncs: PendingSyncs,
    tasks: TaskTracker,
    /// See [`crate::RaftTuning::early_commit_wait`].
    min_wait: Duration,
    /// The last entry that this node has reported as synced.
    reported: Mutex<Option<LogId>>,
    /// When this node last gave up waiting for its own apply.
    late_at: Mutex<Option<Instant>>,
    applied: Counter,
    late: Counter,
}

/// The leader's response time extends the wait for the follower's own apply up to this limit.
const MAX_WAIT: Duration = Duration::from_millis(200);

/// How long a follower that was late leaves its commits to the leader.
const BACKOFF: Duration = Duration::from_secs(1);

/// A follower that has more committed entries than this left to apply would be late.
const MAX_UNAPPLIED: u64 = 256;

impl EarlyCommits {
    pub(crate) fn new(
        raft: &RaftInstance,
        waiters: Waiters,
        syncs: PendingSyncs,
        min_wait: Duration,
        tasks: TaskTracker,
    ) -> Self {
        Self {
            raft: raft.clone(),
            observer: RaftObserver::new(raft),
            waiters,
            syncs,
            tasks,
            min_wait,
            reported: Mutex::default(),
            late_at: Mutex::default(),
            applied: holdline_metrics::early_commits_total("applied"),
            late: holdline_metrics::early_commits_total("late"),
        }
    }

    /// Returns the last entry on which a follower may have acted before this node, as its leader,
    /// knew that it was committed.
    pub(crate) fn last_reported(&self) -> Option<LogId> {
        *self.reported.lock()
    }

    /// On the leader: runs `write` for the watched batch of `follower`, and responds when the entry is
    /// synced. Returns the response of `write` if that comes first, or if the two are not a quorum.
    pub(super) async fn lead(
        &self,
        follower: NodeId,
        mut watch: SyncWatch,
        write: impl Future<Output = ProposeResponse> + Send + 'static,
    ) -> ProposeResponse {
        // The write outlives the response, because openraft logs a warning for an abandoned one.
        let write = self.tasks.spawn(write);
        let reportable = async {
            let entry = (&mut watch.synced).await.ok()?;
            self.observer.is_quorum_with(follower, entry).await.then_some(entry)
        };
        let entry = tokio::select! {
            biased;
            response = write => return response.unwrap_or(ProposeResponse::Decided(Vec::new())),
            Some(entry) = reportable => entry,
        };
        let mut reported = self.reported.lock();
        *reported = (*reported).max(Some(entry));
        ProposeResponse::Synced(entry)
    }

    /// On the leader: watches a batch that is about to be appended, unless a copy is watched.
    pub(super) fn watch_forwarded(&self, batch: &CommandBatch) -> Option<SyncWatch> {
        self.waiters.watch_sync(batch)
    }

    /// On a follower: watches a batch that is about to be sent, unless this node would be slower
    /// to sync and apply it than the leader is to commit it.
    pub(super) fn watch(&self, batch: &CommandBatch) -> Option<BatchWatch> {
        let was_late = self.late_at.lock().is_some_and(|at| clock::now() < at + BACKOFF);
        let is_slow = was_late
            || self.syncs.latency() > self.min_wait
            || self.observer.unapplied() > MAX_UNAPPLIED;
        if is_slow { None } else { self.waiters.watch(batch) }
    }

    /// On a follower: applies `entry`, which the leader has reported as synced after `took`.
    /// Returns `None` if that takes too long.
    pub(super) async fn follow(
        &self,
        mut watch: BatchWatch,
        entry: LogId,
        took: Duration,
    ) -> Option<ProposeResponse> {
        let BatchWatch { sync: SyncWatch { synced, .. }, applied } = &mut watch;
        let commit = async {
            if synced.await == Ok(entry) {
                self.commit(entry).await;
            }
            pending::<Option<AppliedBatch>>().await
        };
        // The leader's commit index may also lead to the apply, even before the sync.
        let either = async {
            tokio::select! {
                biased;
                result = applied => result.ok(),
                never = commit => never,
            }
        };
        // A round trip and a sync is also what the leader's replies would have taken from now.
        let wait = took.min(MAX_WAIT).max(self.min_wait);
        let result: Option<AppliedBatch> = timeout(wait, either).await.ok().flatten();
        if result.is_some() {
            self.applied.increment(1);
        } else {
            self.late.increment(1);
            *self.late_at.lock() = Some(clock::now());
        }
        result.map(decided)
    }

    /// Passes openraft the append that the leader will send when it knows that `entry` is committed.
    async fn commit(&self, entry: LogId) {
        let append = AppendEntriesRequest {
            vote: Vote::new_committed(entry.leader_id.term, entry.leader_id.node_id),
            prev_log_id: Some(entry),
            entries: Vec::new(),
            leader_commit: Some(entry),
        };
        // Only the apply counts. It follows even after a rejection, because the entry is committed.
        let _rejected_or_stopped = Box::pin(self.raft.append_entries(append)).await;
    }

    #[cfg(test)]
    pub(crate) const fn syncs(&self) -> &PendingSyncs {
        &self.syncs
    }
}

fn decided(applied: AppliedBatch) -> ProposeResponse {
    match applied.replies.0 {
        Some(replies) => ProposeResponse::Decided(replies.into_iter().map(Some).collect()),
        None => ProposeResponse::Expired { index: applied.index },
    }
}
