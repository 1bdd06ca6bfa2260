//! Serves queries from the rollups and the active calls at one point in time.
//!
//! A failed call has a CDR at once, but an answered call only when it ends. Without the active
//! calls, the latest minutes would always look like an outage.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use holdline_model::rejected::RejectedGroup;
use holdline_model::{Millis, Name};

use crate::Resolution::Minute;
use crate::load::MinuteLoad;
use crate::query::MAX_POINTS;
use crate::rollup::RollupDefect;
use crate::rollups::{RollupKey, recent};
use crate::{
    CallStats, Carriers, Coverage, Dimension, Peak, RejectedCalls, Resolution, Rollup, RollupStore,
    Rollups, Seizure, StatsQuery, StatsQueryError, StatsReport, StatsRow, Subject, Tally,
};

/// A consistent view of ended and active calls.
#[derive(Debug)]
pub struct StatsReader<'a, S> {
    /// Calls that have ended.
    pub rollups: &'a Rollups<S>,
    /// Seizures of the active calls.
    pub live: &'a [Seizure],
    /// The time at which the active calls were read.
    pub now: Millis,
    /// True if some CDRs have not been added to the rollups yet.
    pub is_behind: bool,
    /// True if the rollups lack the CDRs from before a restore, which are counted later.
    pub is_provisional: bool,
}

/// The rows of a result while it is being built.
pub(crate) struct RowSet<'a> {
    query: &'a StatsQuery,
    period: Range<Millis>,
    pub(crate) rows: BTreeMap<Subject, StatsRow>,
    omitted: usize,
    /// Whether a minute was too full to count every customer that the query may be about.
    lacks_tenants: bool,
    lacks_customer_loads: bool,
    pub(crate) defect: Option<RollupDefect>,
    /// The rejected calls by tenant, inbound trunk, reason and status.
    rejections: BTreeMap<(Name, Name, Name, u16), u64>,
}

