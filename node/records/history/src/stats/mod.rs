//! Call statistics: the task that aggregates this node's CDRs into rollups, and queries on them.
//!
//! Reading a `batch` and writing checkpoints share locks with commits, so they run at normal
//! priority. Counting and queries run one at a time on a low-priority thread.

mod batch;
mod expiry;
mod fold;
mod meters;
pub mod rejected;

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use fold::{CdrFold, DiskRollups};
use holdline_raft::{low_priority, offload};
use holdline_routing::TrunkRole;
use holdline_runtime::active_config::ActiveConfig;
use holdline_runtime::clock::Clock;
use holdline_runtime::{NodeRuntime, ReplicaError};
use holdline_stats::{Anomaly, Carriers, Coverage, RECENT_MS, RejectedShare, StatsReader};
use holdline_storage::{StateError, StateReader};
use tokio::sync::{Mutex, watch};
use tokio_util::task::TaskTracker;

/// The value of the label `trunk` that stands for all trunks of customers.
pub const CUSTOMERS: &str = "customers";

/// A failure to update or query the statistics.
#[derive(Debug, thiserror::Error)]
pub enum StatsError {
    #[error("the node is stopping")]
    Stopping,
    #[error(transparent)]
    Unreadable(StateError),
}

impl From<StatsError> for ReplicaError {
    fn from(error: StatsError) -> Self {
        match error {
            StatsError::Stopping => Self::Stopping,
            StatsError::Unreadable(cause) => cause.into(),
        }
    }
}

/// The latest evaluation of the statistics. A field is `None` before the first, and while the node is catching up.
#[derive(Clone, Debug)]
pub struct StatsStatus {
    pub anomalies: Option<Vec<Anomaly>>,
    /// The inbound trunks whose calls are being rejected.
    pub rejected_shares: Option<Vec<RejectedShare>>,
    /// How many tenants had calls in the five minutes before the evaluation.
    pub active_tenants: Option<usize>,
}

/// Maintains and serves this node's call statistics.
#[derive(Debug)]
pub struct StatsService {
    state: StateReader,
    config: watch::Receiver<Arc<ActiveConfig>>,
    clock: Clock,
    tasks: TaskTracker,
    /// `None` until the rollups have been loaded from disk.
    fold: Arc<Mutex<Option<CdrFold>>>,
    /// Queries queue on this lock, so that the background task waits for at most one of them.
    query_lock: Mutex<()>,
    anomalies: watch::Sender<Option<Vec<Anomaly>>>,
    rejected: watch::Sender<Option<Vec<RejectedShare>>>,
    active_tenants: watch::Sender<Option<usize>>,
    is_behind: AtomicBool,
}

impl StatsService {
    /// Starts the task that aggregates CDRs.
    pub fn start(
        runtime: &NodeRuntime,
        state: StateReader,
        config: watch::Receiver<Arc<ActiveConfig>>,
    ) -> Arc<Self> {
        let clock = runtime.clock.clone();
        let tasks = runtime.tasks.clone();
        let (fold, query_lock, anomalies, rejected, active_tenants, is_behind) = Default::default();
        let service = Arc::new(Self {
            state,
            config,
            clock,
            tasks,
            fold,
            query_lock,
            anomalies,
            rejected,
            active_tenants,
            is_behind,
        });
        runtime.spawn(Arc::clone(&service).run());
        service
    }

    pub fn status(&self) -> StatsStatus {
        StatsStatus {
            anomalies: self.anomalies.borrow().clone(),
            rejected_shares: self.rejected.borrow().clone(),
            active_tenants: self.active_tenants.borrow().filter(|_| !self.is_behind()),
        }
    }

    /// Returns whether the node is catching up with a backlog of CDRs.
    pub fn is_behind(&self) -> bool {
        self.is_behind.load(Ordering::Relaxed)
    }

    /// Runs `read` on the current statistics, including the active calls. Cancel-safe.
    pub async fn read<T: Send + 'static>(
        &self,
        read: impl FnOnce(StatsReader<'_, DiskRollups>) -> Result<T, StateError> + Send + 'static,
    ) -> Result<T, StatsError> {
        let _lock = self.query_lock.lock().await;
        self.advance(true, |fold| read(fold.reader())).await
    }

    async fn run(self: Arc<Self>) {
        self.clock.wait_until_set().await;
        let mut pause = FOLD_EVERY;
        let mut evaluated_ms = [None; 2];
        loop {
            tokio::time::sleep(pause).await;
            pause = match self.step(&mut evaluated_ms).await {
                Ok(pause) => pause,
                Err(StatsError::Stopping) => return,
                Err(error) => {
                    tracing::error!(event = "stats.update_failed", %error, "cannot update the statistics; retrying");
                    self.anomalies.send_replace(None);
                    self.rejected.send_replace(None);
                    // A learner's promotion waits for this flag, and must not be blocked by a
                    // failure here.
                    self.is_behind.store(false, Ordering::Relaxed);
                    AFTER_FAILURE
                }
            };
        }
    }

