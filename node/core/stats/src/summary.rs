//! Summaries: exact totals of the calls that ended in a period.
//!
//! Whole minutes, hours and days are read from the rollups, so a year costs little more than a day.
//! What is left of the period is returned as gaps, whose CDRs the caller reads and adds.
//!
//! Invariant: the rollups and the gaps cover each millisecond of the period once.

use std::collections::BTreeMap;
use std::ops::Range;

use holdline_model::{Calendar, Cdr, Millis, Money, Name};

use crate::rollup::RollupDefect;
use crate::rollups::RollupKey;
use crate::{
    CdrDimension, CdrGroup, CdrTotals, Coverage, OTHER, Resolution, RollupStore, StatsReader,
};

/// Selects and groups CDRs.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct SummaryQuery {
    /// Includes calls that ended at or after this time. `None` means `last_ms` before `to`, extended
    /// back to the start of a rollup.
    pub from: Option<Millis>,
    /// Includes calls that ended before this time. `None` means now.
    pub to: Option<Millis>,
    /// Length of the period if `from` is not set.
    pub last_ms: u64,
    pub by: Vec<CdrDimension>,
    /// If set, rows are also grouped by intervals of this length.
    pub step: Option<Resolution>,
    /// Includes only calls that have these values. A destination matches by prefix.
    pub filter: CdrGroup,
    /// The days by which a step of one day groups.
    pub calendar: Calendar,
}

/// The reason why a summary needs too much work.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum SummaryError {
    #[error("the summary would have more than {MAX_ROWS} rows")]
    TooManyRows,
    #[error("the summary would have to read more than {MAX_SCANNED_CDRS} single CDRs")]
    TooManyCdrs,
}

impl SummaryError {
    /// Returns advice on how to fix the query.
    #[must_use]
    pub const fn next_step(self) -> &'static str {
        match self {
            Self::TooManyRows => {
                "group by fewer dimensions, or select one tenant or a shorter period"
            }
            Self::TooManyCdrs => {
                "select one tenant or a shorter period, do not group by prefix or user, or start and \
                 end the period at midnight UTC"
            }
        }
    }
}

/// A summary. It is complete once the CDRs of its gaps have been added.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Summary {
    pub query: SummaryQuery,
    pub period: Range<Millis>,
    /// The parts of the period that no rollup covers, in order.
    pub gaps: Vec<Range<Millis>>,
    pub coverage: Coverage,
    sums: BTreeMap<(Option<Millis>, CdrGroup), CdrTotals>,
}

/// The totals of one group, in the interval that starts at `at` if the query has a step.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SummaryRow {
    pub at: Option<Millis>,
    pub group: CdrGroup,
    pub totals: CdrTotals,
}

impl<S: RollupStore> StatsReader<'_, S> {
    /// Sums the rollups of a period. The inner error reports a query that is too large.
    ///
    /// # Errors
    /// Fails if the store cannot be read.
    pub fn summary(&self, query: SummaryQuery) -> Result<Result<Summary, SummaryError>, S::Error> {
        let period = query.period(self.now);
        let (keys, gaps) = match query.by.iter().all(|dimension| dimension.is_stored()) {
            true => split(period.clone(), &query, self.now),
            false => (Vec::new(), vec![period.clone()]),
        };
        let tenant = query.filter.value(CdrDimension::Tenant).cloned();
        let is_about_customers = query.names(CdrDimension::Tenant)
            || query.names(CdrDimension::TrunkIn)
            || query.filter.names_customer(CdrDimension::Trunk, &self.rollups.carriers);
        let sums = BTreeMap::new();
        let coverage = Coverage::Complete;
        let mut summary = Summary { query, period: period.clone(), gaps, coverage, sums };
        let mut defect = None;
        for key in &keys {
            let rollup = self.rollups.read(*key)?;
            defect = defect.max(rollup.defect.filter(|defect| *defect == RollupDefect::Unreadable));
            let has_spilled =
                is_about_customers && rollup.totals.0.keys().any(CdrGroup::is_spilled);
            if has_spilled && key.0 == Resolution::Minute {
                summary.add_gap(key.1..key.1.plus_ms(key.0.ms()));
                continue;
            }
            let own =
                rollup.totals.0.iter().filter(|(group, _)| !(has_spilled && group.is_spilled()));
            if let Err(error) = summary.add_all(key.1, own) {
                return Ok(Err(error));
            }
            let spills = has_spilled.then(|| self.rollups.spills(*key, tenant.as_ref()));
            for spill in spills.into_iter().flatten() {
                let spill = spill?;
                defect = defect.max(spill.defect);
                if let Err(error) = summary.add_all(key.1, spill.totals.0.iter()) {
                    return Ok(Err(error));
                }
            }
        }
        // Rejected calls are known only by the minute.
        let minutes = Resolution::Minute.floor(period.start)..ceil(Resolution::Minute, period.end);
        for (resolution, at) in split(minutes, &summary.query, self.now).0 {
            for (group, count) in &self.rollups.store.rejected(resolution, at)?.0 {
                let totals = CdrTotals::of_rejected(group, *count);
                if let Err(error) = summary.add(at, &CdrGroup::of_rejected(group), &totals) {
                    return Ok(Err(error));
                }
            }
        }
        if let Some((_, first)) = keys.first() {
            let merged = summary.coverage == Coverage::Overflowed;
            summary.coverage =
                self.coverage(*first, defect.or(merged.then_some(RollupDefect::Overflowed)));
        }
        Ok(Ok(summary))
    }
}