impl<S: RollupStore> StatsReader<'_, S> {
    /// Runs a query. The inner error reports an invalid query.
    ///
    /// # Errors
    /// Fails if the store cannot be read.
    pub fn report(
        &self,
        query: &StatsQuery,
    ) -> Result<Result<StatsReport, StatsQueryError>, S::Error> {
        let period = query.period(self.now);
        if query.names(Dimension::Trunk) && query.names(Dimension::TrunkIn) {
            return Ok(Err(StatsQueryError::TrunkAndTrunkIn));
        }
        if query
            .step
            .is_some_and(|step| step != Resolution::Day && period.start < step.oldest(self.now))
        {
            return Ok(Err(StatsQueryError::TooFine));
        }
        let set = self.sums(query, &[])?;
        if set.lacks_tenants && query.step.is_none() {
            // Hours and days count every tenant.
            let from = Some(Resolution::Hour.floor(period.start));
            let hourly = StatsQuery { from, step: Some(Resolution::Hour), ..query.clone() };
            return self.report_of(self.sums(&hourly, &[])?, query);
        }
        self.report_of(set, query)
    }

    /// Completes the rows of `set`. They have a series only if `wanted` asks for one.
    fn report_of(
        &self,
        set: RowSet<'_>,
        wanted: &StatsQuery,
    ) -> Result<Result<StatsReport, StatsQueryError>, S::Error> {
        let query = set.query;
        let period = set.period.clone();
        let points =
            set.rows.len() * wanted.step.map_or(0, |step| step.within(period.clone()).count());
        if points > MAX_POINTS {
            return Ok(Err(StatsQueryError::TooManyPoints(points)));
        }
        let is_total = !Dimension::ALL.into_iter().any(|dimension| query.names(dimension));
        let defect = set.defect.filter(|defect| !is_total || *defect != RollupDefect::Overflowed);
        let coverage = self.coverage(period.start, defect);
        let omitted = set.omitted;
        let mut rejections = set.rejections();
        let mut rows = self.finished(set, wanted.step.is_some())?;
        if !query.by.is_empty() {
            let all = StatsQuery { by: Vec::new(), ..query.clone() };
            let set = self.sums(&all, &[])?;
            // Rows by outbound trunk have no rejected calls, but their total does.
            rejections = set.rejections();
            rows.extend(self.finished(set, wanted.step.is_some())?);
        }
        rejections.truncate(query.limit);
        let total = StatsRow { subject: query.filter.clone(), ..rows.pop().unwrap_or_default() };
        Ok(Ok(StatsReport { period, coverage, total, rows, omitted, rejections }))
    }

    pub(crate) fn coverage(&self, from: Millis, defect: Option<RollupDefect>) -> Coverage {
        let progress = self.rollups.progress();
        match progress.purged_until {
            _ if self.is_behind => Coverage::CatchingUp(progress.ended_at),
            Some(until) if from < until && self.is_provisional => Coverage::Restoring(until),
            Some(until) if from < until => Coverage::PurgedUntil(until),
            _ if defect == Some(RollupDefect::Unreadable) => Coverage::Unreadable,
            _ if defect.is_some() => Coverage::Overflowed,
            _ => Coverage::Complete,
        }
    }

    /// Returns the busiest rows, plus the rows in `also`, with their totals.
    pub(crate) fn sums<'q>(
        &self,
        query: &'q StatsQuery,
        also: &[&Subject],
    ) -> Result<RowSet<'q>, S::Error> {
        let period = query.period(self.now);
        let rows = BTreeMap::new();
        let rejections = BTreeMap::new();
        let mut set = RowSet {
            query,
            period: period.clone(),
            rows,
            omitted: 0,
            lacks_tenants: false,
            lacks_customer_loads: false,
            defect: None,
            rejections,
        };
        set.rows.extend(query.by.is_empty().then(<(Subject, StatsRow)>::default));
        for key in set.keys() {
            self.visit(key, &mut set, |set, subject, tally| {
                if let Some(row) = set.row(subject) {
                    row.stats.tally.merge(tally);
                }
            })?;
            // Rejected calls reached no outbound trunk.
            if !query.names(Dimension::Trunk) {
                for (group, count) in self.rollups.store.rejected(key.0, key.1)?.0 {
                    set.add_rejected(group, count);
                }
            }
        }
        for seizure in self.live {
            let Some(row) = set.row(&seizure.subject) else { continue };
            row.active_calls += u64::from(seizure.ended_at.is_none());
            if period.contains(&seizure.started_at) {
                row.stats.tally.add(seizure);
            }
        }
        set.omitted = set.rows.len().saturating_sub(query.limit);
        let rows = busiest_first(set.rows).into_iter().enumerate();
        let rows = rows.filter(|(rank, row)| *rank < query.limit || also.contains(&&row.subject));
        set.rows = rows.map(|(_, row)| (row.subject.clone(), row)).collect();
        Ok(set)
    }

    pub(crate) fn add_series(&self, set: &mut RowSet<'_>) -> Result<(), S::Error> {
        let Some(step) = set.query.step.filter(|_| !set.rows.is_empty()) else { return Ok(()) };
        for at in step.within(set.period.clone()) {
            set.rows.values_mut().for_each(|row| row.series.push((at, CallStats::default())));
            self.visit((step, at), set, |set, subject, tally| {
                if let Some(point) = set.point(subject, at) {
                    point.tally.merge(tally);
                }
            })?;
            for (group, count) in self.rollups.store.rejected(step, at)?.0 {
                if let Some(point) = set.point(&Seizure::of_rejected(&group).subject, at) {
                    point.tally.add_rejected(&group, count);
                }
            }
        }
        for seizure in self.live {
            if let Some(point) = set.point(&seizure.subject, seizure.started_at) {
                point.tally.add(seizure);
            }
        }
        Ok(())
    }

    /// Passes the tallies of a rollup to `add`, and notes its defects. A query about customers gets the
    /// tallies of the spills instead of their sums.
    fn visit<'q>(
        &self,
        key: RollupKey,
        set: &mut RowSet<'q>,
        mut add: impl FnMut(&mut RowSet<'q>, &Subject, &Tally),
    ) -> Result<(), S::Error> {
        let query = set.query;
        let rollup = self.rollups.read(key)?;
        set.lacks_customer_loads |= rollup.lacks_customer_loads;
        let is_about_customers =
            query.names(Dimension::Tenant) || self.rollups.carriers.has_customer(&query.filter);
        let reads_spills = rollup.has_spilled && is_about_customers;
        // The loads of destinations have no tally that would show their overflow.
        let is_relevant = |defect: &RollupDefect| {
            *defect == RollupDefect::Unreadable || query.names(Dimension::Destination)
        };
        set.defect = set.defect.max(rollup.defect.filter(is_relevant));
        for (subject, tally) in &rollup.tallies {
            if !(reads_spills && subject.is_merged(Dimension::Tenant)) {
                set.note_merged(subject);
                add(set, subject, tally);
            }
        }
        let tenant = query.filter.value(Dimension::Tenant);
        for spill in reads_spills.then(|| self.rollups.spills(key, tenant)).into_iter().flatten() {
            let spill = spill?;
            set.defect = set.defect.max(spill.defect);
            set.lacks_tenants |= spill.lacks_tenants;
            for (subject, tally) in &spill.tallies {
                set.note_merged(subject);
                add(set, subject, tally);
            }
        }
        Ok(())
    }

    fn finished(&self, mut set: RowSet<'_>, has_series: bool) -> Result<Vec<StatsRow>, S::Error> {
        if has_series {
            self.add_series(&mut set)?;
        }
        if set.query.load_of(&Subject::default()).is_some() {
            // Hour and day rollups do not include the peaks of minutes that have not been written
            // yet.
            let minutes =
                self.rollups.cached.keys().filter(|key| **key == (Minute, Minute.floor(key.1)));
            let minutes = minutes.filter(|key| set.period.contains(&key.1)).copied();
            for key in minutes.chain(set.keys()).collect::<BTreeSet<_>>() {
                set.add_peaks(key.1, self.rollups.read(key)?.as_ref());
            }
            self.add_live_load(&mut set)?;
            set.forget_partial_loads(&self.rollups.carriers);
        }
        Ok(busiest_first(set.rows))
    }

    /// Adds the active calls to the peaks of recent minutes, and computes the current CPS.
    fn add_live_load(&self, set: &mut RowSet<'_>) -> Result<(), S::Error> {
        let second = self.now.0 / 1_000;
        let recent_seconds = second.saturating_sub(CPS_OVER_S)..second;
        let mut first = Millis(recent_seconds.start * 1_000);
        let mut live = BTreeMap::<Subject, LiveLoad>::new();
        for seizure in self.live {
            let Some(row) = set.query.row_of(&seizure.subject) else { continue };
            let from = seizure.started_at.max(recent(self.now));
            first = first.min(from);
            live.entry(row).or_default().add(from, seizure);
        }
        for at in Minute.within(first..self.now.plus_ms(1)) {
            let rollup = self.rollups.read((Minute, at))?;
            for row in set.rows.values_mut() {
                let own = live.entry(row.subject.clone()).or_default();
                let mut load = own.take(at);
                if let Some(ended) =
                    set.query.load_of(&row.subject).and_then(|subject| rollup.loads.get(&subject))
                {
                    load.merge(ended);
                }
                own.started_recently +=
                    load.started(|second| recent_seconds.contains(&(at.0 / 1_000 + second)));
                row.current_cps = Some(own.started_recently as f64 / CPS_OVER_S as f64);
                if set.period.contains(&at) {
                    row.raise(at, load.peak());
                }
            }
        }
        Ok(())
    }
}

