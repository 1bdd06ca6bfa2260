//! A node's audit trail. Events are written to a local spool, and one task commits them in order.
//!
//! Requests served without a quorum therefore appear in the audit log once the quorum is restored.
//!
//! Invariant: an event leaves the spool only after it is committed.

mod repeats;

use std::sync::Arc;
use std::time::Duration;

use holdline_model::access::{AccessCommand, AuditEntry, AuditEvent, AuditKind, AuditLog};
use holdline_model::{Command, NodeId, Reply};
use holdline_raft::{RaftHandle, offload};
use holdline_storage::{AuditSpool, StateError};
use holdline_switch::clock::Clock;
use holdline_switch::runtime::NodeRuntime;
use parking_lot::Mutex;
use tokio::sync::{Notify, watch};
use tokio::time::{Instant, sleep, timeout};
use tokio_util::task::TaskTracker;

use repeats::AuditRepeats;

use crate::error::ClusterApiError;

/// The spool of audit events and the task that commits them.
#[derive(Debug)]
pub(crate) struct AuditTrail {
    me: NodeId,
    raft: RaftHandle,
    clock: Clock,
    tasks: TaskTracker,
    /// Locked only on blocking threads.
    spool: Mutex<(AuditSpool, AuditRepeats)>,
    progress: watch::Sender<SpoolProgress>,
    pushed: Notify,
}

/// Event counts since startup.
#[derive(Clone, Copy, Debug, Default)]
struct SpoolProgress {
    spooled: usize,
    committed: usize,
}

impl AuditTrail {
    /// Starts the commit task, beginning with the events that the previous run left in the spool.
    pub(crate) fn start(runtime: &NodeRuntime, raft: &RaftHandle) -> Result<Arc<Self>, StateError> {
        let spool = raft.state().audit_spool()?;
        let progress = SpoolProgress { spooled: spool.waiting().len(), committed: 0 };
        let trail = Arc::new(Self {
            me: runtime.config.node.id,
            raft: raft.clone(),
            clock: runtime.clock.clone(),
            tasks: runtime.tasks.clone(),
            spool: Mutex::new((spool, AuditRepeats::default())),
            progress: watch::Sender::new(progress),
            pushed: Notify::new(),
        });
        let (this, halt) = (Arc::clone(&trail), runtime.halt.clone());
        runtime.tasks.spawn(async move {
            halt.run_until_cancelled(this.run()).await;
            let _counted = this.on_disk(Self::close_window).await;
        });
        Ok(trail)
    }

    /// Spools an event, or counts it as a duplicate.
    pub(crate) async fn record(self: &Arc<Self>, event: AuditEvent) -> Result<(), ClusterApiError> {
        let event = AuditEvent { node: Some(self.me), ..event };
        self.on_disk(move |this| {
            let (spool, repeats) = &mut *this.spool.lock();
            repeats.record(event, |event| this.push(spool, event))
        })
        .await
    }

    /// Waits until every event spooled so far is committed.
    pub(crate) async fn committed(&self) -> Result<(), ClusterApiError> {
        let mut progress = self.progress.subscribe();
        let wanted = progress.borrow().spooled;
        let waited = timeout(COMMIT_TIMEOUT, progress.wait_for(|it| it.committed >= wanted)).await;
        waited.map(drop).map_err(|_| ClusterApiError::NoQuorum)
    }

    fn push(&self, spool: &mut AuditSpool, event: AuditEvent) -> Result<(), ClusterApiError> {
        // Each kind of event leaves capacity for the more important ones: rejections for reads,
        // reads for changes, and intents for results.
        let capacity = match (event.kind, event.status) {
            (AuditKind::Rejection, _) => SPOOL_EVENTS / 4,
            (AuditKind::Read, _) => SPOOL_EVENTS / 4 * 3,
            (AuditKind::Change, None) => SPOOL_EVENTS / 8 * 7,
            (AuditKind::Change, Some(_)) => SPOOL_EVENTS,
        };
        let dropped = holdline_metrics::audit_events_dropped_total(event.kind.as_str());
        if spool.waiting().len() >= capacity {
            dropped.increment(1);
            return Err(ClusterApiError::Overloaded);
        }
        spool.push(event).inspect_err(|_| dropped.increment(1))?;
        self.progress.send_modify(|progress| progress.spooled += 1);
        self.pushed.notify_one();
        Ok(())
    }

