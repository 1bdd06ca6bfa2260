//! Keeps call detail records findable and their number bounded: makes the index, and, where this node
//! leads, has records purged that are older than the retention.
//!
//! Whoever leads looks which records are old enough; that they go is an entry of the log, so they go
//! at the same place everywhere. A purge that was decided by a retention, or a floor, that is no more
//! does nothing, so one that is late or repeated does no harm.

use std::time::Duration;

use holdline_model::{CdrCommand, CdrId, Command, Millis, PurgeCdrs, limits};
use holdline_raft::{RaftHandle, low_priority, offload, throttled};
use holdline_storage::{IndexState, OldestCdrs, StateError, StateReader};
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;
use tracing::{error, info, warn};

use crate::clock::Clock;

/// What the task needs.
#[derive(Debug)]
pub(crate) struct CdrMaintenance {
    pub(crate) raft: RaftHandle,
    pub(crate) state: StateReader,
    pub(crate) clock: Clock,
    pub(crate) tasks: TaskTracker,
}

/// Runs until `stop` is cancelled.
pub(crate) async fn run(maintenance: CdrMaintenance, stop: CancellationToken) {
    let (mut purged_at, mut compacted_at) = (maintenance.clock.monotonic(), maintenance.clock.monotonic());
    let mut compacted = maintenance.state.cdr_retention().floor;
    let (mut steps, mut is_backlog, mut peak_bytes) =
        (0_u32, false, maintenance.state.estimated_cdr_bytes());
    loop {
        if steps == 0 || is_backlog {
            stop.run_until_cancelled(tokio::time::sleep(INDEX_EVERY)).await;
        }
        if stop.is_cancelled() {
            return;
        }
        is_backlog = steps >= BACKLOG_FROM && maintenance.raft.has_free_space(BACKLOG_FREE_BYTES).await;
        steps = if maintenance.index(is_backlog).await { steps.saturating_add(1) } else { 0 };
        let now = maintenance.clock.monotonic();
        if now.saturating_duration_since(purged_at) >= PURGE_EVERY {
            purged_at = now;
            peak_bytes = peak_bytes.max(maintenance.state.estimated_cdr_bytes());
            if maintenance.clock.is_set() && maintenance.raft.leadership().borrow().is_me {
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
                (compacted, peak_bytes) = (floor, bytes);
            }
        }
    }
}

impl CdrMaintenance {
    /// Indexes a few records, or many of a backlog; whether there are more. Those that are lacking are fetched first.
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
                holdline_metrics::cdrs_indexed_total().increment(batch.indexed as u64);
                batch.more
            }
            Some(Err(error)) => {
                error!(event = "cdr.index_failed", %error, "cannot write the CDR index");
                false
            }
            None => false,
        }
    }

    /// `None`: the node is stopping.
    async fn index_backlog(&self) -> Option<Result<IndexState, StateError>> {
        let (sorter, state) = (self.state.clone(), self.state.clone());
        let sorted = low_priority(&self.tasks, move || sorter.sort_cdr_backlog(BACKLOG_BATCH)).await.ok()?;
        offload(&self.tasks, move || state.index_cdr_backlog(sorted?)).await.ok()
    }

    /// Has those purged that are too old, a bounded lot an entry, as long as there are whole lots.
    async fn purge_old(&self) {
        let retention = self.state.cdr_retention();
        holdline_metrics::cdr_sinks().set(count(retention.sinks.len()));
        // A retention that may yet be taken back removes nothing.
        if retention.keep_ms == 0 || self.state.config().is_some_and(|it| it.confirm_by.is_some()) {
            return;
        }
        let now = self.clock.now();
        let cutoff = Millis(self.clock.for_removal().0.saturating_sub(retention.keep_ms));
        loop {
            match purge(&self.raft, &self.state, &self.tasks, cutoff, false, now).await {
                Ok(PurgedBatch { records, .. }) if records < PURGE_BATCH => return,
                Ok(_) => {}
                Err(error) => {
                    warn!(event = "cdr.purge_failed", %error, "cannot purge expired CDRs; retrying");
                    return;
                }
            }
        }
    }

    /// Gives back the room of purged records, and that of their index if it pays. Takes, and returns, how large the
    /// records have been at most since the index was written anew; `None` if there is no room for that yet.
    async fn compact(&self, peak_bytes: u64) -> Option<u64> {
        self.compact_by(StateReader::compact_cdrs).await;
        let bytes = self.state.estimated_cdr_bytes();
        match index_compaction_space(peak_bytes, bytes) {
            Some(space) if self.raft.has_free_space(space).await => {
                self.compact_by(StateReader::compact_cdr_index).await;
                Some(bytes)
            }
            Some(_) => None,
            None => Some(peak_bytes),
        }
    }

    async fn compact_by(&self, compact: fn(&StateReader) -> Result<(), StateError>) {
        let state = self.state.clone();
        if let Ok(Err(error)) = low_priority(&self.tasks, move || compact(&state)).await {
            error!(event = "cdr.compaction_failed", %error, "compaction failed, so purged CDRs still use disk space");
        }
    }
}

