//! CDR retention, purge progress and cursors. They share one record because every purge reads
//! all of them.

use serde::{Deserialize, Serialize};

use crate::{Cdr, CdrCursor, CdrId, CdrRange, ClockReading, CursorKind, LostCdrs, Millis};

/// The retention state of CDRs.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct CdrRetention {
    /// The number of times that `keep_ms` was set. A purge includes the version that it is based
    /// on.
    pub version: u64,
    /// How long a CDR is kept after its call ends, in milliseconds. 0 means forever.
    pub keep_ms: u64,
    /// A shorter retention that is configured but not in effect yet.
    pub pending: Option<PendingRetention>,
    /// Whether the cluster was restored, and no administrator has resumed purging since.
    pub is_paused: bool,
    /// All CDRs before this ID are purged.
    pub floor: CdrId,
    /// The total number of CDRs purged.
    pub purged: u64,
    /// The cursors of sinks and consumers, oldest first. Each of the two has its own names.
    pub cursors: Vec<CdrCursor>,
    /// The lost ranges, sorted and disjoint. One is dropped when it has been accepted and `floor`
    /// has passed it. At most [`crate::limits::MAX_LOST_CDR_RANGES`].
    pub lost: Vec<LostCdrs>,
}

/// A shorter retention in its grace period.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PendingRetention {
    /// The new retention in milliseconds. Never 0.
    pub keep_ms: u64,
    /// The end of the grace period, on the cluster clock.
    pub due: Millis,
}

/// Selects the CDRs that a purge may remove.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CdrCutoff {
    /// Calls that ended before this time on the cluster clock. No system clock affects the result.
    Expired(Millis),
    /// Calls that ended before a date that an administrator chose.
    Date {
        /// The date, in UTC.
        before: Millis,
        /// The current time.
        clock: ClockReading,
    },
}

impl CdrCutoff {
    /// Returns the cutoff for a retention of `keep_ms` at the cluster time `now`, or `None` for 0
    /// (forever).
    #[must_use]
    pub fn of_retention(keep_ms: u64, now: Millis) -> Option<Self> {
        (keep_ms > 0).then_some(Self::Expired(Millis(now.0.saturating_sub(keep_ms))))
    }

    /// Returns whether the CDR is old enough.
    #[must_use]
    pub fn includes(self, cdr: &Cdr) -> bool {
        let ended = cdr.ended_on_cluster_clock();
        match self {
            Self::Expired(before) => ended < before,
            // A CDR that wrong clocks dated in the future would block the purge of all later ones.
            Self::Date { before, clock } if (before..cdr.ended_at).contains(&clock.utc()) => {
                clock.offset.to_utc(ended) < before
            }
            Self::Date { before, .. } => cdr.ended_at < before,
        }
    }
}

impl Default for CdrRetention {
    fn default() -> Self {
        Self {
            version: 0,
            keep_ms: crate::limits::DEFAULT_CDR_KEEP_MS,
            pending: None,
            is_paused: false,
            floor: CdrId { index: 0, position: 0 },
            purged: 0,
            cursors: Vec::new(),
            lost: Vec::new(),
        }
    }
}

impl CdrRetention {
    /// Returns the retention of the active configuration, which may not be in effect yet.
    #[must_use]
    pub fn configured_ms(&self) -> u64 {
        self.pending.map_or(self.keep_ms, |pending| pending.keep_ms)
    }

    /// Returns which CDRs have expired at the cluster time `now`, or `None` if nothing may be
    /// purged.
    #[must_use]
    pub fn cutoff(&self, now: Millis) -> Option<CdrCutoff> {
        CdrCutoff::of_retention(self.keep_ms, now).filter(|_| !self.is_paused)
    }

    /// Returns which CDRs the configured retention purges as soon as neither a grace period nor a
    /// pause delays it.
    #[must_use]
    pub fn configured_cutoff(&self, now: Millis) -> Option<CdrCutoff> {
        let due = self.pending.map_or(now, |pending| pending.due.max(now));
        CdrCutoff::of_retention(self.configured_ms(), due)
    }

    /// Returns the cursors of the configured sinks and of the consumers.
    pub fn active_cursors(&self) -> impl Iterator<Item = &CdrCursor> {
        self.cursors.iter().filter(|cursor| cursor.kind != CursorKind::RemovedSink)
    }

    /// Returns the cursor that holds the oldest CDR. See [`CdrCursor::holds_after`].
    #[must_use]
    pub fn slowest(&self) -> Option<&CdrCursor> {
        self.active_cursors().min_by_key(|cursor| cursor.holds_after())
    }

    /// Returns the position of a cursor that stands just before the oldest retained CDR.
    #[must_use]
    pub fn last_purged(&self) -> CdrId {
        CdrRange::starting_at(self.floor).before()
    }

    /// Returns the ranges in [`Self::lost`].
    pub fn lost_ranges(&self) -> impl Iterator<Item = CdrRange> {
        self.lost.iter().map(|lost| lost.range)
    }

    /// Returns the cursor of a sink or consumer.
    #[must_use]
    pub fn cursor(&self, kind: CursorKind, name: &str) -> Option<&CdrCursor> {
        self.cursors.iter().find(|cursor| cursor.kind == kind && cursor.name.as_str() == name)
    }
}
