//! Feeds this node's CDRs into the rollups, and schedules checkpoints. All functions here block.
//!
//! Rollups count CDRs in log order. After a restore the older CDRs arrive last, so *provisional*
//! rollups count the new ones meanwhile. The complete rollups replace them once they have caught up.

use std::collections::BTreeSet;

use holdline_model::rejected::RejectedCounts;
use holdline_model::{CdrId, Millis};
use holdline_runtime::clock::Clock;
use holdline_stats::{
    Anomaly, Carriers, FoldProgress, Resolution, Rollup, RollupStore, Rollups, Seizure, StatsReader,
};
use holdline_storage::{RollupTable, StateError, StateReader};

use super::batch::StatsBatch;
use super::expiry::ExpiryClock;
use super::meters::StatsMeters;

/// The rollups, and the calls that were active at their last update.
#[derive(Debug)]
pub(super) struct CdrFold {
    state: StateReader,
    clock: Clock,
    /// The rollups that queries read.
    rollups: Rollups<DiskRollups>,
    /// Set while `rollups` are provisional.
    recount: Option<Recount>,
    expiry: ExpiryClock,
    meters: StatsMeters,
    live: Vec<Seizure>,
    read_at: Millis,
    /// No new batch is read before this [`Clock::elapsed_ms`], because copying many active calls is
    /// slow.
    fresh_until_ms: u64,
    is_behind: bool,
    /// The first CDR since the last checkpoint, the time at which it was counted, and the number of
    /// CDRs since.
    unsaved: Option<(CdrId, u64, usize)>,
}

/// The complete rollups, while they are behind the provisional ones.
#[derive(Debug)]
struct Recount {
    rollups: Rollups<DiskRollups>,
    /// The CDRs that have been read but not counted.
    batch: Option<StatsBatch>,
    /// Whether the last batch had any CDRs.
    is_advancing: bool,
    /// The number of CDRs since the last checkpoint.
    unsaved: usize,
}

impl CdrFold {
    pub(super) fn open(state: StateReader, clock: Clock) -> Result<Self, StateError> {
        let mut fold = Self {
            rollups: Rollups::open(DiskRollups::new(&state, 0))?,
            recount: None,
            expiry: or_fallback(
                state.rollups().read(EXPIRY_TIER, Millis(0)),
                ExpiryClock::default,
            )?
            .unwrap_or_default(),
            meters: StatsMeters::default(),
            live: Vec::new(),
            read_at: clock.utc(),
            fresh_until_ms: 0,
            is_behind: false,
            unsaved: None,
            state,
            clock,
        };
        let provisional = Rollups::open(DiskRollups::new(&fold.state, PROVISIONAL_TIERS))?;
        if provisional.progress().cursor.is_some() {
            fold.serve(provisional);
        }
        Ok(fold)
    }

    fn serve(&mut self, provisional: Rollups<DiskRollups>) {
        let rollups = std::mem::replace(&mut self.rollups, provisional);
        self.recount = Some(Recount { rollups, batch: None, is_advancing: false, unsaved: 0 });
    }

    /// Starts provisional rollups if this node lacks CDRs that are awaited after a restore.
    fn skip_awaited(&mut self) -> Result<(), StateError> {
        let retention = self.state.cdr_retention();
        let gaps = self.state.cdr_gaps();
        let cursor = self.rollups.progress().cursor;
        // Lost CDRs that have been found are awaited too, but the rollups have passed those.
        let is_ahead = |range: &&holdline_model::CdrRange| cursor < Some(range.to);
        let mut lacking =
            retention.awaited.iter().filter(is_ahead).flat_map(|range| range.clip(&gaps));
        if self.recount.is_none()
            && let Some(backup) = retention.ancestors.last()
            && lacking.any(|range| range.from < backup.end)
        {
            let mut provisional = Rollups::open(DiskRollups::new(&self.state, PROVISIONAL_TIERS))?;
            provisional.skip_purged(backup.end, backup.at);
            self.serve(provisional);
        }
        Ok(())
    }

    /// Counts the batch of the complete rollups, and serves them if they have caught up.
    fn count_restored(&mut self, now: Millis) -> Result<(), StateError> {
        let Some(recount) = &mut self.recount else { return Ok(()) };
        let Some(batch) = recount.batch.take() else { return Ok(()) };
        if let Some(last) = batch.purged {
            let until = batch.cdrs.first().map_or(self.read_at, |cdr| cdr.ended_at);
            recount.rollups.skip_purged(last, until);
        }
        // Later CDRs have yet to pass through the metrics.
        let cursor = self.rollups.progress().cursor;
        let due = batch.cdrs.partition_point(|cdr| Some(cdr.id) <= cursor);
        for cdr in batch.cdrs.iter().take(due) {
            recount.rollups.fold(now, cdr)?;
        }
        recount.is_advancing = due > 0;
        recount.unsaved += due;
        let has_caught_up = due < batch.cdrs.len() || !batch.has_more;
        if (has_caught_up || recount.unsaved >= CHECKPOINT_RECORDS)
            && recount.rollups.begin_checkpoint()
        {
            recount.unsaved = 0;
        }
        if let Some(recount) = self.recount.take_if(|_| has_caught_up) {
            self.rollups = recount.rollups;
            // The progress is in the last tier, and must not outlive the rollups.
            for tier in (0..=FoldProgress::TIER).rev() {
                self.state.rollups().remove_before(PROVISIONAL_TIERS + tier, Millis(u64::MAX))?;
            }
        }
        Ok(())
    }