/// The room that writing the index anew takes, if that pays: when the records have shrunk by a tenth. Where they go as
/// they come, RocksDB's own compactions drop their entries. PURE.
fn index_compaction_space(peak_bytes: u64, bytes: u64) -> Option<u64> {
    (bytes < peak_bytes - peak_bytes / 10).then_some(bytes.min(LARGEST_COMPACTION_BYTES))
}

/// What a purge took.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct PurgedBatch {
    /// How many records.
    pub(crate) records: usize,
    /// The entry that took them, if any.
    pub(crate) index: Option<u64>,
}

/// Why a lot was not purged.
#[derive(Debug, thiserror::Error)]
pub(crate) enum PurgeError {
    /// The records cannot be looked at.
    #[error(transparent)]
    State(#[from] StateError),
    /// The node is stopping.
    #[error("this node is stopping")]
    Stopping,
    /// It was not decided.
    #[error(transparent)]
    Propose(#[from] holdline_raft::ProposeError),
    /// It was decided that nothing happens.
    #[error("{0}")]
    Rejected(holdline_model::Rejection),
    /// The reply is not one to this command.
    #[error("the outcome is unknown")]
    Unknown,
}

/// Has a lot of the oldest records purged, of calls that ended before `cutoff`.
pub(crate) async fn purge(
    raft: &RaftHandle,
    state: &StateReader,
    tasks: &TaskTracker,
    cutoff: Millis,
    forced: bool,
    at: Millis,
) -> Result<PurgedBatch, PurgeError> {
    let retention = state.cdr_retention();
    let last = retention.slowest().map(|sink| sink.cursor).filter(|_| !forced);
    let reader = state.clone();
    // What no node has any more is given up by force only.
    let scan = move || reader.oldest_cdrs(cutoff, last, PURGE_BATCH, forced);
    let found = offload(tasks, scan).await.map_err(|_| PurgeError::Stopping)?;
    let OldestCdrs { before, records } = found?;
    if records == 0 {
        return Ok(PurgedBatch { records: 0, index: None });
    }
    let (floor, version) = (retention.floor, retention.version);
    let purge = PurgeCdrs { before, records, floor, version, forced, at };
    let reply = raft.propose(&Command::Cdr(CdrCommand::Purge(purge))).await?;
    let index = reply.entry().ok_or(PurgeError::Unknown)?.map_err(PurgeError::Rejected)?;
    holdline_metrics::cdrs_purged_total().increment(u64::from(records));
    info!(event = "cdr.purged", records, %before, forced, "expired CDRs purged");
    wait_for_floor(state, before).await;
    Ok(PurgedBatch { records: records as usize, index: Some(index) })
}

/// Until this node has applied a purge, the next lot would be decided by an old floor.
async fn wait_for_floor(state: &StateReader, floor: CdrId) {
    for _ in 0..FLOOR_POLLS {
        if state.cdr_retention().floor >= floor {
            return;
        }
        tokio::time::sleep(FLOOR_POLL_INTERVAL).await;
    }
}

#[expect(clippy::cast_precision_loss, reason = "far below 2^52")]
const fn count(number: usize) -> f64 {
    number as f64
}

/// How often it is looked for records that are not indexed.
const INDEX_EVERY: Duration = Duration::from_secs(1);

/// How often the leader looks for records that are too old.
const PURGE_EVERY: Duration = Duration::from_secs(10);

/// How often the room of purged records is given back, at most.
const COMPACT_EVERY: Duration = Duration::from_secs(3_600);

/// What RocksDB writes before it frees anything: 25 files of 64 MiB, and what overlaps them.
const LARGEST_COMPACTION_BYTES: u64 = 4 << 30;

/// Records that are indexed in one step.
const INDEX_BATCH: usize = 64;

/// After so many steps without an end, what is left is a backlog.
const BACKLOG_FROM: u32 = 256;

/// Records of a backlog in one file, of some 10 MB.
const BACKLOG_BATCH: usize = 100_000;

/// For such files, a flush and a merge; with less, a backlog is indexed in small steps.
const BACKLOG_FREE_BYTES: u64 = 1 << 30;

/// Between two looks at the floor.
const FLOOR_POLL_INTERVAL: Duration = Duration::from_millis(10);

/// How often it is looked whether a purge is applied here.
const FLOOR_POLLS: u32 = 100;

/// Records in a lot.
const PURGE_BATCH: usize = {
    assert!(4_096 <= limits::PURGE_LIMIT, "a batch must fit into one purge entry");
    4_096
};

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_index_is_written_anew_after_a_large_purge_and_not_every_hour() {
        const GIB: u64 = 1 << 30;
        assert_eq!(index_compaction_space(100 * GIB, 100 * GIB), None);
        assert_eq!(index_compaction_space(100 * GIB, 91 * GIB), None);
        assert_eq!(index_compaction_space(100 * GIB, 89 * GIB), Some(4 * GIB));
        assert_eq!(index_compaction_space(100 * GIB, GIB), Some(GIB));
    }
}
