//! Flags prices that are far out of line, which usually come from a misplaced decimal point, a price
//! in cents, or a missing prefix whose calls fall back to a shorter one.

use std::cmp::Reverse;

use holdline_types::Millis;

use super::ImportReport;
use crate::scope::Scope;
use crate::{Currency, DeckRate, DialPrefix, Price, RateStatus, RateTable, Tariff, yielding};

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

/// Flags the file's prices that are far from the median of the deck, or that no call costs. The table must not be linked
/// yet, so that its rows still have their lines.
pub(super) fn within(table: &RateTable, report: &mut ImportReport) {
    let prices = yielding(&table.rows).filter_map(|row| highest(table.rate(row)?.tariff));
    let mut prices: Vec<_> = prices.filter(|price| price.0 > 0).collect();
    // Of two prices, the lower one is the more likely to be right.
    let middle = if prices.len() > 2 { prices.len() / 2 } else { 0 };
    let median = if prices.is_empty() { Price(0) } else { *prices.select_nth_unstable(middle).1 };
    let ceiling = ceiling(table.currency);
    let mut outliers = Outliers::default();
    let mut last_line = 0;
    for row in yielding(&table.rows).filter(|row| row.line > 0) {
        let Some(tariff) = table.rate(row).map(|rate| rate.tariff) else { continue };
        let price = highest(tariff).unwrap_or_default();
        let factor = if price.0 > 0 { factor(median, price) } else { 0 };
        let dearest = price.max(tariff.connect_fee);
        let is_absurd = ceiling.is_some_and(|ceiling| dearest > ceiling);
        let line = row.line;
        if (factor >= MEDIAN_FACTOR || is_absurd) && std::mem::replace(&mut last_line, line) != line
        {
            outliers.add(factor, || {
                let prefix = named(row.prefix);
                match factor >= MEDIAN_FACTOR {
                    true => format!("line {line}: {prefix} costs {price}, but the deck's median is {median}"),
                    false => format!("line {line}: {prefix} costs {dearest}: check the unit and the decimal point"),
                }
            });
        }
    }
    outliers.report(report);
}

/// Returns the price per minute, or per call, that only satellite networks exceed. It is known for
/// the order of magnitude of common currencies.
fn ceiling(currency: Option<Currency>) -> Option<Price> {
    let code = currency.as_ref().map_or("USD", Currency::as_str);
    let (_, units) =
        CEILINGS.iter().find(|(codes, _)| codes.split(' ').any(|known| known == code))?;
    Some(Price(units * Price::ONE.0))
}

/// Flags the prefixes of either deck whose price changes by a large factor, now or on a later date.
/// `parts` are the parts of both in which they can differ.
pub(super) fn between(
    [old, new]: [&RateTable; 2],
    parts: [&RateTable; 2],
    now: Millis,
    report: &mut ImportReport,
) {
    let [old_part, new_part] = parts;
    let mut outliers = Outliers::default();
    let omitted = old_part.listed().filter(|prefix| new.rates_of(*prefix).next().is_none());
    let listed = new_part.by_series().map(|(prefix, scope, _)| (prefix, scope));
    for (prefix, scope) in listed.chain(omitted.map(|prefix| (prefix, Scope::default()))) {
        let dates =
            new.series(prefix, scope).flat_map(|rate| [rate.tariff.from, rate.tariff.until]);
        let dates = dates.filter(|at| *at > now && *at < Tariff::NO_END);
        let changes = [now].into_iter().chain(dates).filter_map(|at| {
            let (was, is) =
                old.lookup_series(prefix, scope, at).zip(new.lookup_series(prefix, scope, at))?;
            let (from, to) = largest_change(&was, &is)?;
            Some((factor(from, to), from, to, is))
        });
        let worst = changes.max_by_key(|(factor, ..)| *factor);
        if let Some((factor, from, to, by)) = worst.filter(|change| change.0 >= CHANGE_FACTOR) {
            outliers.add(factor, || {
                let how = if to > from { "rises" } else { "falls" };
                let calls = by.restriction().map(|text| format!(" {text}")).unwrap_or_default();
                let why =
                    (by.prefix != prefix).then(|| format!(", the price of {}", named(by.prefix)));
                format!(
                    "{} {how} from {from} to {to}{calls}{}",
                    named(prefix),
                    why.unwrap_or_default()
                )
            });
        }
    }
    outliers.report(report);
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

pub(super) fn named(prefix: DialPrefix) -> String {
    if prefix.len() == 0 { "the default rate".to_owned() } else { format!("+{prefix}") }
}

/// A price is flagged if it changes by this factor, up or down.
const CHANGE_FACTOR: u64 = 5;

/// A price is flagged if it differs from the median by this factor. Destinations differ so much
/// that a smaller one would flag every deck.
const MEDIAN_FACTOR: u64 = 50;

/// Currencies, and the units of them above which a price is flagged.
const CEILINGS: [(&str, u64); 4] = [
    ("USD EUR GBP CHF CAD AUD NZD SGD", 5),
    ("SEK NOK DKK PLN CNY HKD BRL AED ILS", 50),
    ("CZK MXN ZAR UAH", 200),
    ("RUB INR JPY HUF", 1_500),
];

/// The number of outliers of each kind that are listed. Further ones are only counted.
const LISTED: usize = 10;
