//! Figures of calls: the task that folds this node's call detail records into rollups, and reads of them.
//!
//! What shares a lock with apply is fetched on an ordinary thread ([`lot`]). Counting and answering happen on one
//! that yields to all others, one piece of work at a time.

mod fold;
mod lot;
mod meters;

use std::sync::Arc;
use std::time::Duration;

use holdline_admin::cluster_api::ClusterApiError;
use holdline_raft::{aside, offload};
use holdline_stats::{Breakaway, Coverage, RECENT_MS, Reading};
use holdline_storage::{StateError, StateReader};
use metrics::gauge;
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
    breakaways: watch::Sender<Option<Vec<Breakaway>>>,
}

impl FigureKeeper {
    /// Starts the task, which ends when `halt` is cancelled.
    pub(crate) fn start(
        context: &NodeContext,
        state: StateReader,
        halt: &CancellationToken,
    ) -> Arc<Self> {
        let (clock, tasks) = (context.clock.clone(), context.tasks.clone());
        let (fold, breakaways) = Default::default();
        let keeper = Arc::new(Self { state, clock, tasks, fold, breakaways });
        context.tasks.spawn(halt.clone().run_until_cancelled_owned(Arc::clone(&keeper).run()));
        keeper
    }

    /// As last judged; `None` before that, and while records are lacking.
    pub(crate) fn breakaways(&self) -> Option<Vec<Breakaway>> {
        self.breakaways.borrow().clone()
    }

    /// Looks at all calls, those that are up included. Cancel-safe.
    pub(crate) async fn read<T: Send + 'static>(
        &self,
        look: impl FnOnce(Reading<'_, DiskRollups>) -> Result<T, StateError> + Send + 'static,
    ) -> Result<T, ClusterApiError> {
        self.advance(true, look).await
    }

    async fn run(self: Arc<Self>) {
        self.clock.wait_until_set().await;
        let (mut pause, mut judged_ms, mut known) = (FOLD_EVERY, None, Vec::new());
        loop {
            tokio::time::sleep(pause).await;
            pause = match self.turn(&mut judged_ms, &mut known).await {
                Ok(pause) => pause,
                Err(ClusterApiError::Stopping) => return,
                Err(error) => {
                    tracing::error!(event = "figures.failed", %error, "figures cannot be counted; trying again");
                    self.breakaways.send_replace(None);
                    AFTER_FAILURE
                }
            };
        }
    }

    /// Counts a lot, and judges if that is due; how long to pause.
    async fn turn(
        &self,
        judged_ms: &mut Option<u64>,
        known: &mut Vec<Breakaway>,
    ) -> Result<Duration, ClusterApiError> {
        let is_behind = self.advance(false, |reading| Ok(reading.is_behind)).await?;
        gauge!("holdline_figures_catching_up").set(u8::from(is_behind));
        if is_behind {
            self.breakaways.send_replace(None);
            return Ok(BETWEEN_LOTS);
        }
        let now_ms = self.clock.elapsed_ms();
        if judged_ms.is_none_or(|then| now_ms >= then + JUDGE_EVERY_MS) {
            let before = known.clone();
            let found = self.read(move |reading| reading.compare(RECENT_MS, None, &before)).await?;
            if !matches!(found.coverage, Coverage::CatchingUp(_)) {
                (*judged_ms, *known) = (Some(now_ms), found.breakaways);
                gauge!("holdline_figures_breakaways").set(known.len() as f64);
                self.breakaways.send_replace(Some(known.clone()));
            }
        }
        Ok(FOLD_EVERY)
    }

    async fn advance<T: Send + 'static>(
        &self,
        is_asked: bool,
        look: impl FnOnce(Reading<'_, DiskRollups>) -> Result<T, StateError> + Send + 'static,
    ) -> Result<T, ClusterApiError> {
        let mut turn = Arc::clone(&self.fold).lock_owned().await;
        let (state, clock) = (self.state.clone(), self.clock.clone());
        let fetched = offload(&self.tasks, move || {
            let fold = turn.take().map_or_else(|| CdrFold::open(state, clock), Ok)?;
            let lot = turn.insert(fold).fetch(is_asked)?;
            Ok((turn, lot))
        });
        let (mut turn, lot) = told(fetched.await)?;
        let looked = aside(&self.tasks, move || {
            let fold = turn.as_mut().expect("it was opened under the same lock");
            lot.map_or(Ok(()), |lot| fold.count(lot))?;
            look(fold.reading())
        });
        told(looked.await)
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
