//! Decides which rates of the previous deck outlive an import.
//!
//! Invariant: a row changes no price before its effective date. That includes the prices of longer
//! prefixes that the file omits, which would otherwise fall back to it.
//!
//! Invariant: importing the same file twice gives the same table.

use std::collections::BTreeSet;

use holdline_types::Millis;

use super::variants::Spread;
use crate::scope::Scope;
use crate::table::RateRow;
use crate::{DeckRate, DialPrefix, RateStatus, RateTable, Tariff};

/// The previous deck and the sorted rates of the file that succeeds it.
pub(super) struct Succession<'a, 'f> {
    old: &'a RateTable,
    file: &'f RateTable,
    now: Millis,
    /// The price columns of the file, if it is merged.
    merged: Option<Spread>,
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
    /// The prefixes of a merged file that keep a price for other callers or times.
    pub(super) unlisted: usize,
}

impl Kept<'_> {
    const fn counts(&mut self) -> [&mut usize; 4] {
        [&mut self.until_changed, &mut self.until_removed, &mut self.announced, &mut self.unlisted]
    }
}

impl<'a, 'f> Succession<'a, 'f> {
    /// `stated` is the effective date above the file's header.
    pub(super) fn new(
        old: &'a RateTable,
        file: &'f RateTable,
        now: Millis,
        stated: Option<Millis>,
        merged: Option<Spread>,
    ) -> Self {
        let is_merge = merged.is_some();
        let mut dates: BTreeSet<_> =
            stated.into_iter().filter(|date| *date > now && !is_merge).collect();
        let mut news = dates.clone();
        let mut has_current = false;
        for (prefix, scope, rows) in file.by_series().take_while(|_| !is_merge) {
            let known = || old.series(prefix, scope).map(|rate| rate.tariff);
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
        Self { old, file, now, merged, dates, start }
    }

    /// Returns the future date before which the file has no effect, if there is one.
    pub(super) const fn start(&self) -> Option<Millis> {
        self.start
    }

    pub(super) fn kept(&self) -> Kept<'a> {
        let mut kept = Kept::default();
        let old = self.old;
        // A prefix counts once, however many series it has.
        let mut last = None;
        let mut earlier = [0_usize; 4];
        for (prefix, scope, rows) in old.by_series() {
            if last.replace(prefix) != Some(prefix) {
                earlier = kept.counts().map(|count| *count);
            }
            let rates = rows.iter().filter_map(|row| old.rate(row));
            let mut rates: Vec<_> = rates.filter(|rate| rate.tariff.until > self.now).collect();
            // Rates that a permanent one has superseded would pile up with every import.
            let is_final = |rate: &DeckRate<'_>| {
                rate.tariff.from <= self.now && rate.tariff.until == Tariff::NO_END
            };
            rates.drain(..rates.iter().rposition(is_final).unwrap_or(0));
            let first = kept.rates.len();
            match self.merged {
                Some(spread) => {
                    self.merge(prefix, &self.successors(prefix, scope, spread), &rates, &mut kept)
                }
                None => self.replace(prefix, scope, &rates, &mut kept),
            }
            for (count, earlier) in kept.counts().into_iter().zip(earlier) {
                *count = (*count).min(earlier + 1);
            }
            if let Some(own) = kept.rates.get_mut(first..) {
                own.sort_by_key(|(_, tariff, _)| tariff.from);
            }
        }
        kept
    }

    /// Keeps the rates of a series until the file replaces or removes it.
    fn replace(
        &self,
        prefix: DialPrefix,
        scope: Scope,
        rates: &[DeckRate<'a>],
        kept: &mut Kept<'a>,
    ) {
        let listed = self.first_date(self.file.series(prefix, scope));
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
            kept.rates.push((prefix, Tariff { from: end, ..Tariff::DELETION }.within(scope), ""));
        }
    }

    /// Returns when a series that the file omits is removed: when the deck takes effect, but not
    /// before the other series or the shorter prefix that takes over its calls does.
    fn removal(&self, prefix: DialPrefix, rates: &[DeckRate<'_>]) -> Option<Millis> {
        let deletion = rates
            .last()
            .map(|rate| rate.tariff)
            .filter(|tariff| tariff.status == RateStatus::Deleted);
        let announced = deletion.map(|tariff| tariff.from).filter(|date| self.dates.contains(date));
        let mut shorter = std::iter::successors(Some(prefix), |prefix| prefix.shorter());
        self.start
            .or(announced)
            .max(shorter.find_map(|prefix| self.first_date(self.file.rates_of(prefix))))
    }

    /// Returns the earliest effective date of those of the file's rates that have not expired.
    fn first_date(&self, rates: impl Iterator<Item = DeckRate<'f>>) -> Option<Millis> {
        rates.filter(|rate| rate.tariff.until > self.now).map(|rate| rate.tariff.from).min()
    }

    /// Returns the tariffs of a merged file that supersede a series, oldest first. If the file does not
    /// have the series, those are a row that leaves its price column empty, and a row that blocks or
    /// deletes the whole prefix.
    fn successors(&self, prefix: DialPrefix, scope: Scope, spread: Spread) -> Vec<&'f Tariff> {
        let file = self.file;
        let mut new: Vec<_> = file.series(prefix, scope).map(|rate| rate.tariff).collect();
        if new.is_empty() && !file.scopes.is_empty() {
            new.extend(file.rates_of(prefix).map(|rate| rate.tariff).filter(|tariff| {
                let ends_all =
                    tariff.scope() == Scope::default() && tariff.status != RateStatus::Priced;
                ends_all || spread.of_row(tariff.scope()) == spread.of_row(scope)
            }));
            new.sort_by_key(|tariff| tariff.from);
        }
        new
    }

    /// Keeps the rates of a series outside the period that its successors `new` cover.
    fn merge(
        &self,
        prefix: DialPrefix,
        new: &[&Tariff],
        rates: &[DeckRate<'a>],
        kept: &mut Kept<'a>,
    ) {
        let (Some(first), Some(last)) = (new.first(), new.iter().max_by_key(|tariff| tariff.until))
        else {
            let is_listed = !rates.is_empty()
                && !self.old.scopes.is_empty()
                && self.file.rates_of(prefix).next().is_some();
            kept.unlisted += usize::from(is_listed);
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
