//! The fold of call detail records on a node: what to read next, and when to checkpoint. All of it blocks.

use std::collections::BTreeSet;

use holdline_model::{CdrId, Millis};
use holdline_stats::{
    Breakaway, FoldProgress, Reading, Resolution, Rollup, RollupStore, Rollups, Seizure,
};
use holdline_storage::{RollupTable, StateError, StateReader};

use super::lot::FigureLot;
use super::meters::FigureMeters;
use crate::clock::Clock;

/// The rollups, and the calls that were up when they were last brought up to date.
#[derive(Debug)]
pub(super) struct CdrFold {
    state: StateReader,
    clock: Clock,
    rollups: Rollups<DiskRollups>,
    meters: FigureMeters,
    live: Vec<Seizure>,
    read_at: Millis,
    /// Until when, by [`Clock::elapsed_ms`], nothing is read anew: many calls take long to copy.
    fresh_until_ms: u64,
    is_behind: bool,
    /// The first record since the last checkpoint, when it was counted, and how many there are.
    unsaved: Option<(CdrId, u64, usize)>,
}

impl CdrFold {
    pub(super) fn open(state: StateReader, clock: Clock) -> Result<Self, StateError> {
        Ok(Self {
            rollups: Rollups::open(DiskRollups(state.rollups()))?,
            meters: FigureMeters::default(),
            live: Vec::new(),
            read_at: clock.now(),
            fresh_until_ms: 0,
            is_behind: false,
            unsaved: None,
            state,
            clock,
        })
    }

    pub(super) fn reading(&self) -> Reading<'_, DiskRollups> {
        Reading {
            rollups: &self.rollups,
            live: &self.live,
            now: self.read_at,
            is_behind: self.is_behind,
        }
    }

    pub(super) const fn is_saving(&self) -> bool {
        self.rollups.is_saving()
    }

    /// The next sync of the Raft log pays for what is written, so it is little at a time.
    pub(super) fn save_some(&mut self) -> Result<(), StateError> {
        self.rollups.save_some(self.clock.for_removal(), SAVED_AT_ONCE)
    }

    /// What is to be counted next. A question gets the calls that are up, and does not hasten catching up.
    pub(super) fn fetch(&self, is_asked: bool) -> Result<Option<FigureLot>, StateError> {
        if self.clock.elapsed_ms() < self.fresh_until_ms {
            return Ok(None);
        }
        let mut lot = FigureLot { has_more: true, ..FigureLot::default() };
        if is_asked {
            lot.read_calls(&self.state)?;
        }
        // Records that are lacking are fetched first.
        if !self.is_behind || (!is_asked && self.state.cdr_gaps().is_empty()) {
            let limit = if self.is_behind { LOT } else { BEHIND_FROM };
            lot.read_records(&self.state, self.rollups.progress().cursor, limit)?;
        }
        Ok(Some(FigureLot { at: self.clock.now(), ..lot }))
    }

    pub(super) fn count(&mut self, lot: FigureLot) -> Result<(), StateError> {
        let (now, elapsed_ms) = (self.clock.for_removal(), self.clock.elapsed_ms());
        if let Some(last) = lot.purged {
            self.rollups.pass_over(last, lot.cdrs.first().map_or(lot.at, |cdr| cdr.ended_at));
        }
        for cdr in &lot.cdrs {
            let seizures = self.rollups.fold(now, cdr)?;
            self.unsaved.get_or_insert((cdr.id, elapsed_ms, 0)).2 += 1;
            // What is caught up with would look like a flood of calls.
            if lot.at.since(cdr.ended_at) <= elapsed_ms.min(METERED_WITHIN_MS) {
                seizures.iter().for_each(|seizure| self.meters.count(seizure));
            }
        }
        holdline_metrics::stats_cdrs_processed_total().increment(lot.cdrs.len() as u64);
        let ended: BTreeSet<_> = lot.cdrs.iter().map(|cdr| cdr.call).collect();
        let up = lot.up.iter().filter(|(call, _)| !ended.contains(call));
        self.live = up.flat_map(|(_, up)| Seizure::of_live(up)).collect();
        let has_caught_up = self.is_behind && !lot.has_more;
        (self.read_at, self.is_behind) = (lot.at, lot.has_more);
        if !self.is_behind {
            self.fresh_until_ms = elapsed_ms + (lot.up.len() as u64 / 1_000 * 50).min(5_000);
        }
        let is_due = self.unsaved.is_some_and(|(first, since_ms, records)| {
            has_caught_up
                || records >= CHECKPOINT_RECORDS
                || elapsed_ms >= since_ms + CHECKPOINT_MS
                // What is purged cannot be counted again after a crash.
                || first < self.state.cdr_keeping().floor
        });
        if is_due && self.rollups.begin_checkpoint() {
            self.unsaved = None;
        }
        Ok(())
    }
}

/// The rollups on this node's disk: a tier for each resolution, and one for the checkpoint.
#[derive(Debug)]
pub(crate) struct DiskRollups(RollupTable);

impl RollupStore for DiskRollups {
    type Error = StateError;

    fn read(&self, resolution: Resolution, at: Millis) -> Result<Option<Rollup>, StateError> {
        or_instead(self.0.read(resolution as u8, at), Rollup::unreadable)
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
        Ok(or_instead(self.0.read(FoldProgress::TIER, Millis(0)), FoldProgress::default)?
            .unwrap_or_default())
    }

    fn set_progress(&mut self, progress: FoldProgress) -> Result<(), StateError> {
        self.0.write(FoldProgress::TIER, Millis(0), &progress)
    }
}

/// What this node last found broken away: an outage may be older than the process.
pub(super) fn known_breakaways(state: &StateReader) -> Result<Vec<Breakaway>, StateError> {
    Ok(or_instead(state.rollups().read(BREAKAWAY_TIER, Millis(0)), Vec::new)?.unwrap_or_default())
}

pub(super) fn keep_breakaways(state: &StateReader, all: &[Breakaway]) -> Result<(), StateError> {
    state.rollups().write(BREAKAWAY_TIER, Millis(0), &all)
}

/// What another version of the program wrote must not end the counting.
fn or_instead<T>(
    read: Result<Option<T>, StateError>,
    instead: fn() -> T,
) -> Result<Option<T>, StateError> {
    if let Err(StateError::Corrupt { .. }) = read { Ok(Some(instead())) } else { read }
}

const BREAKAWAY_TIER: u8 = FoldProgress::TIER + 1;

/// Entries of rollups, of some 100 bytes each.
const SAVED_AT_ONCE: usize = 2_000;

/// With more records to count than this a node is catching up, a [`LOT`] at a time.
const BEHIND_FROM: usize = 16_000;
const LOT: usize = 2_000;

/// A restart counts again what came in so long, or so many records, at most.
const CHECKPOINT_MS: u64 = 300_000;
const CHECKPOINT_RECORDS: usize = 300_000;

const METERED_WITHIN_MS: u64 = 300_000;
