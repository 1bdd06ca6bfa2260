//! CDR maintenance: every node indexes its own CDRs, and the leader records lost ones and purges
//! those that are older than the retention period.

use std::sync::Arc;
use std::time::Duration;

use holdline_model::{CdrCommand, Command};
use holdline_raft::{RaftHandle, low_priority, offload, throttled};
use holdline_runtime::clock::Clock;
use holdline_storage::{IndexState, StateError, StateReader};
use tokio_util::task::TaskTracker;
use tracing::{error, warn};

use crate::cdr_purge::{CdrPurger, PurgeBy};

/// The task that indexes and purges CDRs.
#[derive(Debug)]
pub(crate) struct CdrMaintenance {
    pub(crate) raft: RaftHandle,
    pub(crate) state: StateReader,
    pub(crate) clock: Clock,
    pub(crate) tasks: TaskTracker,
    pub(crate) purger: Arc<CdrPurger>,
}

/// Runs the maintenance loop.
pub(crate) async fn run(maintenance: CdrMaintenance) {
    let mut purged_at = maintenance.clock.monotonic();
    let mut steps = 0_u32;
    let mut is_backlog = false;
    let mut gaps = Vec::new();
    loop {
        if steps == 0 || is_backlog {
            tokio::time::sleep(INDEX_EVERY).await;
        }
        // The index waits while a gap shrinks. Each checkpoint of a backfill adds a tiny file to
        // the index table, and every few of them would have RocksDB rewrite the index.
        let earlier_gaps = std::mem::replace(&mut gaps, maintenance.state.cdr_gaps());
        let is_filling = !gaps.is_empty() && gaps != earlier_gaps;
        is_backlog = (steps >= BACKLOG_FROM || !gaps.is_empty())
            && maintenance.raft.has_free_space(BACKLOG_FREE_BYTES).await;
        let has_more = !is_filling && maintenance.index(is_backlog).await;
        steps = if has_more { steps.saturating_add(1) } else { 0 };
        if maintenance.clock.is_set() && maintenance.raft.leadership().borrow().is_me {
            maintenance.raft.record_lost_cdrs(maintenance.clock.utc()).await;
            maintenance.raft.record_loaded_cdrs().await;
        }
        let now = maintenance.clock.monotonic();
        if now.saturating_duration_since(purged_at) >= PURGE_EVERY {
            purged_at = now;
            if maintenance.raft.knows_time() && maintenance.raft.leadership().borrow().is_me {
                maintenance.purge_old().await;
            }
        }
    }
}

impl CdrMaintenance {
    /// Indexes one batch, a large one if there is a backlog, and returns whether more remain
    /// before the first gap.
    async fn index(&self, is_backlog: bool) -> bool {
        if !self.raft.has_space_for_cdrs().await {
            return false;
        }
        let batch = if is_backlog {
            self.index_backlog().await
        } else {
            let state = self.state.clone();
            throttled(&self.tasks, move || state.index_cdrs(INDEX_BATCH)).await.ok()
        };
        match batch {
            Some(Ok(batch)) => {
                holdline_metrics::cdrs_processed_total("index").increment(batch.indexed as u64);
                batch.more
            }
            Some(Err(error)) => {
                error!(event = "cdr.index_failed", %error, "cannot write the CDR index");
                false
            }
            None => false,
        }
    }

    /// Indexes one batch of the backlog. Returns `None` if the node is stopping.
    async fn index_backlog(&self) -> Option<Result<IndexState, StateError>> {
        let sorter = self.state.clone();
        let state = self.state.clone();
        let sorted =
            low_priority(&self.tasks, move || sorter.sort_cdr_backlog(BACKLOG_BATCH)).await.ok()?;
        offload(&self.tasks, move || state.index_cdr_backlog(sorted?)).await.ok()
    }

    /// Purges the expired CDRs.
    async fn purge_old(&self) {
        let retention = self.state.cdr_retention();
        // Delete nothing under a retention period that may still be rolled back.
        if self.state.config().is_some_and(|config| config.confirm_by.is_some()) {
            return;
        }
        let clock = self.clock.read();
        if let Some(pending) = retention.pending.filter(|pending| pending.due <= clock.now) {
            // A failure is retried in the next round, which also purges with the new retention.
            let shorten = Command::Cdr(CdrCommand::Shorten { at: clock.now });
            if self.raft.propose(&shorten).await.is_ok() {
                let retention_s = pending.keep_ms / 1_000;
                warn!(
                    event = "cdr.retention_shortened",
                    retention_s, "the shorter CDR retention is now in effect"
                );
            }
            return;
        }
        if let Some(cutoff) = retention.cutoff(clock.now)
            && let Err(error) = self.purger.purge(cutoff, PurgeBy::Retention).await
        {
            warn!(event = "cdr.purge_failed", %error, "cannot purge expired CDRs; retrying");
        }
    }
}

/// How often to check for unindexed CDRs.
const INDEX_EVERY: Duration = Duration::from_secs(1);

/// How often the leader checks for expired CDRs.
const PURGE_EVERY: Duration = Duration::from_secs(10);

/// The number of CDRs indexed in one step.
const INDEX_BATCH: usize = 64;

/// The number of consecutive steps after which the remaining CDRs are treated as a backlog.
const BACKLOG_FROM: u32 = 256;

/// The number of backlog CDRs indexed into one file, of about 20 MB.
const BACKLOG_BATCH: usize = 200_000;

/// The free space needed for backlog files, a flush and a merge. With less, a backlog is indexed in
/// small steps.
const BACKLOG_FREE_BYTES: u64 = 1 << 30;
