//! CDR maintenance: every node indexes its own CDRs, and the leader records lost ones and purges
//! those that are older than the retention period.
//!
//! The leader selects the expired records and proposes the purge as a log entry, so all nodes
//! delete the same records at the same log position. A purge based on an outdated retention or
//! floor has no effect, so a late or duplicate one is harmless.

use std::time::Duration;

use holdline_model::{CdrCommand, CdrCutoff, CdrId, Command, Millis, PurgeCdrs, limits};
use holdline_raft::{RaftHandle, low_priority, offload, throttled};
use holdline_replica::{Replica, ReplicaError};
use holdline_storage::{IndexState, OldestCdrs, StateError, StateReader};
use holdline_switch::clock::Clock;
use tokio_util::task::TaskTracker;
use tracing::{error, info, warn};

/// The task that indexes, purges and compacts CDRs.
#[derive(Debug)]
pub(crate) struct CdrMaintenance {
    pub(crate) raft: RaftHandle,
    pub(crate) state: StateReader,
    pub(crate) clock: Clock,
    pub(crate) tasks: TaskTracker,
}

/// Runs the maintenance loop.
pub(crate) async fn run(maintenance: CdrMaintenance) {
    let mut purged_at = maintenance.clock.monotonic();
    let mut compacted_at = maintenance.clock.monotonic();
    let mut compacted = maintenance.state.cdr_retention().floor;
    let mut steps = 0_u32;
    let mut is_backlog = false;
    let mut peak_bytes = maintenance.state.estimated_cdr_bytes();
    loop {
        if steps == 0 || is_backlog {
            tokio::time::sleep(INDEX_EVERY).await;
        }
        is_backlog =
            steps >= BACKLOG_FROM && maintenance.raft.has_free_space(BACKLOG_FREE_BYTES).await;
        steps = if maintenance.index(is_backlog).await { steps.saturating_add(1) } else { 0 };
        if maintenance.clock.is_set() && maintenance.raft.leadership().borrow().is_me {
            maintenance.raft.record_lost_cdrs(maintenance.clock.utc()).await;
        }
        let now = maintenance.clock.monotonic();
        if now.saturating_duration_since(purged_at) >= PURGE_EVERY {
            purged_at = now;
            peak_bytes = peak_bytes.max(maintenance.state.estimated_cdr_bytes());
            if maintenance.raft.knows_time() && maintenance.raft.leadership().borrow().is_me {
                maintenance.purge_old().await;
            }
        }
        let floor = maintenance.state.cdr_retention().floor;
        if floor > compacted
            && now.saturating_duration_since(compacted_at) >= COMPACT_EVERY
            && maintenance.raft.has_free_space(1).await
        {
            compacted_at = now;
            if let Some(bytes) = maintenance.compact(peak_bytes).await {
                compacted = floor;
                peak_bytes = bytes;
            }
        }
    }
}