    pub(super) fn reader(&self) -> StatsReader<'_, DiskRollups> {
        StatsReader {
            rollups: &self.rollups,
            live: &self.live,
            now: self.read_at,
            is_behind: self.is_behind,
            is_provisional: self.recount.is_some(),
        }
    }

    pub(super) fn set_carriers(&mut self, carriers: Carriers) {
        self.meters.carriers = carriers.clone();
        if let Some(recount) = &mut self.recount {
            recount.rollups.set_carriers(carriers.clone());
        }
        self.rollups.set_carriers(carriers);
    }

    pub(super) fn is_saving(&self) -> bool {
        self.rollups.is_saving()
            || self.recount.as_ref().is_some_and(|recount| recount.rollups.is_saving())
    }

    /// Returns whether the next step has work to do even if no call ends.
    pub(super) fn is_busy(&self) -> bool {
        self.is_saving() || self.recount.as_ref().is_some_and(|recount| recount.is_advancing)
    }

    /// Returns whether calls were rejected in the last few minutes.
    pub(super) fn is_rejecting(&self) -> bool {
        self.meters.is_rejecting()
    }

    /// Writes a small part of the checkpoint. A large write would slow down the next sync of the
    /// Raft log.
    pub(super) fn save_some(&mut self) -> Result<(), StateError> {
        let now = self.expiry_date();
        self.rollups.save_some(now, SAVED_AT_ONCE)?;
        if let Some(recount) = &mut self.recount {
            recount.rollups.save_some(now, SAVED_AT_ONCE)?;
        }
        if self.is_saving() || !self.clock.is_set() {
            return Ok(());
        }
        self.state.rollups().write(EXPIRY_TIER, Millis(0), &self.expiry)
    }

    /// Returns the date by which rollups expire. None do until the clock is set.
    fn expiry_date(&mut self) -> Millis {
        if self.clock.is_set() { self.expiry.date(self.clock.read()) } else { Millis(0) }
    }

    /// Reads the next batch, unless the last one is still fresh. A query also reads the active
    /// calls, but does not speed up catching up.
    pub(super) fn fetch(&mut self, is_query: bool) -> Result<Option<StatsBatch>, StateError> {
        if self.clock.elapsed_ms() < self.fresh_until_ms {
            return Ok(None);
        }
        self.skip_awaited()?;
        let mut batch = StatsBatch { has_more: true, ..StatsBatch::default() };
        if is_query {
            batch.read_calls(&self.state)?;
            let offset = self.clock.read().offset;
            batch.up.iter_mut().for_each(|(_, up)| up.started_at = offset.to_utc(up.started_at));
        }
        // Catching up pauses while CDRs are missing, until they have been fetched from other nodes.
        if !self.is_behind || (!is_query && self.state.cdr_gaps_to_fetch().is_empty()) {
            let limit = if self.is_behind { BATCH } else { BEHIND_FROM };
            batch.read_records(&self.state, self.rollups.progress().cursor, limit)?;
        }
        // Read second, so that a batch without a successor includes all CDRs of the other.
        if let Some(recount) = self.recount.as_mut().filter(|_| !is_query) {
            let mut older = StatsBatch::default();
            older.read_records(&self.state, recount.rollups.progress().cursor, BATCH)?;
            recount.batch = Some(older);
        }
        let at = self.clock.utc();
        let recent = Millis(at.0.saturating_sub(METERED_WITHIN_MS))..at.plus_ms(1);
        for minute in Resolution::Minute.within(recent) {
            batch.rejected.insert(minute, rejected(&self.state, Resolution::Minute, minute)?);
        }
        Ok(Some(StatsBatch { at, ..batch }))
    }

    pub(super) fn count(&mut self, batch: StatsBatch) -> Result<(), StateError> {
        let now = self.expiry_date();
        let elapsed_ms = self.clock.elapsed_ms();
        if let Some(last) = batch.purged {
            self.rollups.skip_purged(last, batch.cdrs.first().map_or(batch.at, |cdr| cdr.ended_at));
        }
        for cdr in &batch.cdrs {
            let seizures = self.rollups.fold(now, cdr)?;
            self.unsaved.get_or_insert((cdr.id, elapsed_ms, 0)).2 += 1;
            // Old CDRs are kept out of the metrics, where catching up would look like a burst of
            // calls.
            if batch.at.since(cdr.ended_at) <= elapsed_ms.min(METERED_WITHIN_MS) {
                seizures.iter().for_each(|seizure| self.meters.count(seizure));
            }
        }
        self.meters.count_rejected(batch.rejected);
        holdline_metrics::cdrs_processed_total("statistics").increment(batch.cdrs.len() as u64);
        let ended: BTreeSet<_> = batch.cdrs.iter().map(|cdr| cdr.call).collect();
        let up = batch.up.iter().filter(|(call, _)| !ended.contains(call));
        self.live = up.flat_map(|(_, up)| Seizure::of_live(up)).collect();
        let has_caught_up = self.is_behind && !batch.has_more;
        self.read_at = batch.at;
        self.is_behind = batch.has_more;
        if !self.is_behind {
            self.fresh_until_ms = elapsed_ms + (batch.up.len() as u64 / 1_000 * 50).min(5_000);
        }
        let is_due = self.unsaved.is_some_and(|(first, since_ms, records)| {
            has_caught_up
                || records >= CHECKPOINT_RECORDS
                || elapsed_ms >= since_ms + CHECKPOINT_MS
                // A purged CDR cannot be counted again after a crash.
                || first < self.state.cdr_retention().floor
        });
        if is_due && self.rollups.begin_checkpoint() {
            self.unsaved = None;
        }
        self.count_restored(now)
    }
}

