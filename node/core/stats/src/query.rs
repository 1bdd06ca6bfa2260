//! Statistics queries and their results.

use std::ops::Range;

use holdline_model::{Millis, Name};
use serde::{Deserialize, Serialize};

use crate::{Dimension, Peak, Resolution, Subject, Tally};

/// Selects and groups calls.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct StatsQuery {
    /// Includes calls that started at or after this time. `None` means `last_ms` before `to`.
    pub from: Option<Millis>,
    /// Includes calls that started before this time. `None` means now.
    pub to: Option<Millis>,
    /// Length of the period if `from` is not set.
    pub last_ms: u64,
    /// The result has one row for each combination of values in these dimensions.
    pub by: Vec<Dimension>,
    /// Includes only calls that have these values.
    pub filter: Subject,
    /// If set, each row includes a time series at this resolution.
    pub step: Option<Resolution>,
    /// Maximum number of rows.
    pub limit: usize,
}

/// The reason why a query is invalid.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum StatsQueryError {
    #[error(
        "the period is too old for this step: data is retained for 25 hours by minute and for 35 days by hour"
    )]
    TooFine,
    #[error("the time series would have {0} points in total, but the maximum is {MAX_POINTS}")]
    TooManyPoints(usize),
    #[error("statistics cannot combine the outbound trunk with the inbound trunk")]
    TrunkAndTrunkIn,
}

impl StatsQueryError {
    /// Returns advice on how to fix the query.
    #[must_use]
    pub const fn next_step(self) -> &'static str {
        match self {
            Self::TooFine => "use a longer step",
            Self::TooManyPoints(_) => "use a longer step, a shorter period or a lower limit",
            Self::TrunkAndTrunkIn => "filter or group by tenant instead of by inbound trunk",
        }
    }
}

/// The result of a query.
#[derive(Clone, Debug, PartialEq)]
pub struct StatsReport {
    /// The requested period, widened to rollup boundaries.
    pub period: Range<Millis>,
    pub coverage: Coverage,
    /// All calls that match the filter.
    pub total: StatsRow,
    /// Sorted by number of attempts, highest first.
    pub rows: Vec<StatsRow>,
    /// Number of rows omitted because of the limit.
    pub omitted: usize,
    /// The rejected calls among `total`, most frequent first. The limit applies to them too.
    pub rejections: Vec<RejectedCalls>,
}

/// The calls from one inbound trunk that were rejected for one reason.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RejectedCalls {
    pub tenant: Name,
    pub trunk_in: Name,
    pub reason: Name,
    pub status: u16,
    pub count: u64,
}

/// Whether a result includes all calls.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Coverage {
    Complete,
    /// The node is still reading CDRs. Only calls that ended by this time are included.
    CatchingUp(Option<Millis>),
    /// Some CDRs from before this time were purged before they were counted.
    PurgedUntil(Millis),
    /// The CDRs from before this time, that of a restored backup, have not been counted yet.
    Restoring(Millis),
    /// A summary needs CDRs from before this time, which have been purged.
    TooOld(Millis),
    /// All calls are included, but some are grouped under [`crate::OTHER`].
    Overflowed,
    /// A rollup could not be read.
    Unreadable,
}

/// The statistics of one subject.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct StatsRow {
    pub subject: Subject,
    /// Totals over the period.
    pub stats: CallStats,
    /// Calls that are established or being set up.
    pub active_calls: u64,
    /// Average CPS over the last ten seconds. `None` for subjects that have no peaks.
    pub current_cps: Option<f64>,
    /// The start time and statistics of each step.
    pub series: Vec<(Millis, CallStats)>,
}

/// The statistics of one subject over one period.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct CallStats {
    pub tally: Tally,
    /// `None` for a subject with several dimensions. Peaks are stored only for single dimensions
    /// and cannot be summed.
    pub peak: Option<Peak>,
}

impl StatsQuery {
    /// Returns whether the query groups or filters by `dimension`.
    #[must_use]
    pub fn names(&self, dimension: Dimension) -> bool {
        self.by.contains(&dimension) || self.filter.has(dimension)
    }

    /// Returns the period, aligned to the finest resolution that is retained for it and is not
    /// finer than the step.
    pub(crate) fn period(&self, now: Millis) -> Range<Millis> {
        let to = self.to.unwrap_or(Millis(u64::MAX)).min(now.plus_ms(1));
        let from = self.from.unwrap_or(Millis(to.0.saturating_sub(self.last_ms)));
        let from = from.max(Resolution::Day.oldest(now)).min(to);
        let unit = Resolution::ALL
            .into_iter()
            .find(|resolution| Some(*resolution) >= self.step && from >= resolution.oldest(now));
        let unit = unit.unwrap_or(Resolution::Day);
        unit.floor(from)..unit.floor(to.plus_ms(unit.ms() - 1))
    }

    /// Returns the row that a seizure with this subject belongs to, or `None` if the query excludes
    /// it.
    pub(crate) fn row_of(&self, subject: &Subject) -> Option<Subject> {
        let is_its_kind = subject.has(Dimension::Trunk) == self.names(Dimension::Trunk);
        (is_its_kind && subject.matches(&self.filter)).then(|| subject.only(&self.by))
    }

    /// Returns the subject under which the load of `row` is stored, if there is one.
    pub(crate) fn load_of(&self, row: &Subject) -> Option<Subject> {
        let is_single =
            Dimension::ALL.into_iter().filter(|dimension| self.names(*dimension)).count() <= 1;
        match self.by.is_empty() {
            // A destination filter is a prefix, so it may match many stored subjects.
            true if self.filter.has(Dimension::Destination) => None,
            true => is_single.then(|| self.filter.clone()),
            false => is_single.then(|| row.clone()),
        }
    }
}

pub(crate) const MAX_POINTS: usize = 20_000;