impl RowSet<'_> {
    /// Returns the rollups that cover the period: one per step, or the fewest possible if the query
    /// has no step.
    fn keys(&self) -> Vec<RollupKey> {
        let mut keys = Vec::new();
        let mut at = self.period.start;
        while at < self.period.end {
            let fits = |resolution: &Resolution| {
                resolution.floor(at) == at && at.plus_ms(resolution.ms()) <= self.period.end
            };
            let resolution =
                self.query.step.or(Resolution::ALL.into_iter().rfind(fits)).unwrap_or(Minute);
            keys.push((resolution, at));
            at = at.plus_ms(resolution.ms());
        }
        keys
    }

    fn row(&mut self, subject: &Subject) -> Option<&mut StatsRow> {
        let mut subject = self.query.row_of(subject)?;
        if self.rows.len() >= MAX_ROWS && !self.rows.contains_key(&subject) {
            self.defect.get_or_insert(RollupDefect::Overflowed);
            subject =
                self.query.by.iter().fold(subject, |all, dimension| {
                    all.with(*dimension, Some(crate::OTHER.into()))
                });
        }
        let new = |subject: &Subject| StatsRow { subject: subject.clone(), ..StatsRow::default() };
        Some(self.rows.entry(subject).or_insert_with_key(new))
    }

    /// Notes an overflow if the query needs a value that this subject has lost.
    fn note_merged(&mut self, subject: &Subject) {
        let query = self.query;
        let is_needed = |dimension| query.names(dimension) && subject.is_merged(dimension);
        let may_match = |dimension| {
            subject.is_merged(dimension) || subject.matches(&query.filter.only(&[dimension]))
        };
        if self.defect.is_none()
            && subject.has(Dimension::Trunk) == query.names(Dimension::Trunk)
            && Dimension::ALL.into_iter().any(is_needed)
            && Dimension::ALL.into_iter().all(may_match)
        {
            self.defect = Some(RollupDefect::Overflowed);
        }
    }

    /// Removes the peaks of customers if some of their load is missing, because they would be too low.
    fn forget_partial_loads(&mut self, carriers: &Carriers) {
        let is_filtered = carriers.has_customer(&self.query.filter);
        for row in self.rows.values_mut() {
            if self.lacks_customer_loads && (is_filtered || carriers.has_customer(&row.subject)) {
                row.current_cps = None;
                row.stats.peak = None;
                row.series.iter_mut().for_each(|(_, point)| point.peak = None);
            }
        }
    }

    fn add_rejected(&mut self, group: RejectedGroup, count: u64) {
        let subject = Seizure::of_rejected(&group).subject;
        self.note_merged(&subject);
        let Some(row) = self.row(&subject) else { return };
        row.stats.tally.add_rejected(&group, count);
        let mut key = (group.tenant, group.trunk, group.reason, group.status);
        if self.rejections.len() >= MAX_ROWS && !self.rejections.contains_key(&key) {
            key.0 = crate::OTHER.into();
            key.1 = crate::OTHER.into();
        }
        *self.rejections.entry(key).or_default() += count;
    }

    /// Returns the rejected calls, most frequent first.
    pub(crate) fn rejections(&self) -> Vec<RejectedCalls> {
        let all = self.rejections.iter().map(|(key, &count)| {
            let (tenant, trunk_in, reason, status) = key.clone();
            RejectedCalls { tenant, trunk_in, reason, status, count }
        });
        let mut all: Vec<_> = all.collect();
        all.sort_by_key(|rejection| Reverse(rejection.count));
        all
    }

    fn point(&mut self, subject: &Subject, at: Millis) -> Option<&mut CallStats> {
        let row = self.query.row_of(subject).filter(|_| self.period.contains(&at))?;
        self.rows.get_mut(&row)?.point(at)
    }

    fn add_peaks(&mut self, at: Millis, rollup: &Rollup) {
        for row in self.rows.values_mut() {
            let Some(subject) = self.query.load_of(&row.subject) else { continue };
            let of_minute = rollup.loads.get(&subject).map(MinuteLoad::peak);
            row.raise(at, of_minute.or(rollup.peaks.get(&subject).copied()).unwrap_or_default());
        }
    }
}