impl CdrMaintenance {
    /// Indexes one batch, a large one if there is a backlog, and returns whether more remain. Does
    /// nothing until missing CDRs have been fetched.
    async fn index(&self, is_backlog: bool) -> bool {
        if !self.state.cdr_gaps().is_empty() || !self.raft.has_free_space(1).await {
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

    /// Purges expired CDRs, one bounded batch per log entry, until a batch is not full.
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
        // The retention is read again for each batch, so that lengthening it stops a long purge.
        while let Some(cutoff) = self.state.cdr_retention().cutoff(clock.now) {
            match purge(&self.raft, &self.state, &self.tasks, cutoff, false, clock.utc()).await {
                Ok(records) if records < PURGE_BATCH => return,
                Ok(_) => {}
                Err(error) => {
                    warn!(event = "cdr.purge_failed", %error, "cannot purge expired CDRs; retrying");
                    return;
                }
            }
        }
    }

    /// Reclaims the disk space of purged CDRs, and of their index if that is worthwhile. Takes and
    /// returns the peak size of the CDRs since the index was last compacted. Returns `None` if
    /// there is not enough free space to compact the index, or if the node is stopping.
    async fn compact(&self, peak_bytes: u64) -> Option<u64> {
        // Compaction sees only checkpoints, and apply would wait for one at a low priority.
        let state = self.state.clone();
        if let Err(error) = offload(&self.tasks, move || state.flush_cdrs()).await.ok()? {
            error!(event = "cdr.compaction_failed", %error, "cannot write a checkpoint");
            return None;
        }
        self.run_compaction(StateReader::compact_cdrs).await;
        let bytes = self.state.estimated_cdr_bytes();
        match index_compaction_space(peak_bytes, bytes) {
            Some(space) if self.raft.has_free_space(space).await => {
                self.run_compaction(StateReader::compact_cdr_index).await;
                Some(bytes)
            }
            Some(_) => None,
            None => Some(peak_bytes),
        }
    }

    async fn run_compaction(&self, compact: fn(&StateReader) -> Result<(), StateError>) {
        let state = self.state.clone();
        if let Ok(Err(error)) = low_priority(&self.tasks, move || compact(&state)).await {
            error!(event = "cdr.compaction_failed", %error, "compaction failed, so purged CDRs still use disk space");
        }
    }
}

/// Returns the free space needed to compact the index, or `None` unless the CDRs have shrunk by a
/// tenth. In a steady state, RocksDB's own compactions drop the stale index entries.
fn index_compaction_space(peak_bytes: u64, bytes: u64) -> Option<u64> {
    (bytes < peak_bytes - peak_bytes / 10).then_some(bytes.min(LARGEST_COMPACTION_BYTES))
}

/// Purges the CDRs that `cutoff` includes, in bounded batches, and returns their number. With
/// `forced`, it also purges CDRs that a sink has not consumed.
pub async fn purge_cdrs(
    replica: &Replica,
    cutoff: CdrCutoff,
    forced: bool,
) -> Result<u64, ReplicaError> {
    let Replica { raft, state, clock, tasks, .. } = replica;
    let at = clock.utc();
    let mut purged = 0;
    loop {
        match purge(raft, state, tasks, cutoff, forced, at).await? {
            0 => return Ok(purged),
            records => purged += records as u64,
        }
    }
}

/// Purges one batch of the oldest CDRs that `cutoff` includes, and returns their number.
async fn purge(
    raft: &RaftHandle,
    state: &StateReader,
    tasks: &TaskTracker,
    cutoff: CdrCutoff,
    forced: bool,
    at: Millis,
) -> Result<usize, ReplicaError> {
    let retention = state.cdr_retention();
    let last = retention.slowest().map(holdline_model::CdrCursor::holds_after).filter(|_| !forced);
    let reader = state.clone();
    // Only a forced purge skips CDRs that this node has not fetched.
    let scan = move || reader.oldest_cdrs(cutoff, last, PURGE_BATCH, forced);
    let found = offload(tasks, scan).await.map_err(|_| ReplicaError::Stopping)?;
    let OldestCdrs { before, records } = found?;
    if records == 0 {
        return Ok(0);
    }
    let floor = retention.floor;
    let version = retention.version;
    let purge = PurgeCdrs { before, records, floor, version, forced, at };
    let reply = raft.propose(&Command::Cdr(CdrCommand::Purge(purge))).await?;
    reply.entry().ok_or(ReplicaError::Undecided)??;
    holdline_metrics::cdrs_processed_total("purge").increment(u64::from(records));
    info!(event = "cdr.purged", records, %before, forced, "expired CDRs purged");
    wait_for_floor(state, before).await;
    Ok(records as usize)
}

/// Waits until this node has applied a purge, so that the next batch is not based on the old floor.
async fn wait_for_floor(state: &StateReader, floor: CdrId) {
    for _ in 0..FLOOR_POLLS {
        if state.cdr_retention().floor >= floor {
            return;
        }
        tokio::time::sleep(FLOOR_POLL_INTERVAL).await;
    }
}

/// How often to check for unindexed CDRs.
const INDEX_EVERY: Duration = Duration::from_secs(1);

/// How often the leader checks for expired CDRs.
const PURGE_EVERY: Duration = Duration::from_secs(10);

/// The minimum interval between compactions.
const COMPACT_EVERY: Duration = Duration::from_secs(3_600);

/// The most that RocksDB writes before it frees any space: 25 files of 64 MiB plus the files that
/// overlap them.
const LARGEST_COMPACTION_BYTES: u64 = 4 << 30;

/// The number of CDRs indexed in one step.
const INDEX_BATCH: usize = 64;

/// The number of consecutive steps after which the remaining CDRs are treated as a backlog.
const BACKLOG_FROM: u32 = 256;

/// The number of backlog CDRs indexed into one file, of about 10 MB.
const BACKLOG_BATCH: usize = 100_000;

/// The free space needed for backlog files, a flush and a merge. With less, a backlog is indexed in
/// small steps.
const BACKLOG_FREE_BYTES: u64 = 1 << 30;

const FLOOR_POLL_INTERVAL: Duration = Duration::from_millis(10);

/// The maximum number of checks for whether a purge has been applied locally.
const FLOOR_POLLS: u32 = 100;

/// The maximum number of CDRs purged by one log entry.
const PURGE_BATCH: usize = {
    assert!(4_096 <= limits::PURGE_LIMIT, "a batch must fit into one purge entry");
    4_096
};

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn compacts_the_index_only_after_a_large_purge() {
        const GIB: u64 = 1 << 30;
        assert_eq!(index_compaction_space(100 * GIB, 100 * GIB), None);
        assert_eq!(index_compaction_space(100 * GIB, 91 * GIB), None);
        assert_eq!(index_compaction_space(100 * GIB, 89 * GIB), Some(4 * GIB));
        assert_eq!(index_compaction_space(100 * GIB, GIB), Some(GIB));
    }
}