    /// Counts one batch and detects anomalies if that is due. Returns the pause before the next
    /// step.
    async fn step(&self, evaluated_ms: &mut [Option<u64>; 2]) -> Result<Duration, StatsError> {
        let state =
            |fold: &CdrFold| Ok((fold.reader().is_behind, fold.is_busy(), fold.is_rejecting()));
        let (is_behind, is_busy, is_rejecting) = self.advance(false, state).await?;
        self.is_behind.store(is_behind, Ordering::Relaxed);
        if is_behind {
            self.anomalies.send_replace(None);
            self.rejected.send_replace(None);
            return Ok(BETWEEN_BATCHES);
        }
        let now_ms = self.clock.elapsed_ms();
        let [anomalies_ms, shares_ms] = evaluated_ms;
        if anomalies_ms.is_none_or(|then| now_ms >= then + EVALUATE_EVERY_MS) {
            self.detect_anomalies().await?;
            *anomalies_ms = Some(now_ms);
        }
        if !is_rejecting {
            self.rejected.send_replace(Some(Vec::new()));
        } else if shares_ms.is_none_or(|then| now_ms >= then + SHARES_EVERY_MS) {
            let shares = self.advance(true, |fold| fold.reader().rejected_shares()).await?;
            self.rejected.send_replace(Some(shares));
            *shares_ms = Some(now_ms);
        }
        Ok(if is_busy { BETWEEN_BATCHES } else { FOLD_EVERY })
    }

    async fn detect_anomalies(&self) -> Result<(), StatsError> {
        let state = self.state.clone();
        let compared = self.advance(true, move |fold| {
            let stored = fold::read_anomalies(&state)?;
            let reader = fold.reader();
            Ok((reader.compare(RECENT_MS, None, &stored)?, reader.active_tenants()?, stored))
        });
        let (found, active_tenants, stored) = compared.await?;
        if matches!(found.coverage, Coverage::CatchingUp(_)) {
            return Ok(());
        }
        let state = self.state.clone();
        let found = found.anomalies;
        self.active_tenants.send_replace(Some(active_tenants));
        self.anomalies.send_replace(Some(found.clone()));
        if found != stored {
            flatten(offload(&self.tasks, move || fold::write_anomalies(&state, &found)).await)?;
        }
        Ok(())
    }

    async fn advance<T: Send + 'static>(
        &self,
        is_query: bool,
        read: impl FnOnce(&CdrFold) -> Result<T, StateError> + Send + 'static,
    ) -> Result<T, StatsError> {
        let mut guard = Arc::clone(&self.fold).lock_owned().await;
        let state = self.state.clone();
        let clock = self.clock.clone();
        let fetched = offload(&self.tasks, move || {
            let fold = guard.take().map_or_else(|| CdrFold::open(state, clock), Ok)?;
            let batch = guard.insert(fold).fetch(is_query)?;
            Ok((guard, batch))
        });
        let (mut guard, batch) = flatten(fetched.await)?;
        let document = Arc::clone(&self.config.borrow().shared);
        let counted = low_priority(&self.tasks, move || {
            let fold = guard.as_mut().expect("the rollups were opened under the same lock");
            let carriers = document.trunks.iter().filter(|trunk| trunk.role == TrunkRole::Carrier);
            fold.set_carriers(Carriers(carriers.map(|trunk| trunk.name.clone()).collect()));
            batch.map_or(Ok(()), |batch| fold.count(batch))?;
            let output = read(fold)?;
            Ok((guard, output))
        });
        let (mut guard, output) = flatten(counted.await)?;
        if guard.as_ref().is_some_and(CdrFold::is_saving) {
            flatten(
                offload(&self.tasks, move || guard.as_mut().map_or(Ok(()), CdrFold::save_some))
                    .await,
            )?;
        }
        Ok(output)
    }
}

fn flatten<T, E>(done: Result<Result<T, StateError>, E>) -> Result<T, StatsError> {
    done.map_err(|_| StatsError::Stopping)?.map_err(StatsError::Unreadable)
}

const FOLD_EVERY: Duration = Duration::from_secs(2);
const EVALUATE_EVERY_MS: u64 = 30_000;
const SHARES_EVERY_MS: u64 = 5_000;
const AFTER_FAILURE: Duration = Duration::from_secs(60);

/// Limits catching up to 20,000 CDRs per second.
const BETWEEN_BATCHES: Duration = Duration::from_millis(100);
