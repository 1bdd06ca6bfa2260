//! Purges CDRs, and returns their disk space.
//!
//! One log entry raises the floor, whatever the number of CDRs. A purge that is based on an outdated
//! retention or floor has no effect, so a late or duplicate one is harmless. Each node then frees
//! the space on its own. That job only compares the replicated floor with the one that it last
//! finished, so it continues after a restart, and on a node that was down.

use std::sync::Arc;
use std::time::Duration;

use holdline_api::{NodePurgeView, PurgeState};
use holdline_model::{CdrCommand, CdrCursor, CdrCutoff, CdrId, Command, PurgeCdrs};
use holdline_runtime::{Replica, ReplicaError};
use holdline_storage::{CdrReadError, OldestCdrs, StateReader};
use parking_lot::Mutex;
use tracing::{error, info};

/// Who decided a purge.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PurgeBy {
    Retention,
    /// With `forced`, CDRs that a sink or consumer has not read are purged too.
    Administrator {
        forced: bool,
    },
}

/// Purges CDRs, and frees their space on this node.
#[derive(Debug)]
pub struct CdrPurger {
    pub(crate) replica: Replica,
    /// The floor of the last attempt to free space, and what it had to wait for.
    pub(crate) obstacle: Mutex<Option<(CdrId, PurgeState)>>,
}

impl CdrPurger {
    /// Finds the CDRs that [`Self::purge`] would remove now.
    ///
    /// # Errors
    /// Fails if the CDRs cannot be read, or an administrator's purge ends at CDRs that this node lacks.
    pub async fn purgeable(
        &self,
        cutoff: CdrCutoff,
        by: PurgeBy,
    ) -> Result<OldestCdrs, ReplicaError> {
        let forced = by == PurgeBy::Administrator { forced: true };
        let retention = self.replica.state.cdr_retention();
        let last = retention.slowest().map(CdrCursor::holds_after).filter(|_| !forced);
        let limit = if by == PurgeBy::Retention { MAX_READ_CDRS } else { usize::MAX };
        let find = move |state: &StateReader| state.oldest_cdrs(cutoff, last, limit, forced);
        let oldest = self.replica.run_low_priority(find).await??;
        let Some(gap) = oldest.gap.filter(|_| by != PurgeBy::Retention) else { return Ok(oldest) };
        let is_awaited = retention.awaited.iter().any(|range| range.contains(gap.from));
        let error =
            if is_awaited { CdrReadError::Awaited(gap) } else { CdrReadError::Missing(gap) };
        Err(error.into())
    }

    /// Purges the oldest CDRs that `cutoff` includes, and returns their number once that is
    /// committed.
    ///
    /// # Errors
    /// As for [`Self::purgeable`], or if the purge is rejected or cannot be committed.
    pub async fn purge(&self, cutoff: CdrCutoff, by: PurgeBy) -> Result<u64, ReplicaError> {
        let retention = self.replica.state.cdr_retention();
        let OldestCdrs { before, records, .. } = self.purgeable(cutoff, by).await?;
        let manual = by != PurgeBy::Retention;
        // An administrator also gets the space of what the retention has already purged.
        if records == 0 && !(manual && retention.manual_floor < before) {
            return Ok(0);
        }
        let forced = by == PurgeBy::Administrator { forced: true };
        let floor = retention.floor;
        let version = retention.version;
        let at = self.replica.clock.utc();
        let purge = PurgeCdrs { before, records, floor, version, forced, manual, at };
        self.replica.committed(&Command::Cdr(CdrCommand::Purge(purge))).await?;
        holdline_metrics::cdrs_processed_total("purge").increment(records);
        info!(event = "cdr.purged", records, %before, forced, "old CDRs purged");
        Ok(records)
    }

    /// Returns how far this node is with freeing the space of the CDRs before `floor`.
    pub(crate) async fn own_progress(&self, floor: CdrId) -> Result<NodePurgeView, ReplicaError> {
        let space = self.replica.read(StateReader::purged_space).await?;
        let state = if space.freed_before >= floor {
            PurgeState::Done
        } else {
            let obstacle = self.obstacle.lock().filter(|(attempted, _)| *attempted >= floor);
            obstacle.map_or(PurgeState::Freeing, |(_, state)| state)
        };
        Ok(NodePurgeView { node: self.replica.node.0, state, remaining_bytes: Some(space.bytes) })
    }