    fn close_window(&self) -> Result<(), ClusterApiError> {
        let (spool, repeats) = &mut *self.spool.lock();
        repeats.close().map(|event| self.push(spool, event)).fold(Ok(()), Result::and)
    }

    async fn run(self: &Arc<Self>) {
        let mut window = Instant::now();
        loop {
            if window.elapsed() >= repeats::WINDOW {
                window = Instant::now();
                let _counted = self.on_disk(Self::close_window).await;
            }
            let SpoolProgress { spooled, committed } = *self.progress.borrow();
            holdline_metrics::audit_events_pending().set((spooled - committed) as f64);
            match self.commit_next().await {
                Ok(true) => {}
                Ok(false) => drop(timeout(POLL_INTERVAL, self.pushed.notified()).await),
                Err(error) => {
                    tracing::debug!(%error, "cannot commit audit events yet; they remain spooled");
                    sleep(RETRY_AFTER).await;
                }
            }
        }
    }

    /// Commits the next batch. Returns whether there was anything to commit.
    async fn commit_next(self: &Arc<Self>) -> Result<bool, ClusterApiError> {
        if !self.raft.knows_time() {
            return Ok(false);
        }
        let Some(events) = self.on_disk(Self::next).await? else { return Ok(false) };
        let (count, at) = (events.len(), self.clock.now());
        let command = Command::Access(Box::new(AccessCommand::Audit { node: self.me, events, at }));
        let reply = self.raft.propose(&command).await.map_err(|_| ClusterApiError::Undecided)?;
        if let Reply::Rejected(rejection) = reply {
            // Retrying would block all later events, and with them every change.
            tracing::error!(event = "audit.lost", %rejection, count, "audit events were lost");
        }
        let popped = self.on_disk(move |this| Ok(this.spool.lock().0.pop(count)?)).await;
        self.progress.send_modify(|progress| progress.committed += count);
        popped.map(|()| true)
    }

    /// Returns the oldest spooled events. The leader also returns an empty batch when old entries
    /// are due to be purged.
    fn next(&self) -> Result<Option<Vec<AuditEvent>>, ClusterApiError> {
        let events: Vec<_> =
            self.spool.lock().0.waiting().take(AuditLog::MAX_APPEND).cloned().collect();
        let is_due =
            !events.is_empty() || (self.is_purge_due()? && self.raft.leadership().borrow().is_me);
        Ok(is_due.then_some(events))
    }

    fn is_purge_due(&self) -> Result<bool, StateError> {
        let (state, now) = (self.raft.state(), self.clock.now());
        let AuditLog { chains, retention, .. } = state.keyed(&[])?.unwrap_or_default();
        let mut is_due = false;
        for (kind, chain) in AuditKind::ALL.into_iter().zip(chains).filter(|it| it.1.entries > 0) {
            holdline_metrics::audit_events_evicted_total(kind.as_str()).absolute(chain.evicted);
            let oldest =
                state.scan_keyed::<AuditEntry>(&AuditEntry::key(kind, chain.purged + 1), 1)?;
            is_due |= chain.bytes > retention.max_bytes
                || oldest.iter().any(|(_, entry)| now.since(entry.logged_at) > retention.keep_ms);
        }
        Ok(is_due)
    }

    async fn on_disk<T: Send + 'static>(
        self: &Arc<Self>,
        work: impl FnOnce(&Self) -> Result<T, ClusterApiError> + Send + 'static,
    ) -> Result<T, ClusterApiError> {
        let this = Arc::clone(self);
        offload(&self.tasks, move || work(&this)).await.map_err(|_| ClusterApiError::Stopping)?
    }
}

/// The capacity of the spool, in events.
const SPOOL_EVENTS: usize = 16_384;

/// Longer than an election, and shorter than a client's timeout.
const COMMIT_TIMEOUT: Duration = Duration::from_secs(2);
const RETRY_AFTER: Duration = Duration::from_millis(50);
const POLL_INTERVAL: Duration = Duration::from_secs(1);
