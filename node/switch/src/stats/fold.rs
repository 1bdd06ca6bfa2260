//! Feeds this node's CDRs into the rollups, and schedules checkpoints. All functions here block.

use std::collections::BTreeSet;

use holdline_model::rejected::RejectedCounts;
use holdline_model::{CdrId, Millis};
use holdline_stats::{
    Anomaly, Carriers, FoldProgress, Resolution, Rollup, RollupStore, Rollups, Seizure, StatsReader,
};
use holdline_storage::{RollupTable, StateError, StateReader};

use super::batch::StatsBatch;
use super::expiry::ExpiryClock;
use super::meters::StatsMeters;
use crate::clock::Clock;

/// The rollups, and the calls that were active at their last update.
#[derive(Debug)]
pub(super) struct CdrFold {
    state: StateReader,
    clock: Clock,
    rollups: Rollups<DiskRollups>,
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

impl CdrFold {
    pub(super) fn open(state: StateReader, clock: Clock) -> Result<Self, StateError> {
        Ok(Self {
            rollups: Rollups::open(DiskRollups(state.rollups(), state.clone()))?,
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
        })
    }

    pub(super) fn reader(&self) -> StatsReader<'_, DiskRollups> {
        StatsReader {
            rollups: &self.rollups,
            live: &self.live,
            now: self.read_at,
            is_behind: self.is_behind,
        }
    }

    pub(super) fn set_carriers(&mut self, carriers: Carriers) {
        self.meters.carriers = carriers.clone();
        self.rollups.set_carriers(carriers);
    }

    pub(super) const fn is_saving(&self) -> bool {
        self.rollups.is_saving()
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
    pub(super) fn fetch(&self, is_query: bool) -> Result<Option<StatsBatch>, StateError> {
        if self.clock.elapsed_ms() < self.fresh_until_ms {
            return Ok(None);
        }
        let mut batch = StatsBatch { has_more: true, ..StatsBatch::default() };
        if is_query {
            batch.read_calls(&self.state)?;
            let offset = self.clock.read().offset;
            batch.up.iter_mut().for_each(|(_, up)| up.started_at = offset.to_utc(up.started_at));
        }
        // Catching up pauses while CDRs are missing, until they have been fetched from other nodes.
        if !self.is_behind || (!is_query && self.state.cdr_gaps().is_empty()) {
            let limit = if self.is_behind { BATCH } else { BEHIND_FROM };
            batch.read_records(&self.state, self.rollups.progress().cursor, limit)?;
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
        Ok(())
    }
}

/// The rollups on this node's disk: one tier per resolution, and one for the checkpoint. The counts
/// of rejected calls are replicated.
#[derive(Debug)]
pub struct DiskRollups(RollupTable, StateReader);

impl RollupStore for DiskRollups {
    type Error = StateError;

    fn read(&self, resolution: Resolution, at: Millis) -> Result<Option<Rollup>, StateError> {
        or_fallback(self.0.read(resolution as u8, at), Rollup::unreadable)
    }

    fn rejected(&self, resolution: Resolution, at: Millis) -> Result<RejectedCounts, StateError> {
        rejected(&self.1, resolution, at)
    }

    fn write(
        &mut self,
        resolution: Resolution,
        at: Millis,
        rollup: &Rollup,
    ) -> Result<(), StateError> {
        self.0.write(resolution as u8, at, rollup)
    }

    fn remove_before(&mut self, resolution: Resolution, at: Millis) -> Result<(), StateError> {
        self.0.remove_before(resolution as u8, at)
    }

    fn progress(&self) -> Result<FoldProgress, StateError> {
        Ok(or_fallback(self.0.read(FoldProgress::TIER, Millis(0)), FoldProgress::default)?
            .unwrap_or_default())
    }

    fn set_progress(&mut self, progress: FoldProgress) -> Result<(), StateError> {
        self.0.write(FoldProgress::TIER, Millis(0), &progress)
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