    /// Frees the space of purged CDRs: at once after an administrator's purge or a large one, and
    /// otherwise every [`FREE_EVERY`]. Never returns.
    pub(crate) async fn run(self: Arc<Self>) {
        let Replica { state, clock, .. } = &self.replica;
        let mut freed_at = clock.monotonic();
        // A restart may have interrupted the job for a large purge.
        let mut freed_records = 0;
        let mut freed_before = CdrId::default();
        let mut job = None;
        loop {
            tokio::time::sleep(POLL_INTERVAL).await;
            let retention = state.cdr_retention();
            let now = clock.monotonic();
            let is_due = retention.manual_floor > freed_before
                || retention.purged.saturating_sub(freed_records) >= LARGE_PURGE_CDRS
                || now.saturating_duration_since(freed_at) >= FREE_EVERY;
            if retention.floor <= freed_before || !is_due {
                continue;
            }
            match self.free(&mut job).await {
                Ok(Some(floor)) => {
                    freed_at = now;
                    freed_records = retention.purged;
                    freed_before = floor;
                }
                Ok(None) | Err(ReplicaError::Stopping) => {}
                Err(error) => {
                    error!(
                        event = "cdr.compaction_failed", %error,
                        "cannot free the disk space of purged CDRs; retrying"
                    );
                    tokio::time::sleep(RETRY_DELAY).await;
                }
            }
        }
    }

    /// Returns the floor below which all space is free, or `None` if the job has to wait. `job`
    /// keeps its progress meanwhile, so that waiting writes nothing.
    async fn free(&self, job: &mut Option<Job>) -> Result<Option<CdrId>, ReplicaError> {
        let replica = &self.replica;
        let retention = replica.state.cdr_retention();
        let before = replica.read(StateReader::purged_space).await?;
        if before.freed_before >= retention.floor {
            return Ok(Some(before.freed_before));
        }
        let is_manual = retention.manual_floor > before.freed_before;
        // On a full disk, a checkpoint may stop the node. That risk needs something to gain.
        if !is_manual && before.bytes < FILE_BYTES && !replica.raft.has_free_space(1).await {
            return Ok(None);
        }
        let is_current = |job: &Job| {
            job.floor >= retention.manual_floor
                && retention.purged.saturating_sub(job.records) < LARGE_PURGE_CDRS
        };
        let current = if let Some(current) = job.take().filter(is_current) {
            job.insert(current)
        } else {
            // Not postponed on a full disk like other checkpoints: it is the only way to free space.
            let floor = replica.read(StateReader::flush_purge).await?;
            job.insert(Job { floor, records: retention.purged, step: Step::DropFiles })
        };
        let floor = current.floor;
        if current.step == Step::DropFiles {
            if !replica.read(move |state| state.drop_cdr_files(floor)).await? {
                *self.obstacle.lock() = Some((floor, PurgeState::WaitingForReader));
                return Ok(None);
            }
            current.step = Step::CompactCdrs;
        }
        if current.step == Step::CompactCdrs {
            if !self.compact(floor, false, before.compaction_bytes).await? {
                return Ok(None);
            }
            current.step = Step::CompactIndex;
        }
        // Otherwise RocksDB's own compactions clean up the index segment that contains the floor.
        if is_manual && !self.compact(floor, true, before.index_compaction_bytes).await? {
            return Ok(None);
        }
        replica.read(move |state| state.finish_purge(floor)).await?;
        *job = None;
        info!(event = "cdr.space_freed", before = %floor, "freed the disk space of purged CDRs");
        Ok(Some(floor))
    }

    /// Compacts and returns true, unless the disk has less than `bytes` free.
    async fn compact(
        &self,
        floor: CdrId,
        with_index: bool,
        bytes: u64,
    ) -> Result<bool, ReplicaError> {
        // A compaction that runs out of space would stop the node.
        let has_space = self.replica.raft.has_space_to_compact(bytes).await;
        *self.obstacle.lock() = (!has_space).then_some((floor, PurgeState::NeedsSpace));
        if has_space {
            let compact = move |state: &StateReader| state.compact_cdrs(floor, with_index);
            self.replica.run_low_priority(compact).await??;
        }
        Ok(has_space)
    }
}

/// An unfinished attempt to free space.
#[derive(Clone, Copy, Debug)]
struct Job {
    /// The floor of its checkpoint.
    floor: CdrId,
    /// The total number of purged CDRs when it began.
    records: u64,
    step: Step,
}

/// What a job does next. Each step frees space that the following one may need.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Step {
    DropFiles,
    CompactCdrs,
    CompactIndex,
}

/// The size of one of RocksDB's files.
const FILE_BYTES: u64 = 64 << 20;

const POLL_INTERVAL: Duration = Duration::from_millis(500);

const RETRY_DELAY: Duration = Duration::from_secs(10);

/// How often the space of the retention's small purges is freed.
const FREE_EVERY: Duration = Duration::from_secs(3_600);

/// The number of purged CDRs that fill a few files, and whose space is therefore freed earlier.
const LARGE_PURGE_CDRS: u64 = 1_000_000;

/// The most CDRs that one purge by the retention reads. It skips most of those that are indexed.
const MAX_READ_CDRS: usize = 1_000_000;
