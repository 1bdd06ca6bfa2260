//! Collects rates in file order and builds a [`RateTable`] from them.

use std::collections::{BTreeMap, BTreeSet};

use holdline_table::PREVIEW_ROWS;
use holdline_types::Millis;

use super::previous::Succession;
use super::variants::Spread;
use super::{ImportError, ImportReport, RowError, RowProblem, counted};
use crate::layer::Appender;
use crate::table::RateRow;
use crate::{DialPrefix, MAX_RATES, Price, RateStatus, RateTable, Tariff, WeekTimes};

#[derive(Debug, Default)]
pub(super) struct TableBuilder {
    pub(super) table: RateTable,
    pub(super) spread: Spread,
    appender: Appender,
    errors: Vec<RowError>,
    error_count: usize,
}

impl TableBuilder {
    pub(super) fn add(&mut self, prefixes: &[DialPrefix], tariff: Tariff, name: &str, line: u32) {
        let row = RateRow { line, ..self.appender.row(&mut self.table, tariff, name) };
        self.table.rows.extend(prefixes.iter().map(|&prefix| RateRow { prefix, ..row }));
    }

    /// Describes the rates that these lines have for these prefixes. The table must be sorted.
    pub(super) fn preview(&self, first: &[(u32, DialPrefix, usize)]) -> Vec<String> {
        let rows = &self.table.rows;
        let mut lines = Vec::new();
        for &(line, prefix, count) in first {
            let own = rows.iter().skip(rows.partition_point(|row| row.prefix < prefix));
            let own = own.take_while(|row| row.prefix == prefix).filter(|row| row.line == line);
            lines.extend(own.filter_map(|row| self.table.rate(row)).take(PREVIEW_ROWS).map(
                |rate| {
                    let more = (count > 1).then(|| format!(" and {} more", count - 1));
                    let name = Some(rate.destination()).filter(|name| !name.is_empty());
                    let dated =
                        |word: &str, at| Some(format!(", {word} {}", crate::export::date(at)?));
                    let dates =
                        [dated("from", rate.tariff.from), dated("until", rate.tariff.until)];
                    format!(
                        "line {line}: {}{}{}: {rate}{}",
                        super::outliers::named(prefix),
                        more.unwrap_or_default(),
                        name.map(|name| format!(" ({name})")).unwrap_or_default(),
                        dates.into_iter().flatten().collect::<String>()
                    )
                },
            ));
        }
        lines
    }

    pub(super) fn reject(&mut self, error: RowError) {
        self.error_count += 1;
        if self.errors.len() < MAX_ERRORS {
            self.errors.push(error);
        }
    }

    /// Takes the invalid rows, if there are any.
    pub(super) fn errors(&mut self) -> Option<ImportError> {
        let mut errors = std::mem::take(&mut self.errors);
        let count = self.error_count;
        errors.sort_by_key(|error| error.line);
        (count > 0).then_some(ImportError::Rows { errors, count })
    }

    /// Sorts the rows and removes exact duplicates. Fails if any row is invalid or conflicts with
    /// another.
    pub(super) fn check(&mut self, report: &mut ImportReport) -> Result<(), ImportError> {
        self.table.sort();
        let mut rows = std::mem::take(&mut self.table.rows);
        let mut rejected = BTreeSet::new();
        let before = rows.len();
        let mut dates = 1;
        let mut rates = 1;
        rows.dedup_by(|row, kept| {
            let start = |row: &RateRow| self.table.rate(row).map(|rate| rate.tariff.from);
            let prefix = row.prefix;
            let first = kept.line;
            let is_series =
                prefix == kept.prefix && self.table.scope(row) == self.table.scope(kept);
            let is_repeated = is_series && start(row) == start(kept);
            dates = if is_series { dates + usize::from(!is_repeated) } else { 1 };
            rates = if prefix == kept.prefix { rates + usize::from(!is_repeated) } else { 1 };
            let problem = match is_repeated {
                true => {
                    (row.tariff != kept.tariff).then_some(RowProblem::Duplicate { prefix, first })
                }
                false if rates > MAX_PER_PREFIX => Some(RowProblem::TooManyVariants),
                false => (dates > MAX_DATES).then_some(RowProblem::TooManyDates),
            };
            if let Some(problem) = problem.filter(|_| rejected.insert(row.line)) {
                self.reject(RowError::new(row.line, &prefix.to_string(), problem));
            }
            is_repeated
        });
        if let Some(invalid) = self.errors() {
            return Err(invalid);
        }
        if rows.len() < before {
            let repeated = counted(before - rows.len(), "rate is", "rates are");
            report.warnings.push(format!("{repeated} listed twice with the same price"));
        }
        self.table.rows = rows;
        if self.spread != Spread::default() {
            self.end_omitted()?;
        }
        if before == 0 { Err(ImportError::Empty) } else { Ok(()) }
    }

    /// In a file with a price column for each case, a later row of a prefix supersedes all prices of
    /// an earlier one, even those that it leaves empty.
    fn end_omitted(&mut self) -> Result<(), ImportError> {
        let table = &self.table;
        let mut ends = Vec::new();
        for rows in table.by_prefix() {
            let dated = rows.iter().filter_map(|row| {
                let tariff = table.rate(row)?.tariff;
                Some(((self.spread.of_row(tariff.scope()), tariff.from), (tariff.until, *row)))
            });
            let periods: BTreeMap<_, _> = dated.collect();
            for series in table.split(rows).filter(|_| periods.len() > 1) {
                let own = || series.iter().filter_map(|row| Some(table.rate(row)?.tariff));
                let Some(first) = own().next() else { continue };
                let shared = self.spread.of_row(first.scope());
                let later = periods.range((shared, first.from)..=(shared, Tariff::NO_END));
                for (&(_, from), &(until, row)) in later {
                    let end = Tariff { from, until, ..Tariff::DELETION }.within(first.scope());
                    ends.extend(own().all(|tariff| tariff.from != from).then_some((row, end)));
                }
            }
            if table.rows.len() + ends.len() > MAX_RATES {
                return Err(ImportError::TooManyRates(rows.first().map_or(0, |row| row.line)));
            }
        }
        for (row, end) in ends {
            self.add(&[row.prefix], end, "", row.line);
        }
        self.table.sort();
        Ok(())
    }

