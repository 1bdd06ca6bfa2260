//! A node's audit trail. Events are written to a local spool, and one task commits them in order.
//!
//! Requests served without a quorum therefore appear in the audit log once the quorum is restored.
//!
//! Invariant: an event leaves the spool only after it is committed.
//!
//! Invariant: no client can fill the spool, or make it so long that the changes of others time out.

mod repeats;

use std::sync::Arc;
use std::time::Duration;

use holdline_model::access::{AccessCommand, AuditChain, AuditEvent, AuditKind, AuditLog, Usage};
use holdline_model::{Command, NodeId, Reply};
use holdline_raft::{RaftHandle, offload};
use holdline_runtime::clock::Clock;
use holdline_runtime::{NodeRuntime, ReplicaError};
use holdline_storage::{AuditSpool, StateError};
use parking_lot::Mutex;
use repeats::AuditRepeats;
use tokio::sync::{Notify, watch};
use tokio::time::{Instant, sleep, timeout, timeout_at};
use tokio_util::task::TaskTracker;

/// The spool of audit events and the task that commits them.
#[derive(Debug)]
pub struct AuditTrail {
    me: NodeId,
    raft: RaftHandle,
    clock: Clock,
    tasks: TaskTracker,
    /// Locked only on blocking threads.
    spool: Mutex<(AuditSpool, AuditRepeats)>,
    /// The spooled events by client.
    usage: Mutex<Usage>,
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
        let mut usage = Usage::default();
        spool.waiting().for_each(|event| usage.add(&event.holder()));
        let trail = Arc::new(Self {
            usage: Mutex::new(usage),
            me: runtime.config.node.id,
            raft: raft.clone(),
            clock: runtime.clock.clone(),
            tasks: runtime.tasks.clone(),
            spool: Mutex::new((spool, AuditRepeats::default())),
            progress: watch::Sender::new(progress),
            pushed: Notify::new(),
        });
        let this = Arc::clone(&trail);
        let halt = runtime.halt.clone();
        runtime.tasks.spawn(async move {
            halt.run_until_cancelled(this.run()).await;
            let _counted = this.on_disk(Self::close_window).await;
        });
        Ok(trail)
    }

    /// Spools an event to disk, which needs no quorum, or counts it as a duplicate. A client that
    /// reads faster than its events are committed is slowed down, because every change waits behind
    /// them.
    pub async fn record(self: &Arc<Self>, event: AuditEvent) -> Result<(), ReplicaError> {
        let event = AuditEvent { node: Some(self.me), ..event };
        let backlog = self.usage.lock().held_by(&event.holder());
        if event.kind == AuditKind::Read && backlog >= AuditLog::MAX_APPEND {
            let _without_quorum = timeout(BACKPRESSURE, self.committed()).await;
        }
        self.on_disk(move |this| {
            let (spool, repeats) = &mut *this.spool.lock();
            repeats.record(event, |event| this.push(spool, event))
        })
        .await
    }

    /// Waits until every event spooled so far is committed.
    pub async fn committed(&self) -> Result<(), ReplicaError> {
        let mut progress = self.progress.subscribe();
        let wanted = progress.borrow().spooled;
        let waited =
            timeout(COMMIT_TIMEOUT, progress.wait_for(|progress| progress.committed >= wanted))
                .await;
        waited.map(drop).map_err(|_| ReplicaError::NoQuorum)
    }

    fn push(&self, spool: &mut AuditSpool, event: AuditEvent) -> Result<(), ReplicaError> {
        // Reads and rejections leave capacity for intents, and intents for results.
        let holder = event.holder();
        let spooled = spool.waiting().len();
        let fits = match (event.kind, event.status) {
            (AuditKind::Change, Some(_)) => spooled < SPOOL_EVENTS,
            (AuditKind::Change, None) => spooled < SPOOL_EVENTS / 8 * 7,
            _ => self.usage.lock().check(&holder, SPOOL_EVENTS / 4 * 3).is_ok(),
        };
        let dropped = holdline_metrics::queue_overflows_total("audit_spool");
        if !fits {
            dropped.increment(1);
            return Err(ReplicaError::Overloaded);
        }
        spool.push(event).inspect_err(|_| dropped.increment(1))?;
        self.usage.lock().add(&holder);
        self.progress.send_modify(|progress| progress.spooled += 1);
        self.pushed.notify_one();
        Ok(())
    }

    fn close_window(&self) -> Result<(), ReplicaError> {
        let (spool, repeats) = &mut *self.spool.lock();
        repeats.close().map(|event| self.push(spool, event)).fold(Ok(()), Result::and)
    }

    async fn run(self: &Arc<Self>) {
        let mut window = Instant::now();
        let mut purge_at = Instant::now();
        let mut scan = ChainScan::default();
        loop {
            if Instant::now() >= purge_at {
                let has_purged = self.purge(&mut scan).await.unwrap_or(false);
                purge_at = Instant::now() + if has_purged { RETRY_AFTER } else { PURGE_INTERVAL };
            }
            if window.elapsed() >= repeats::WINDOW {
                window = Instant::now();
                let _counted = self.on_disk(Self::close_window).await;
            }
            match self.commit_next().await {
                Ok(true) => {}
                Ok(false) => {
                    let until = purge_at.min(Instant::now() + POLL_INTERVAL);
                    let _idle = timeout_at(until, self.pushed.notified()).await;
                }
                Err(error) => {
                    tracing::debug!(%error, "cannot commit audit events yet; they remain spooled");
                    sleep(RETRY_AFTER).await;
                }
            }
        }
    }

    /// Commits the next batch. Returns whether there was anything to commit.
    async fn commit_next(self: &Arc<Self>) -> Result<bool, ReplicaError> {
        if !self.raft.knows_time() {
            return Ok(false);
        }
        let events = self.on_disk(|this| Ok(this.next())).await?;
        if events.is_empty() {
            return Ok(false);
        }
        let holders: Vec<_> = events.iter().map(AuditEvent::holder).collect();
        let count = events.len();
        let at = self.clock.now();
        let command = Command::Access(Box::new(AccessCommand::Audit { node: self.me, events, at }));
        let reply = self.raft.propose(&command).await.map_err(|_| ReplicaError::Undecided)?;
        if let Reply::Rejected(rejection) = reply {
            // Retrying would block all later events, and with them every change.
            tracing::error!(event = "audit.lost", %rejection, count, "audit events were lost");
        }
        let popped = self.on_disk(move |this| Ok(this.spool.lock().0.pop(count)?)).await;
        holders.iter().for_each(|holder| self.usage.lock().remove(holder));
        self.progress.send_modify(|progress| progress.committed += count);
        popped.map(|()| true)
    }

    /// Returns the oldest spooled events.
    fn next(&self) -> Vec<AuditEvent> {
        self.spool.lock().0.waiting().take(AuditLog::MAX_APPEND).cloned().collect()
    }

    /// On the leader, purges chains that exceed the retention. Returns whether there were any.
    async fn purge(self: &Arc<Self>, scan: &mut ChainScan) -> Result<bool, ReplicaError> {
        let position = std::mem::take(scan);
        let (chains, next) = self.on_disk(move |this| Ok(this.due_chains(position)?)).await?;
        *scan = next;
        if chains.is_empty() || !self.raft.knows_time() || !self.raft.leadership().borrow().is_me {
            return Ok(false);
        }
        let purge = AccessCommand::PurgeAudit { chains, at: self.clock.now() };
        Ok(self.raft.propose(&Command::Access(Box::new(purge))).await.is_ok())
    }

    /// Reads the next page of chains, and returns some that exceed the retention. Updates the eviction
    /// metric after the last page.
    fn due_chains(&self, mut scan: ChainScan) -> Result<(Vec<String>, ChainScan), StateError> {
        let state = self.raft.state();
        let now = self.clock.now();
        let AuditLog { retention, .. } = state.keyed(&[])?.unwrap_or_default();
        let page = state.scan_keyed::<AuditChain>(&scan.from, CHAINS_PER_ROUND)?;
        let chains = || page.iter().map(|(_, chain)| chain);
        let last = page.last().filter(|_| page.len() == CHAINS_PER_ROUND);
        scan.from = last.map(|(key, _)| [&key[..], &[0]].concat()).unwrap_or_default();
        for (kind, evicted) in AuditKind::ALL.into_iter().zip(&mut scan.evicted) {
            // Intents and failures are not counted as changes, so that a flood raises no alert.
            let counted = chains().filter(|chain| {
                chain.kind == kind && (kind != AuditKind::Change || chain.is_of_changes())
            });
            *evicted += counted.map(|chain| chain.evicted).sum::<u64>();
            if last.is_none() {
                holdline_metrics::audit_events_evicted_total(kind.as_str())
                    .absolute(std::mem::take(evicted));
            }
        }
        let due = chains().filter(|chain| {
            chain.has_expired_entries(retention, now) || chain.is_too_large(retention)
        });
        Ok((due.take(AuditLog::MAX_APPEND).map(|chain| chain.name.clone()).collect(), scan))
    }

    async fn on_disk<T: Send + 'static>(
        self: &Arc<Self>,
        work: impl FnOnce(&Self) -> Result<T, ReplicaError> + Send + 'static,
    ) -> Result<T, ReplicaError> {
        let this = Arc::clone(self);
        offload(&self.tasks, move || work(&this)).await.map_err(|_| ReplicaError::Stopping)?
    }
}

/// The progress of a pass over all chains. Each tenant has its own, so a round reads only some.
#[derive(Default)]
struct ChainScan {
    /// The key at which the next page starts.
    from: Vec<u8>,
    /// The evictions of the chains so far, in the order of [`AuditKind::ALL`].
    evicted: [u64; AuditKind::ALL.len()],
}

/// The capacity of the spool, in events.
const SPOOL_EVENTS: usize = 16_384;

/// Longer than an election, and shorter than a client's timeout.
const COMMIT_TIMEOUT: Duration = Duration::from_secs(2);
const RETRY_AFTER: Duration = Duration::from_millis(50);
/// How long a read waits for the commit of its client's backlog.
const BACKPRESSURE: Duration = Duration::from_millis(500);
const CHAINS_PER_ROUND: usize = 4_096;
const PURGE_INTERVAL: Duration = Duration::from_secs(10);
const POLL_INTERVAL: Duration = Duration::from_secs(1);
