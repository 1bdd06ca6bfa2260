//! A query for figures, and its answer.

use std::ops::Range;

use holdline_model::Millis;
use serde::{Deserialize, Serialize};

use crate::{Dimension, Peak, Resolution, Subject, Tally};

/// Which figures are wanted.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct StatsQuery {
    /// Of calls that began then or later; `None`: `last_ms` before the end.
    pub from: Option<Millis>,
    /// And before then; `None`: until now.
    pub to: Option<Millis>,
    /// How long the period is without `from`.
    pub last_ms: u64,
    /// A row for each combination of values in these.
    pub by: Vec<Dimension>,
    /// Only calls with these values.
    pub filter: Subject,
    /// Each row with a series.
    pub step: Option<Resolution>,
    /// Rows at most.
    pub limit: usize,
}

/// Why a query has no answer.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum StatsQueryError {
    /// Its step is not kept for so long.
    #[error("minutes are kept for 25 hours and hours for 35 days, and the period begins earlier")]
    TooFine,
    /// Its answer would be too large.
    #[error("the series would have {0} points together, and {MAX_POINTS} are the most")]
    TooManyPoints(usize),
    /// It names both.
    #[error("the attempts at a trunk are not kept by source")]
    TrunkAndSource,
}

impl StatsQueryError {
    /// What to do about it.
    #[must_use]
    pub const fn next_step(self) -> &'static str {
        match self {
            Self::TooFine => "take a longer step",
            Self::TooManyPoints(_) => "take a longer step, a shorter period or a lower limit",
            Self::TrunkAndSource => "name the tenant in place of the source",
        }
    }
}

/// The answer.
#[derive(Clone, Debug, PartialEq)]
pub struct StatsReport {
    /// The period, widened to whole rollups.
    pub period: Range<Millis>,
    /// Whether calls are missing.
    pub coverage: Coverage,
    /// All that passes the filter.
    pub total: FigureRow,
    /// That with most attempts first.
    pub rows: Vec<FigureRow>,
    /// Rows beyond the limit.
    pub omitted: usize,
}

/// Whether an answer has all calls.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Coverage {
    /// It has.
    Whole,
    /// Only those that had ended by then are counted yet.
    CatchingUp(Option<Millis>),
    /// Some from before then were purged uncounted.
    PurgedUntil(Millis),
    /// It has, but some stand under [`crate::OTHER`].
    Crowded,
    /// A rollup could not be read.
    Unreadable,
}

/// The figures of one subject.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct FigureRow {
    /// Whose.
    pub subject: Subject,
    /// Over the period.
    pub figures: Figures,
    /// Calls that are up or being set up.
    pub calls_now: u64,
    /// Calls begun per second, over the last ten; `None` where peaks are not kept.
    pub cps_now: Option<f64>,
    /// By the begin of each step.
    pub series: Vec<(Millis, Figures)>,
}

/// The figures of one subject and period.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Figures {
    /// The sums.
    pub tally: Tally,
    /// `None` for a subject of several dimensions: peaks cannot be added up.
    pub peak: Option<Peak>,
}

impl StatsQuery {
    /// Whether it groups or filters by a dimension.
    #[must_use]
    pub fn names(&self, dimension: Dimension) -> bool {
        self.by.contains(&dimension) || self.filter.has(dimension)
    }

    /// In whole rollups that are kept.
    pub(crate) fn period(&self, now: Millis) -> Range<Millis> {
        let to = self.to.unwrap_or(Millis(u64::MAX)).min(now.plus_ms(1));
        let from = self.from.unwrap_or(Millis(to.0.saturating_sub(self.last_ms)));
        let from = from.max(Resolution::Day.oldest(now)).min(to);
        let unit =
            Resolution::ALL.into_iter().find(|it| Some(*it) >= self.step && from >= it.oldest(now));
        let unit = unit.unwrap_or(Resolution::Day);
        unit.floor(from)..unit.floor(to.plus_ms(unit.ms() - 1))
    }

    /// The row in which seizures of this subject count, if any.
    pub(crate) fn row_of(&self, subject: &Subject) -> Option<Subject> {
        let is_its_kind = subject.has(Dimension::Trunk) == self.names(Dimension::Trunk);
        (is_its_kind && subject.passes(&self.filter)).then(|| subject.only(&self.by))
    }

    /// Under which subject the load of a row is kept, if it is.
    pub(crate) fn load_of(&self, row: &Subject) -> Option<Subject> {
        let is_single = Dimension::ALL.into_iter().filter(|it| self.names(*it)).count() <= 1;
        match self.by.is_empty() {
            // Many destinations may begin so.
            true if self.filter.has(Dimension::Destination) => None,
            true => is_single.then(|| self.filter.clone()),
            false => is_single.then(|| row.clone()),
        }
    }
}

pub(crate) const MAX_POINTS: usize = 20_000;