    /// Adds the rates of the previous deck that stay: all that a merged file does not change, or
    /// else those that apply until the file takes effect. `stated` is the date that is stated above
    /// the header.
    pub(super) fn carry_over(
        &mut self,
        old: &RateTable,
        now: Millis,
        stated: Option<Millis>,
        is_merge: bool,
        report: &mut ImportReport,
    ) -> Result<(), ImportError> {
        let succession =
            Succession::new(old, &self.table, now, stated, is_merge.then_some(self.spread));
        let start = succession.start();
        let kept = succession.kept();
        if let Some((old, new)) = old.currency.zip(self.table.currency).filter(|(a, b)| a != b) {
            let is_mixed = is_merge || !kept.rates.is_empty();
            return if is_mixed { Err(ImportError::MixedCurrencies { old, new }) } else { Ok(()) };
        }
        if kept.rates.len() + self.table.rows.len() > MAX_RATES {
            return Err(ImportError::TooManyKept);
        }
        report.start = start;
        for (count, what) in [
            (
                kept.until_changed,
                "the price from the previous deck until the new price takes effect",
            ),
            (
                kept.until_removed,
                "a price only until the file takes effect (not listed in the file)",
            ),
            (kept.announced, "a later price that was announced before this change"),
            (kept.unlisted, "a price for an origin or a time band that the file does not list"),
        ] {
            if count > 0 {
                report
                    .warnings
                    .push(format!("{} {what}", counted(count, "prefix keeps", "prefixes keep")));
            }
        }
        if is_merge || !kept.rates.is_empty() {
            self.table.has_jurisdictions |= old.has_jurisdictions;
            self.table.currency = self.table.currency.or(old.currency);
        }
        for (prefix, tariff, name) in kept.rates {
            self.add(&[prefix], tariff, name, 0);
        }
        self.table.sort();
        // Each import may add the maximum, so a deck may hold those of two.
        let is_excessive = |rows: &[RateRow]| {
            rows.len() > 2 * MAX_PER_PREFIX
                || self.table.split(rows).any(|series| series.len() > 2 * MAX_DATES)
        };
        match self.table.by_prefix().any(is_excessive) {
            true => Err(ImportError::TooManyKept),
            false => Ok(()),
        }
    }

    /// Counts the rates of the file, and warns about those that look unintended at `now`.
    pub(super) fn describe(&self, now: Millis, report: &mut ImportReport) {
        let mut idle = 0;
        let mut free = 0;
        let mut partial = 0;
        for rows in self.table.by_prefix() {
            let tariffs = rows.iter().filter_map(|row| Some(self.table.rate(row)?.tariff));
            report.prefixes += 1;
            report.later += tariffs.clone().filter(|tariff| tariff.from > now).count();
            idle += usize::from(tariffs.clone().all(|tariff| tariff.until <= now));
            let current = || {
                let effective = self.table.split(rows).filter_map(move |series| {
                    let mut tariffs =
                        series.iter().filter_map(|row| Some(self.table.rate(row)?.tariff));
                    tariffs.rfind(|tariff| (tariff.from..tariff.until).contains(&now))
                });
                effective.filter(|tariff| tariff.status != RateStatus::Deleted)
            };
            if current().next().is_none() {
                continue;
            }
            let priced = || current().filter(|tariff| tariff.status == RateStatus::Priced);
            report.blocked += usize::from(priced().next().is_none());
            free += usize::from(priced().any(|tariff| tariff.rates.contains(&Price(0))));
            let scopes = &self.table.scopes;
            if !scopes.is_empty() {
                let open = current().filter(|tariff| scopes.is_for_the_rest(tariff.scope()));
                let covered = open.fold(WeekTimes::default(), |times, tariff| {
                    match scopes.band(tariff.scope()) {
                        Some(band) => times.with(&band.times),
                        None => WeekTimes::default().rest(),
                    }
                });
                partial += usize::from(!covered.is_always());
            }
        }
        if let Some(row) = self.table.rows.first().filter(|row| row.prefix.len() == 0) {
            report.warnings.push(format!(
                "line {}: an empty prefix is the default rate for all numbers that no other prefix matches",
                row.line
            ));
        }
        for (count, what) in [
            (idle, "only expired rates"),
            (free, "a rate of 0"),
            (partial, "no rate for some callers or times, for which a shorter prefix applies"),
        ] {
            if count > 0 {
                report
                    .warnings
                    .push(format!("{} {what}", counted(count, "prefix has", "prefixes have")));
            }
        }
    }
}

/// The maximum number of effective dates per prefix in a file. A lookup may have to scan all of
/// them.
pub(super) const MAX_DATES: usize = 64;

/// The maximum number of rates per prefix in a file, of all origins, time bands and dates.
pub(super) const MAX_PER_PREFIX: usize = 1_000;

/// The maximum number of invalid rows that are listed. Further ones are only counted.
const MAX_ERRORS: usize = 1_000;
