//! Decides which rates of the previous deck outlive an import.
//!
//! Invariant: a row changes no price before its effective date. That includes the prices of longer
//! prefixes that the file omits, which would otherwise fall back to it.
//!
//! Invariant: importing the same file twice gives the same table.

use std::collections::BTreeSet;

use holdline_types::Millis;

use crate::table::RateRow;
use crate::{DeckRate, DialPrefix, Price, RateStatus, RateTable, Tariff};

/// The previous deck and the sorted rates of the file that succeeds it.
pub(super) struct Succession<'a, 'f> {
    old: &'a RateTable,
    file: &'f RateTable,
    now: Millis,
    is_merge: bool,
    /// The file's effective dates in the future, unless it changes a rate today.
    dates: BTreeSet<Millis>,
    /// The first of them on which the file brings something new: the date of the deck as a whole.
    start: Option<Millis>,
}

/// What the previous deck adds to a file.
#[derive(Default)]
pub(super) struct Kept<'a> {
    /// The rates with their destination names, by prefix and effective date.
    pub(super) rates: Vec<(DialPrefix, Tariff, &'a str)>,
    /// The prefixes that keep their price until the file's price takes effect.
    pub(super) until_changed: usize,
    /// The prefixes that the file omits, and that keep their price until it takes effect.
    pub(super) until_removed: usize,
    /// The prefixes of a merged file for which a later rate was already announced.
    pub(super) announced: usize,
}

impl<'a, 'f> Succession<'a, 'f> {
    /// `stated` is the effective date above the file's header.
    pub(super) fn new(
        old: &'a RateTable,
        file: &'f RateTable,
        now: Millis,
        stated: Option<Millis>,
        is_merge: bool,
    ) -> Self {
        let mut dates: BTreeSet<_> =
            stated.into_iter().filter(|date| *date > now && !is_merge).collect();
        let mut news = dates.clone();
        let mut has_current = false;
        for rows in file.by_prefix().filter(|_| !is_merge) {
            let Some(prefix) = rows.first().map(|row| row.prefix) else { continue };
            let known = || old.rates_of(prefix).map(|rate| rate.tariff);
            if let Some(is) = current(tariffs(file, rows), now) {
                has_current = true;
                if !current(known(), now).is_some_and(|was| was.has_terms_of(is)) {
                    dates = BTreeSet::new();
                    news = BTreeSet::new();
                    break;
                }
            }
            for later in tariffs(file, rows).filter(|tariff| tariff.from > now) {
                dates.insert(later.from);
                news.extend(known().all(|tariff| tariff != later).then_some(later.from));
            }
        }
        let start = if has_current { news.first() } else { dates.first() }.copied();
        Self { old, file, now, is_merge, dates, start }
    }

    /// Returns the future date before which the file has no effect, if there is one.
    pub(super) const fn start(&self) -> Option<Millis> {
        self.start
    }

