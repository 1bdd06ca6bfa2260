//! Figures of calls: the task that folds this node's call detail records into rollups, and reads of them.
//!
//! Fetching ([`lot`]) and checkpoints share locks with commits, and run on an ordinary thread.
//! Counting and answering happen on one
//! that yields to all others, one piece of work at a time.

mod fold;
mod lot;
mod meters;

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use holdline_admin::cluster_api::ClusterApiError;
use holdline_raft::{low_priority, offload};
use holdline_stats::{Breakaway, Coverage, RECENT_MS, Reading};
use holdline_storage::{StateError, StateReader};
use tokio::sync::{Mutex, watch};
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use crate::clock::Clock;
use crate::node_runner::NodeContext;
use fold::{CdrFold, DiskRollups};

/// A node's figures.
#[derive(Debug)]
pub(crate) struct FigureKeeper {
    state: StateReader,
    clock: Clock,
    tasks: TaskTracker,
    /// `None` until it is read from the disk.
    fold: Arc<Mutex<Option<CdrFold>>>,
    /// Questions queue here, so that the task waits for one of them and not for all.
    asking: Mutex<()>,
    breakaways: watch::Sender<Option<Vec<Breakaway>>>,
    is_behind: AtomicBool,
}

impl FigureKeeper {
    /// Starts the task, which ends when `halt` is cancelled.
    pub(crate) fn start(
        context: &NodeContext,
        state: StateReader,
        halt: &CancellationToken,
    ) -> Arc<Self> {
        let (clock, tasks) = (context.clock.clone(), context.tasks.clone());
        let (fold, asking, breakaways, is_behind) = Default::default();
        let keeper = Arc::new(Self { state, clock, tasks, fold, asking, breakaways, is_behind });
        context.tasks.spawn(halt.clone().run_until_cancelled_owned(Arc::clone(&keeper).run()));
        keeper
    }

    /// As last judged; `None` before that, and while records are lacking.
    pub(crate) fn breakaways(&self) -> Option<Vec<Breakaway>> {
        self.breakaways.borrow().clone()
    }

    /// Whether it is catching up with a backlog of records.
    pub(crate) fn is_behind(&self) -> bool {
        self.is_behind.load(Ordering::Relaxed)
    }

    /// Looks at all calls, those that are up included. Cancel-safe.
    pub(crate) async fn read<T: Send + 'static>(
        &self,
        look: impl FnOnce(Reading<'_, DiskRollups>) -> Result<T, StateError> + Send + 'static,
    ) -> Result<T, ClusterApiError> {
        let _turn = self.asking.lock().await;
        self.advance(true, |fold| look(fold.reading())).await
    }

    async fn run(self: Arc<Self>) {
        self.clock.wait_until_set().await;
        let (mut pause, mut judged_ms) = (FOLD_EVERY, None);
        loop {
            tokio::time::sleep(pause).await;
            pause = match self.turn(&mut judged_ms).await {
                Ok(pause) => pause,
                Err(ClusterApiError::Stopping) => return,
                Err(error) => {
                    tracing::error!(event = "stats.update_failed", %error, "cannot update the statistics; retrying");
                    self.breakaways.send_replace(None);
                    // No vote waits for figures that cannot be counted.
                    self.is_behind.store(false, Ordering::Relaxed);
                    AFTER_FAILURE
                }
            };
        }
    }

    /// Counts a lot, and judges if that is due; how long to pause.
    async fn turn(&self, judged_ms: &mut Option<u64>) -> Result<Duration, ClusterApiError> {
        let (is_behind, is_saving) =
            self.advance(false, |fold| Ok((fold.reading().is_behind, fold.is_saving()))).await?;
        self.is_behind.store(is_behind, Ordering::Relaxed);
        holdline_metrics::stats_catching_up().set(u8::from(is_behind));
        if is_behind {
            self.breakaways.send_replace(None);
            return Ok(BETWEEN_LOTS);
        }
        let now_ms = self.clock.elapsed_ms();
        if judged_ms.is_none_or(|then| now_ms >= then + JUDGE_EVERY_MS) {
            self.judge().await?;
            *judged_ms = Some(now_ms);
        }
        Ok(if is_saving { BETWEEN_LOTS } else { FOLD_EVERY })
    }

    async fn judge(&self) -> Result<(), ClusterApiError> {
        let state = self.state.clone();
        let compared = self.advance(true, move |fold| {
            let known = fold::known_breakaways(&state)?;
            Ok((fold.reading().compare(RECENT_MS, None, &known)?, known))
        });
        let (found, known) = compared.await?;
        if matches!(found.coverage, Coverage::CatchingUp(_)) {
            return Ok(());
        }
        let (state, found) = (self.state.clone(), found.breakaways);
        holdline_metrics::stats_anomalies().set(found.len() as f64);
        self.breakaways.send_replace(Some(found.clone()));
        if found != known {
            told(offload(&self.tasks, move || fold::keep_breakaways(&state, &found)).await)?;
        }
        Ok(())
    }

    async fn advance<T: Send + 'static>(
        &self,
        is_asked: bool,
        look: impl FnOnce(&CdrFold) -> Result<T, StateError> + Send + 'static,
    ) -> Result<T, ClusterApiError> {
        let mut turn = Arc::clone(&self.fold).lock_owned().await;
        let (state, clock) = (self.state.clone(), self.clock.clone());
        let fetched = offload(&self.tasks, move || {
            let fold = turn.take().map_or_else(|| CdrFold::open(state, clock), Ok)?;
            let lot = turn.insert(fold).fetch(is_asked)?;
            Ok((turn, lot))
        });
        let (mut turn, lot) = told(fetched.await)?;
        let looked = low_priority(&self.tasks, move || {
            let fold = turn.as_mut().expect("it was opened under the same lock");
            lot.map_or(Ok(()), |lot| fold.count(lot))?;
            let seen = look(fold)?;
            Ok((turn, seen))
        });
        let (mut turn, seen) = told(looked.await)?;
        if turn.as_ref().is_some_and(CdrFold::is_saving) {
            told(
                offload(&self.tasks, move || turn.as_mut().map_or(Ok(()), CdrFold::save_some))
                    .await,
            )?;
        }
        Ok(seen)
    }
}

fn told<T, E>(done: Result<Result<T, StateError>, E>) -> Result<T, ClusterApiError> {
    done.map_err(|_| ClusterApiError::Stopping)?
        .map_err(|error| ClusterApiError::Unreadable(Box::new(error)))
}

const FOLD_EVERY: Duration = Duration::from_secs(2);
const JUDGE_EVERY_MS: u64 = 30_000;
const AFTER_FAILURE: Duration = Duration::from_secs(60);

/// The pace of catching up: 20,000 records a second at most.
const BETWEEN_LOTS: Duration = Duration::from_millis(100);
