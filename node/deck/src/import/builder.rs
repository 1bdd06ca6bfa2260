//! Collects rates in file order and builds a [`RateTable`] from them.

use std::collections::{BTreeSet, HashMap};

use holdline_model::Millis;

use super::{ImportError, ImportReport, RowError, RowProblem, counted, shortened};
use crate::table::RateRow;
use crate::{DialPrefix, RateStatus, RateTable, Tariff};

#[derive(Debug, Default)]
pub(super) struct TableBuilder {
    pub(super) table: RateTable,
    tariffs: HashMap<Tariff, u32>,
    destinations: HashMap<String, u32>,
    errors: Vec<RowError>,
    error_count: usize,
}

impl TableBuilder {
    pub(super) fn add(&mut self, prefixes: &[DialPrefix], tariff: Tariff, name: &str, line: u32) {
        let table = &mut self.table;
        let index = |length| u32::try_from(length).unwrap_or(u32::MAX);
        let tariff = *self.tariffs.entry(tariff).or_insert_with(|| {
            table.tariffs.push(tariff);
            index(table.tariffs.len() - 1)
        });
        let destination = *self.destinations.entry(name.to_owned()).or_insert_with(|| {
            let offset = index(table.destinations.len());
            table.destinations.extend([&shortened(name), "\n"]);
            offset
        });
        let row = |&prefix| RateRow { prefix, tariff, destination, parent: 0, line };
        table.rows.extend(prefixes.iter().map(row));
    }

    pub(super) fn reject(&mut self, error: RowError) {
        self.error_count += 1;
        if self.errors.len() < MAX_ERRORS {
            self.errors.push(error);
        }
    }

    /// Sorts the rows and removes exact duplicates. Fails if any row is invalid or conflicts with
    /// another.
    pub(super) fn check(&mut self, report: &mut ImportReport) -> Result<(), ImportError> {
        self.sort();
        let (mut rows, mut rejected) = (std::mem::take(&mut self.table.rows), BTreeSet::new());
        let (before, mut dates) = (rows.len(), 1);
        rows.dedup_by(|row, kept| {
            let start = |row: &RateRow| self.table.rate(row).map(|rate| rate.tariff.from);
            let (prefix, first) = (row.prefix, kept.line);
            let is_repeated = prefix == kept.prefix && start(row) == start(kept);
            dates = if prefix == kept.prefix { dates + usize::from(!is_repeated) } else { 1 };
            let problem = match is_repeated {
                true => {
                    (row.tariff != kept.tariff).then_some(RowProblem::Duplicate { prefix, first })
                }
                false => (dates > MAX_DATES).then_some(RowProblem::TooManyDates),
            };
            if let Some(problem) = problem.filter(|_| rejected.insert(row.line)) {
                self.reject(RowError::new(row.line, &prefix.to_string(), problem));
            }
            is_repeated
        });
        if self.error_count > 0 {
            self.errors.sort_by_key(|error| error.line);
            let errors = std::mem::take(&mut self.errors);
            return Err(ImportError::Rows { errors, count: self.error_count });
        }
        if rows.len() < before {
            let repeated = counted(before - rows.len(), "rate is", "rates are");
            report.warnings.push(format!("{repeated} listed twice with the same price"));
        }
        self.table.rows = rows;
        if before == 0 { Err(ImportError::Empty) } else { Ok(()) }
    }

    /// Keeps the rate of the previous deck for each prefix whose first rate starts in the future.
    /// Carriers announce an increase days ahead and list only the new price.
    pub(super) fn carry_over(&mut self, old: &RateTable, now: Millis, report: &mut ImportReport) {
        let firsts = self.table.by_prefix().filter_map(|rows| self.table.rate(rows.first()?));
        let later = firsts.map(|rate| (rate.prefix, rate.tariff.from));
        let later: Vec<_> = later.filter(|(_, start)| *start > now).collect();
        let mut kept = 0;
        for (prefix, start) in later {
            let before = self.table.rows.len();
            let rates = old.rates_of(prefix);
            for rate in rates.filter(|rate| rate.tariff.from < start && rate.tariff.until > now) {
                let tariff = Tariff { until: rate.tariff.until.min(start), ..*rate.tariff };
                self.add(&[prefix], tariff, rate.destination(), 0);
            }
            kept += usize::from(self.table.rows.len() > before);
        }
        if kept > 0 {
            let kept = counted(kept, "prefix keeps", "prefixes keep");
            report.warnings.push(format!(
                "{kept} the price from the previous deck until the new price takes effect"
            ));
            self.sort();
        }
    }

    /// Returns the finished table. Adds statistics to the report, and warnings about rates that
    /// look unintended at `now`.
    pub(super) fn finish(self, now: Millis, report: &mut ImportReport) -> RateTable {
        let (mut idle, mut free) = (0, 0);
        for rows in self.table.by_prefix() {
            let mut tariffs = rows.iter().filter_map(|row| Some(self.table.rate(row)?.tariff));
            report.prefixes += 1;
            report.later += tariffs.clone().filter(|tariff| tariff.from > now).count();
            match tariffs.rfind(|tariff| (tariff.from..tariff.until).contains(&now)) {
                None => idle += 1,
                Some(tariff) => match tariff.status {
                    RateStatus::Blocked => report.blocked += 1,
                    RateStatus::Priced => {
                        free += usize::from(tariff.rates.iter().any(|it| it.0 == 0))
                    }
                    RateStatus::Deleted => {}
                },
            }
        }
        if let Some(row) = self.table.rows.first().filter(|row| row.prefix.len() == 0) {
            report.warnings.push(format!(
                "line {}: an empty prefix is the default rate for all numbers that no other prefix matches",
                row.line
            ));
        }
        for (count, what) in [(idle, "no currently effective rate"), (free, "a rate of 0")] {
            if count > 0 {
                report
                    .warnings
                    .push(format!("{} {what}", counted(count, "prefix has", "prefixes have")));
            }
        }
        self.table.linked()
    }

    fn sort(&mut self) {
        let RateTable { rows, tariffs, .. } = &mut self.table;
        let start = |row: &RateRow| (tariffs.get(row.tariff as usize).map(|it| it.from), row.line);
        rows.sort_unstable_by(|a, b| a.prefix.cmp(&b.prefix).then_with(|| start(a).cmp(&start(b))));
    }
}

/// The maximum number of effective dates per prefix in a file. A lookup may have to scan all of
/// them.
pub(super) const MAX_DATES: usize = 64;

/// The maximum number of invalid rows that are listed. Further ones are only counted.
const MAX_ERRORS: usize = 1_000;