impl StatsRow {
    fn point(&mut self, at: Millis) -> Option<&mut CallStats> {
        let index = self.series.partition_point(|(begin, _)| *begin <= at).checked_sub(1)?;
        self.series.get_mut(index).map(|(_, stats)| stats)
    }

    fn raise(&mut self, at: Millis, peak: Peak) {
        self.stats.peak.get_or_insert_default().raise(peak);
        if let Some(point) = self.point(at) {
            point.peak.get_or_insert_default().raise(peak);
        }
    }
}

/// The load from the active calls of one row.
#[derive(Default)]
struct LiveLoad {
    /// Each minute's load, and the number of its calls that continue through all later minutes.
    minutes: BTreeMap<Millis, (MinuteLoad, u64)>,
    carried: u64,
    started_recently: u64,
}

impl LiveLoad {
    fn add(&mut self, from: Millis, seizure: &Seizure) {
        for at in Minute.within(from..seizure.ended_at.unwrap_or(from).plus_ms(1)) {
            let (load, lasting) = self.minutes.entry(at).or_default();
            load.add(at, seizure.started_at, seizure.ended_at);
            *lasting += u64::from(seizure.ended_at.is_none());
        }
    }

    /// Removes and returns the load of a minute. Must be called for each minute in order.
    fn take(&mut self, at: Millis) -> MinuteLoad {
        let (mut load, lasting) = self.minutes.remove(&at).unwrap_or_default();
        load.carry(self.carried);
        self.carried += lasting;
        load
    }
}

fn busiest_first(rows: BTreeMap<Subject, StatsRow>) -> Vec<StatsRow> {
    let mut rows: Vec<_> = rows.into_values().collect();
    rows.sort_by_key(|row| Reverse(row.stats.tally.attempts()));
    rows
}

/// Maximum number of distinct rows before the busiest are selected. Further subjects are grouped
/// under [`crate::OTHER`].
const MAX_ROWS: usize = 65_536;

const CPS_OVER_S: u64 = 10;