impl SummaryQuery {
    /// Returns whether the query groups or filters by `dimension`.
    #[must_use]
    pub fn names(&self, dimension: CdrDimension) -> bool {
        self.by.contains(&dimension) || self.filter.value(dimension).is_some()
    }

    /// Returns the step that contains `at`, if the query has steps.
    #[must_use]
    pub fn step_at(&self, at: Millis) -> Option<Range<Millis>> {
        Some(match self.step? {
            Resolution::Day => self.calendar.midnight(at)..self.calendar.next_midnight(at),
            step @ (Resolution::Minute | Resolution::Hour) => {
                step.floor(at)..step.floor(at).plus_ms(step.ms())
            }
        })
    }

    fn period(&self, now: Millis) -> Range<Millis> {
        let to = self.to.filter(|to| *to <= now);
        let start = Millis(to.unwrap_or(now).0.saturating_sub(self.last_ms));
        let is_usable = |resolution: &Resolution| {
            Some(*resolution) >= self.step && start >= resolution.oldest(now)
        };
        let unit = Resolution::ALL.into_iter().find(is_usable).unwrap_or(Resolution::Day);
        let to = to.unwrap_or(ceil(Resolution::Minute, now.plus_ms(1)));
        let day = self.step_at(start).filter(|_| self.step == Some(Resolution::Day));
        self.from.or(day.map(|day| day.start)).unwrap_or(unit.floor(start)).min(to)..to
    }
}

impl Summary {
    /// Adds a CDR of one of the gaps.
    ///
    /// # Errors
    /// Fails if the summary has too many rows.
    pub fn add_cdr(&mut self, cdr: &Cdr) -> Result<(), SummaryError> {
        let prefix = cdr.pricing().rate().map(|rate| format!("+{}", rate.prefix).into());
        // The user of another tenant does not pay for a forwarded call, and this tenant must not see it.
        let is_own = cdr.decision.as_ref().is_none_or(|decision| !decision.has_foreign_caller);
        let user = cdr.details.user.as_ref().filter(|_| is_own).map(|user| user.as_str().into());
        let group = CdrGroup::of_cdr(cdr).with(CdrDimension::Prefix, prefix);
        self.add(cdr.ended_at, &group.with(CdrDimension::User, user), &CdrTotals::of_cdr(cdr))
    }

    /// Adds a part of the period to the gaps, which stay ordered and as few as possible.
    fn add_gap(&mut self, gap: Range<Millis>) {
        let index = self.gaps.partition_point(|known| known.start < gap.start);
        let before = index.checked_sub(1).and_then(|index| self.gaps.get_mut(index));
        match before.filter(|before| before.end == gap.start) {
            Some(before) => before.end = gap.end,
            None => self.gaps.insert(index, gap),
        }
    }

