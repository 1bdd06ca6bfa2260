//! Flags prices that are far out of line, which usually come from a misplaced decimal point, a price
//! in cents, or a missing prefix whose calls fall back to a shorter one.

use std::cmp::Reverse;

use holdline_types::Millis;

use super::ImportReport;
use crate::{DeckRate, DialPrefix, Price, RateStatus, RateTable, Tariff, yielding};

/// The outliers of one kind: their number, and the most extreme ones with their factors.
#[derive(Default)]
struct Outliers {
    count: usize,
    worst: Vec<(u64, String)>,
}

impl Outliers {
    fn add(&mut self, factor: u64, describe: impl FnOnce() -> String) {
        self.count += 1;
        if self.worst.len() < LISTED || self.worst.last().is_some_and(|last| last.0 < factor) {
            self.worst.push((factor, describe()));
            self.worst.sort_by_key(|(factor, _)| Reverse(*factor));
            self.worst.truncate(LISTED);
        }
    }

    fn report(self, report: &mut ImportReport) {
        let more = self.count - self.worst.len();
        let lines = self.worst.into_iter().map(|(_, text)| text);
        let lines = lines.chain((more > 0).then(|| format!("{more} more")));
        report.warnings.extend(lines.map(|text| format!("price far out of line: {text}")));
        report.outliers += self.count;
    }
}

/// Flags the file's prices that are far from the median of the deck. The table must not be linked
/// yet, so that its rows still have their lines.
pub(super) fn within(table: &RateTable, report: &mut ImportReport) {
    let priced = || {
        let rates = yielding(&table.rows).filter_map(|row| Some((row, table.rate(row)?.tariff)));
        rates.filter_map(|(row, tariff)| Some((row, highest(tariff).filter(|price| price.0 > 0)?)))
    };
    let mut prices: Vec<_> = priced().map(|(_, price)| price).collect();
    let middle = prices.len() / 2;
    if prices.len() < MIN_PRICES {
        return;
    }
    let median = *prices.select_nth_unstable(middle).1;
    let mut outliers = Outliers::default();
    let mut last_line = 0;
    for (row, price) in priced().filter(|(row, _)| row.line > 0) {
        let factor = factor(median, price);
        let line = row.line;
        if factor >= MEDIAN_FACTOR && std::mem::replace(&mut last_line, line) != line {
            outliers.add(factor, || {
                let prefix = named(row.prefix);
                format!("line {line}: {prefix} costs {price}, but the deck's median is {median}")
            });
        }
    }
    outliers.report(report);
}

/// Flags the prefixes of either deck whose price changes by a large factor, now or on a later date.
pub(super) fn between(old: &RateTable, new: &RateTable, now: Millis, report: &mut ImportReport) {
    let mut outliers = Outliers::default();
    let omitted = prefixes(old).filter(|prefix| new.rates_of(*prefix).next().is_none());
    for prefix in prefixes(new).chain(omitted) {
        let dates = new.rates_of(prefix).flat_map(|rate| [rate.tariff.from, rate.tariff.until]);
        let dates = dates.filter(|at| *at > now && *at < Tariff::NO_END);
        let changes = [now].into_iter().chain(dates).filter_map(|at| {
            let (was, is) = old.lookup(prefix, at).zip(new.lookup(prefix, at))?;
            let (from, to) = largest_change(&was, &is)?;
            Some((factor(from, to), from, to, is.prefix))
        });
        let worst = changes.max_by_key(|(factor, ..)| *factor);
        if let Some((factor, from, to, by)) = worst.filter(|change| change.0 >= CHANGE_FACTOR) {
            outliers.add(factor, || {
                let how = if to > from { "rises" } else { "falls" };
                let why = (by != prefix).then(|| format!(", the price of {}", named(by)));
                format!("{} {how} from {from} to {to}{}", named(prefix), why.unwrap_or_default())
            });
        }
    }
    outliers.report(report);
}

fn prefixes(table: &RateTable) -> impl Iterator<Item = DialPrefix> {
    table.by_prefix().filter_map(|rows| Some(rows.first()?.prefix))
}

/// Returns the two prices per minute of the jurisdiction in which they differ most.
fn largest_change(was: &DeckRate<'_>, is: &DeckRate<'_>) -> Option<(Price, Price)> {
    highest(was.tariff).and(highest(is.tariff))?;
    let pairs = was.tariff.rates.into_iter().zip(is.tariff.rates);
    pairs.max_by_key(|(from, to)| factor(*from, *to))
}

fn highest(tariff: &Tariff) -> Option<Price> {
    let highest = tariff.rates.into_iter().max();
    highest.filter(|_| tariff.status == RateStatus::Priced)
}

/// Returns how many times the larger price contains the smaller.
fn factor(one: Price, other: Price) -> u64 {
    one.max(other).0 / one.min(other).0.max(1)
}

fn named(prefix: DialPrefix) -> String {
    if prefix.len() == 0 { "the default rate".to_owned() } else { format!("+{prefix}") }
}

/// A price is flagged if it changes by this factor, up or down.
const CHANGE_FACTOR: u64 = 5;

/// A price is flagged if it differs from the median by this factor. Destinations differ so much
/// that a smaller one would flag every deck.
const MEDIAN_FACTOR: u64 = 50;

/// A median of fewer prices means nothing.
const MIN_PRICES: usize = 3;

/// The number of outliers of each kind that are listed. Further ones are only counted.
const LISTED: usize = 10;