/// The rollups on this node's disk: one tier per resolution, and one for the checkpoint. The counts
/// of rejected calls are replicated.
#[derive(Debug)]
pub struct DiskRollups {
    table: RollupTable,
    state: StateReader,
    first_tier: u8,
}

impl DiskRollups {
    fn new(state: &StateReader, first_tier: u8) -> Self {
        Self { table: state.rollups(), state: state.clone(), first_tier }
    }
}

impl RollupStore for DiskRollups {
    type Error = StateError;

    fn read(&self, resolution: Resolution, at: Millis) -> Result<Option<Rollup>, StateError> {
        or_fallback(self.table.read(self.first_tier + resolution as u8, at), Rollup::unreadable)
    }

    fn rejected(&self, resolution: Resolution, at: Millis) -> Result<RejectedCounts, StateError> {
        rejected(&self.state, resolution, at)
    }

    fn write(
        &mut self,
        resolution: Resolution,
        at: Millis,
        rollup: &Rollup,
    ) -> Result<(), StateError> {
        self.table.write(self.first_tier + resolution as u8, at, rollup)
    }

    fn remove_before(&mut self, resolution: Resolution, at: Millis) -> Result<(), StateError> {
        self.table.remove_before(self.first_tier + resolution as u8, at)
    }

    fn progress(&self) -> Result<FoldProgress, StateError> {
        let stored = self.table.read(self.first_tier + FoldProgress::TIER, Millis(0));
        Ok(or_fallback(stored, FoldProgress::default)?.unwrap_or_default())
    }

    fn set_progress(&mut self, progress: FoldProgress) -> Result<(), StateError> {
        self.table.write(self.first_tier + FoldProgress::TIER, Millis(0), &progress)
    }
}

fn rejected(
    state: &StateReader,
    resolution: Resolution,
    at: Millis,
) -> Result<RejectedCounts, StateError> {
    Ok(state.keyed(&RejectedCounts::key(resolution, at))?.unwrap_or_default())
}

/// Reads the anomalies that this node found last. They are stored because an outage may predate the
/// process.
pub(super) fn read_anomalies(state: &StateReader) -> Result<Vec<Anomaly>, StateError> {
    Ok(or_fallback(state.rollups().read(ANOMALY_TIER, Millis(0)), Vec::new)?.unwrap_or_default())
}

pub(super) fn write_anomalies(state: &StateReader, all: &[Anomaly]) -> Result<(), StateError> {
    state.rollups().write(ANOMALY_TIER, Millis(0), &all)
}

/// Substitutes a value for a record that cannot be decoded, so that data from another version does
/// not stop the statistics.
fn or_fallback<T>(
    read: Result<Option<T>, StateError>,
    fallback: fn() -> T,
) -> Result<Option<T>, StateError> {
    if let Err(StateError::Corrupt { .. }) = read { Ok(Some(fallback())) } else { read }
}

const ANOMALY_TIER: u8 = FoldProgress::TIER + 1;
const EXPIRY_TIER: u8 = FoldProgress::TIER + 2;

/// The first tier of the provisional rollups.
const PROVISIONAL_TIERS: u8 = 16;

/// Rollup entries written per step of a checkpoint, at about 100 bytes each.
const SAVED_AT_ONCE: usize = 2_000;

/// With a larger backlog of CDRs, the node is catching up and reads one [`BATCH`] at a time.
const BEHIND_FROM: usize = 16_000;
const BATCH: usize = 2_000;

/// Maximum time and number of CDRs between checkpoints, which bounds the work repeated after a
/// restart.
const CHECKPOINT_MS: u64 = 300_000;
const CHECKPOINT_RECORDS: usize = 300_000;

const METERED_WITHIN_MS: u64 = 300_000;