    fn add_all<'a>(
        &mut self,
        at: Millis,
        mut sums: impl Iterator<Item = (&'a CdrGroup, &'a CdrTotals)>,
    ) -> Result<(), SummaryError> {
        sums.try_for_each(|(group, totals)| self.add(at, group, totals))
    }

    fn add(&mut self, at: Millis, group: &CdrGroup, more: &CdrTotals) -> Result<(), SummaryError> {
        let mut row = CdrGroup::default();
        let mut is_merged = false;
        row.currency = group.currency;
        let mut is_match = true;
        for dimension in
            CdrDimension::ALL.into_iter().filter(|dimension| self.query.names(*dimension))
        {
            let own = group.value(dimension);
            let wanted = self.query.filter.value(dimension);
            let is_wanted = wanted.is_none_or(|wanted| is_selected(dimension, own, wanted));
            if own.is_some_and(|name| name.as_str() == OTHER) {
                is_merged = true;
                is_match = is_match && is_wanted;
            } else if !is_wanted {
                return Ok(());
            }
            if self.query.by.contains(&dimension) {
                row = row.with(dimension, own.cloned());
            }
        }
        if is_merged && self.coverage == Coverage::Complete {
            self.coverage = Coverage::Overflowed;
        }
        if is_match {
            self.sums
                .entry((self.query.step_at(at).map(|step| step.start), row))
                .or_default()
                .merge(more);
        }
        if self.sums.len() > MAX_ROWS { Err(SummaryError::TooManyRows) } else { Ok(()) }
    }

    /// Replaces the two trunks of each row with its carrier, as the outbound trunk: the one that took the
    /// calls, or else the one that delivered them.
    pub fn join_carriers(&mut self, is_carrier: impl Fn(&Name) -> bool) {
        for ((at, group), totals) in std::mem::take(&mut self.sums) {
            let trunks = [CdrDimension::Trunk, CdrDimension::TrunkIn]
                .map(|dimension| group.value(dimension).cloned());
            let carrier = trunks.into_iter().flatten().find(&is_carrier);
            let group = group.with(CdrDimension::TrunkIn, None).with(CdrDimension::Trunk, carrier);
            self.sums.entry((at, group)).or_default().merge(&totals);
        }
    }

    /// Returns the rows, ordered by time and then by name. A query without groups has none.
    #[must_use]
    pub fn rows(&self) -> Vec<SummaryRow> {
        let is_grouped = !self.query.by.is_empty() || self.query.step.is_some();
        if is_grouped { rows(self.sums.clone()) } else { Vec::new() }
    }

    /// Returns the totals of all rows: one per currency, and at least one.
    #[must_use]
    pub fn totals(&self) -> Vec<SummaryRow> {
        let mut sums = BTreeMap::from([((None, CdrGroup::default()), CdrTotals::default())]);
        for ((_, group), totals) in &self.sums {
            let group = CdrGroup { currency: group.currency, ..CdrGroup::default() };
            sums.entry((None, group)).or_default().merge(totals);
        }
        rows(sums)
    }
}

fn is_selected(dimension: CdrDimension, own: Option<&Name>, wanted: &Name) -> bool {
    match dimension == CdrDimension::Destination {
        true => own.is_some_and(|own| own.starts_with(wanted.as_str())),
        false => own == Some(wanted),
    }
}

/// Calls without a currency and without an amount, such as rejected ones, need no row of their own.
/// They sort first, and join the first currency of their group.
fn rows(sums: BTreeMap<(Option<Millis>, CdrGroup), CdrTotals>) -> Vec<SummaryRow> {
    let mut rows: Vec<SummaryRow> = Vec::with_capacity(sums.len());
    for ((at, group), mut totals) in sums {
        let joins = |last: &mut SummaryRow| {
            let has_no_amount = [last.totals.price, last.totals.cost] == [Money::ZERO; 2];
            (last.at, &last.group.values, last.group.currency) == (at, &group.values, None)
                && has_no_amount
        };
        if let Some(last) = rows.pop_if(joins) {
            totals.merge(&last.totals);
        }
        rows.push(SummaryRow { at, group, totals });
    }
    rows
}

/// Splits a period into the fewest retained rollups that each lie within one step of the query,
/// and the gaps between them.
fn split(
    period: Range<Millis>,
    query: &SummaryQuery,
    now: Millis,
) -> (Vec<RollupKey>, Vec<Range<Millis>>) {
    let step = query.step;
    let usable = || {
        Resolution::ALL.into_iter().filter(|resolution| step.is_none_or(|step| *resolution <= step))
    };
    let mut keys = Vec::new();
    let mut gaps = Vec::<Range<Millis>>::new();
    let mut at = period.start;
    while at < period.end {
        // No call has ended in the future, so the current rollups fit a period that includes now.
        let fits = |resolution: &Resolution| {
            let end = at.plus_ms(resolution.ms());
            let is_within = (end <= period.end || period.end > now)
                && query.step_at(at).is_none_or(|step| end <= step.end);
            resolution.floor(at) == at && at >= resolution.oldest(now) && is_within
        };
        if let Some(resolution) = usable().rfind(fits) {
            keys.push((resolution, at));
            at = at.plus_ms(resolution.ms());
            continue;
        }
        let starts =
            usable().map(|resolution| ceil(resolution, at.plus_ms(1)).max(resolution.oldest(now)));
        let end = starts.fold(period.end, Millis::min);
        let start = gaps.pop_if(|last| last.end == at).map_or(at, |last| last.start);
        gaps.push(start..end);
        at = end;
    }
    (keys, gaps)
}

const fn ceil(resolution: Resolution, at: Millis) -> Millis {
    resolution.floor(at.plus_ms(resolution.ms() - 1))
}

/// Enough for one row for each tenant.
const MAX_ROWS: usize = holdline_model::tenant::MAX_TENANTS;

/// The maximum number of CDRs that are read for the gaps of one summary.
pub const MAX_SCANNED_CDRS: usize = 1_000_000;
