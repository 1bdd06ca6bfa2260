//! Collects rates in the order of a file, and makes a table of them.

use std::collections::{BTreeSet, HashMap};

use holdline_model::Millis;

use super::{ImportError, ImportReport, RowFault, RowProblem, counted, shortened};
use crate::table::RateRow;
use crate::{DialPrefix, RateStatus, RateTable, Tariff};

#[derive(Debug, Default)]
pub(super) struct TableBuilder {
    pub(super) table: RateTable,
    tariffs: HashMap<Tariff, u32>,
    destinations: HashMap<String, u32>,
    faults: Vec<RowFault>,
    fault_count: usize,
}

impl TableBuilder {
    pub(super) fn add(&mut self, prefixes: &[DialPrefix], tariff: Tariff, name: &str, line: u32) {
        let table = &mut self.table;
        let place = |length| u32::try_from(length).unwrap_or(u32::MAX);
        let tariff = *self.tariffs.entry(tariff).or_insert_with(|| {
            table.tariffs.push(tariff);
            place(table.tariffs.len() - 1)
        });
        let destination = *self.destinations.entry(name.to_owned()).or_insert_with(|| {
            let offset = place(table.destinations.len());
            table.destinations.extend([&shortened(name), "\n"]);
            offset
        });
        let row = |&prefix| RateRow { prefix, tariff, destination, parent: 0, line };
        table.rows.extend(prefixes.iter().map(row));
    }

    pub(super) fn refuse(&mut self, fault: RowFault) {
        self.fault_count += 1;
        if self.faults.len() < MAX_FAULTS {
            self.faults.push(fault);
        }
    }

    /// Sorts, and finds rows that contradict each other.
    pub(super) fn check(&mut self, report: &mut ImportReport) -> Result<(), ImportError> {
        self.sort();
        let (mut rows, mut refused) = (std::mem::take(&mut self.table.rows), BTreeSet::new());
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
            if let Some(problem) = problem.filter(|_| refused.insert(row.line)) {
                self.refuse(RowFault::new(row.line, &prefix.to_string(), problem));
            }
            is_repeated
        });
        if self.fault_count > 0 {
            self.faults.sort_by_key(|fault| fault.line);
            let faults = std::mem::take(&mut self.faults);
            return Err(ImportError::Rows { faults, count: self.fault_count });
        }
        if rows.len() < before {
            let repeated = counted(before - rows.len(), "rate stands", "rates stand");
            report.warnings.push(format!("{repeated} twice, at the same price"));
        }
        self.table.rows = rows;
        if before == 0 { Err(ImportError::Empty) } else { Ok(()) }
    }

    /// Carriers announce an increase days ahead, and list only the new price. The old one counts until then.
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
            report
                .warnings
                .push(format!("{kept} the price of the deck before until the new one begins"));
            self.sort();
        }
    }

    /// The table; and what it says at this time that may be a slip.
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
                "line {}: an empty prefix is the default, for all numbers that no other prefix matches",
                row.line
            ));
        }
        for (count, what) in [(idle, "no rate in force now"), (free, "a rate of 0")] {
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

/// Of one prefix in a file: a lookup may walk through all.
pub(super) const MAX_DATES: usize = 64;

/// That are named; the others are counted.
const MAX_FAULTS: usize = 1_000;
