//! CDR retention, purge progress and cursors. They share one record because every purge reads
//! all of them.

use serde::{Deserialize, Serialize};

use crate::{
    Cdr, CdrCursor, CdrId, CdrRange, ClockReading, ClusterId, CursorKind, LostCdrs, Millis,
};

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
    /// The floor after the last purge that an administrator requested.
    pub manual_floor: CdrId,
    /// The total number of CDRs purged.
    pub purged: u64,
    /// The cursors of sinks and consumers, oldest first. Each of the two has its own names.
    pub cursors: Vec<CdrCursor>,
    /// The lost ranges, sorted and disjoint. One is dropped when it has been accepted and `floor`
    /// has passed it. At most [`crate::limits::MAX_LOST_CDR_RANGES`].
    pub lost: Vec<LostCdrs>,
    /// The ranges that are to be loaded from backups, sorted and disjoint. They are not lost
    /// although no member may have them. One is dropped when most members have all of it.
    pub awaited: Vec<CdrRange>,
    /// The clusters whose CDRs this one has inherited through restores, oldest first. At most
    /// [`Ancestor::LIMIT`].
    pub ancestors: Vec<Ancestor>,
}

/// A cluster that was restored into this one, or into an ancestor of this one.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Ancestor {
    pub cluster: ClusterId,
    /// The two clusters share the CDRs before this ID. The ancestor may have written further ones.
    pub end: CdrId,
    /// The date of the backup. The calls of the shared CDRs had ended by then.
    pub at: Millis,
}

impl Ancestor {
    /// The number of restores after which a cluster's backups are no longer recognized.
    pub const LIMIT: usize = 32;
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
            manual_floor: CdrId { index: 0, position: 0 },
            purged: 0,
            cursors: Vec::new(),
            lost: Vec::new(),
            awaited: Vec::new(),
            ancestors: Vec::new(),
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

    /// Records a restore from a backup of `ancestor`: everything before its end that is neither
    /// purged nor lost is awaited, and purging is paused.
    pub fn restore_from(&mut self, ancestor: Ancestor) {
        let inherited = CdrRange { to: ancestor.end, ..CdrRange::ALL };
        let retained = inherited.intersection(CdrRange::starting_at(self.floor));
        self.awaited = CdrRange::subtract(retained.as_slice(), self.lost_ranges());
        self.ancestors.push(ancestor);
        let excess = self.ancestors.len().saturating_sub(Ancestor::LIMIT);
        self.ancestors.drain(..excess);
        self.is_paused = true;
    }

    /// Returns the cursor of a sink or consumer.
    #[must_use]
    pub fn cursor(&self, kind: CursorKind, name: &str) -> Option<&CdrCursor> {
        self.cursors.iter().find(|cursor| cursor.kind == kind && cursor.name.as_str() == name)
    }
}