    pub(super) fn kept(&self) -> Kept<'a> {
        let mut kept = Kept::default();
        let old = self.old;
        for rows in old.by_prefix() {
            let Some(prefix) = rows.first().map(|row| row.prefix) else { continue };
            let rates = rows.iter().filter_map(|row| old.rate(row));
            let mut rates: Vec<_> = rates.filter(|rate| rate.tariff.until > self.now).collect();
            // Rates that a permanent one has superseded would pile up with every import.
            let is_final = |rate: &DeckRate<'_>| {
                rate.tariff.from <= self.now && rate.tariff.until == Tariff::NO_END
            };
            rates.drain(..rates.iter().rposition(is_final).unwrap_or(0));
            let first = kept.rates.len();
            if self.is_merge {
                self.merge(prefix, &rates, &mut kept);
            } else {
                self.replace(prefix, &rates, &mut kept);
            }
            if let Some(own) = kept.rates.get_mut(first..) {
                own.sort_by_key(|(_, tariff, _)| tariff.from);
            }
        }
        kept
    }

    /// Keeps the rates of a prefix until the file replaces or removes it.
    fn replace(&self, prefix: DialPrefix, rates: &[DeckRate<'a>], kept: &mut Kept<'a>) {
        let listed = self.first_date(prefix);
        let Some(end) = listed.or_else(|| self.removal(prefix, rates)) else { return };
        let before = rates.iter().filter(|rate| rate.tariff.from < end && end > self.now);
        if before.clone().all(|rate| rate.tariff.status == RateStatus::Deleted) {
            return;
        }
        kept.rates.extend(before.map(|rate| {
            (
                prefix,
                Tariff { until: rate.tariff.until.min(end), ..*rate.tariff },
                rate.destination(),
            )
        }));
        if listed.is_some() {
            kept.until_changed += 1;
        } else {
            kept.until_removed += 1;
            // The deletion lets a plan, and the next import, see that the prefix is to go.
            kept.rates.push((prefix, Tariff { from: end, ..DELETION }, ""));
        }
    }

    /// Returns when a prefix that the file omits is removed: when the deck takes effect, but not
    /// before the shorter prefix that takes over its calls does.
    fn removal(&self, prefix: DialPrefix, rates: &[DeckRate<'_>]) -> Option<Millis> {
        let deletion = rates
            .last()
            .map(|rate| rate.tariff)
            .filter(|tariff| tariff.status == RateStatus::Deleted);
        let announced = deletion.map(|tariff| tariff.from).filter(|date| self.dates.contains(date));
        let mut shorter = std::iter::successors(prefix.shorter(), |prefix| prefix.shorter());
        self.start.or(announced).max(shorter.find_map(|prefix| self.first_date(prefix)))
    }

    /// Returns the effective date of the file's first rate for a prefix that has not expired.
    fn first_date(&self, prefix: DialPrefix) -> Option<Millis> {
        self.file
            .rates_of(prefix)
            .find(|rate| rate.tariff.until > self.now)
            .map(|rate| rate.tariff.from)
    }

    /// Keeps the rates of a prefix outside the period that the file's rows for it cover.
    fn merge(&self, prefix: DialPrefix, rates: &[DeckRate<'a>], kept: &mut Kept<'a>) {
        let new: Vec<_> = self.file.rates_of(prefix).map(|rate| rate.tariff).collect();
        let (Some(first), Some(last)) = (new.first(), new.iter().max_by_key(|tariff| tariff.until))
        else {
            return kept
                .rates
                .extend(rates.iter().map(|rate| (prefix, *rate.tariff, rate.destination())));
        };
        let mut is_announced = false;
        for rate in rates {
            let old = *rate.tariff;
            let mut keep = |from: Millis, until: Millis| {
                if until > from.max(self.now) {
                    kept.rates.push((prefix, Tariff { from, until, ..old }, rate.destination()));
                }
            };
            if old.from > first.from.max(self.now)
                && new.iter().all(|tariff| tariff.from != old.from)
            {
                is_announced |= old.from != last.until;
                keep(old.from, old.until);
                continue;
            }
            keep(old.from, old.until.min(first.from));
            // A temporary price gives way to the old one. A row that only adds an end date does not.
            if !old.has_terms_of(last) {
                keep(old.from.max(last.until), old.until);
            }
        }
        kept.announced += usize::from(is_announced);
    }
}

fn tariffs<'a>(table: &'a RateTable, rows: &'a [RateRow]) -> impl Iterator<Item = &'a Tariff> {
    rows.iter().filter_map(|row| Some(table.rate(row)?.tariff))
}

/// Returns the tariff that applies now, of those of one prefix.
fn current<'a>(tariffs: impl Iterator<Item = &'a Tariff>, now: Millis) -> Option<&'a Tariff> {
    let effective = tariffs.filter(|tariff| (tariff.from..tariff.until).contains(&now));
    effective.last().filter(|tariff| tariff.status != RateStatus::Deleted)
}

const DELETION: Tariff = Tariff {
    rates: [Price(0); 3],
    connect_fee: Price(0),
    minimum_s: 0,
    increment_s: 0,
    from: Millis(0),
    until: Tariff::NO_END,
    status: RateStatus::Deleted,
};
