//! The differences between two versions of a deck.

use std::cmp::Ordering;

use holdline_types::Millis;

use crate::table::RateRow;
use crate::{DeckRate, DialPrefix, RateStatus, RateTable, Tariff};

/// The differences between two decks, in numbers of prefixes. Prices are compared by the latest rate
/// of each prefix.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct RateChanges {
    /// Prefixes that only the new deck has a price for.
    pub added: usize,
    /// Prefixes that the new deck omits, deletes or blocks, or whose rate has expired or is not
    /// effective yet.
    pub removed: usize,
    /// Prefixes for which a one-minute call costs more, from some origin or at some time.
    pub increased: usize,
    /// Prefixes for which a one-minute call costs less.
    pub decreased: usize,
    /// Those of the last two kinds whose price is multiplied or divided by ten or more, or falls to 0.
    pub tenfold: usize,
}

/// A prefix whose price differs between two decks.
#[derive(Clone, Copy, Debug)]
pub struct PriceChange<'a> {
    pub prefix: DialPrefix,
    /// Its last price in the old deck, if it had one. Of several origins and time bands, this is the one
    /// that changes most.
    pub was: Option<DeckRate<'a>>,
    pub is: Option<DeckRate<'a>>,
}

struct PricedPrefix<'a> {
    prefix: DialPrefix,
    rows: &'a [RateRow],
    is_priced_now: bool,
    /// Whether the last rate of a series is a price, and not an announced block or deletion.
    ends_priced: bool,
}

impl PriceChange<'_> {
    /// Returns how many times the higher price of a one-minute call contains the lower. It is 0 if there
    /// is only one, or if one is free.
    #[must_use]
    pub fn factor(&self) -> u64 {
        let Some((was, is)) = self.was.zip(self.is) else { return 0 };
        let pairs = was.tariff.minute().into_iter().zip(is.tariff.minute());
        pairs.filter_map(|(was, is)| was.max(is).0.checked_div(was.min(is).0)).max().unwrap_or(0)
    }

    fn ordering(&self) -> Option<Ordering> {
        let (was, is) = (self.was?.tariff, self.is?.tariff);
        // Longer increments cost more, even if a whole minute costs the same.
        let cost = |tariff: &Tariff| {
            (tariff.minute(), tariff.minimum_s, tariff.increment_s, tariff.connect_fee)
        };
        Some(cost(is).cmp(&cost(was)))
    }
}

impl RateTable {
    /// Returns the number of prefixes that have a price at the time `at` or later.
    #[must_use]
    pub fn priced_prefixes(&self, at: Millis) -> usize {
        self.prices(at).count()
    }

    /// Returns whether no rate starts or expires after `from` and up to `to`.
    #[must_use]
    pub fn is_constant(&self, from: Millis, to: Millis) -> bool {
        let mut bounds = self.tariffs.iter().flat_map(|tariff| [tariff.from, tariff.until]);
        bounds.all(|bound| bound <= from || to < bound)
    }

    /// Returns the latest effective date of its rates.
    #[must_use]
    pub fn last_start(&self) -> Millis {
        self.tariffs.iter().map(|tariff| tariff.from).max().unwrap_or_default()
    }

    /// Returns the longest prefix of a number that has a series of rates which starts after `at`. An import
    /// drops the rates that have ended, so the table cannot tell what that series was at that time.
    #[must_use]
    pub fn unknown_before(&self, number: DialPrefix, at: Millis) -> Option<DialPrefix> {
        let mut shorter = std::iter::successors(Some(number), |prefix| prefix.shorter());
        let own = shorter.find(|prefix| {
            let mut scope = None;
            self.rates_of(*prefix).any(|DeckRate { tariff, .. }| {
                scope.replace(tariff.scope()) != Some(tariff.scope()) && tariff.from > at
            })
        });
        own.max(self.base.as_ref().and_then(|base| base.unknown_before(number, at)))
    }

    /// Compares this table with one that replaces it at the time `at`.
    #[must_use]
    pub fn changes(&self, new: &Self, at: Millis) -> RateChanges {
        self.each_change(new, at, |_| {})
    }

    /// Like [`Self::changes`], and shows each change to `visit`, in the order of the prefixes.
    pub fn each_change<'a>(
        &'a self,
        new: &'a Self,
        at: Millis,
        mut visit: impl FnMut(PriceChange<'a>),
    ) -> RateChanges {
        let mut changes = RateChanges::default();
        let mut count = |change: PriceChange<'a>, factor: u64| {
            *match change.ordering() {
                Some(Ordering::Greater) => &mut changes.increased,
                Some(_) => &mut changes.decreased,
                None if change.is.is_some() => &mut changes.added,
                None => &mut changes.removed,
            } += 1;
            let is_free =
                |rate: DeckRate<'_>| rate.tariff.minute().iter().all(|price| price.0 == 0);
            let is_freed =
                change.was.zip(change.is).is_some_and(|(was, is)| is_free(is) && !is_free(was));
            changes.tenfold += usize::from(factor >= 10 || is_freed);
            visit(change);
        };
        let removal = |was: &PricedPrefix<'a>| PriceChange {
            prefix: was.prefix,
            was: self.dearest_of(was.rows, at),
            is: None,
        };
        let mut old = self.prices(at).peekable();
        for is in new.prices(at) {
            let prefix = is.prefix;
            while let Some(was) = old.next_if(|was| was.prefix < prefix) {
                count(removal(&was), 0);
            }
            let Some(was) = old.next_if(|was| was.prefix == prefix) else {
                count(PriceChange { prefix, was: None, is: new.dearest_of(is.rows, at) }, 0);
                continue;
            };
            if (was.is_priced_now && !is.is_priced_now) || (was.ends_priced && !is.ends_priced) {
                count(removal(&was), 0);
                continue;
            }
            // A series that the new deck lacks shows only from the other side.
            let old_rows = if self.scopes.is_empty() { &[][..] } else { was.rows };
            let back = self.paired(old_rows, new, is.rows, at);
            let pairs =
                new.paired(is.rows, self, was.rows, at).map(|(is, was)| (was, is)).chain(back);
            let all = pairs.map(|(was, is)| PriceChange { prefix, was: Some(was), is: Some(is) });
            let mut factor = 0;
            let differing = all.filter(|change| change.ordering() != Some(Ordering::Equal));
            let differing = differing.inspect(|change| factor = change.factor().max(factor));
            if let Some(change) =
                differing.max_by_key(|change| (change.ordering(), change.factor()))
            {
                count(change, factor);
            }
        }
        old.for_each(|was| count(removal(&was), 0));
        changes
    }

    /// Returns the last and most expensive price that applies to a prefix, from its own rows or from those of
    /// a shorter one.
    pub(crate) fn latest_rate(&self, prefix: DialPrefix) -> Option<DeckRate<'_>> {
        let mut shorter = std::iter::successors(Some(prefix), |prefix| prefix.shorter());
        let own = shorter.find_map(|prefix| {
            let priced =
                self.rates_of(prefix).filter(|rate| rate.tariff.status == RateStatus::Priced);
            priced.max_by_key(|rate| (rate.tariff.from, rate.tariff.minute()))
        });
        let base = self.base.as_ref().and_then(|base| base.latest_rate(prefix));
        base.into_iter().chain(own).max_by_key(|rate| rate.prefix.len())
    }

    /// Pairs each series of a prefix with the same one in another table, or else with the most expensive there.
    fn paired<'a>(
        &'a self,
        rows: &'a [RateRow],
        other: &'a Self,
        others: &'a [RateRow],
        at: Millis,
    ) -> impl Iterator<Item = (DeckRate<'a>, DeckRate<'a>)> {
        self.latest(rows, at).filter_map(move |own| {
            let is_same = |rate: &DeckRate<'_>| {
                self.scopes.is_same(own.tariff.scope(), &other.scopes, rate.tariff.scope())
            };
            Some((
                own,
                other.latest(others, at).find(is_same).or_else(|| other.dearest_of(others, at))?,
            ))
        })
    }

    fn dearest_of<'a>(&'a self, rows: &'a [RateRow], at: Millis) -> Option<DeckRate<'a>> {
        self.latest(rows, at).max_by_key(|rate| rate.tariff.minute())
    }

    /// Returns the last price of each series among the rows of a prefix.
    fn latest<'a>(&'a self, rows: &'a [RateRow], at: Millis) -> impl Iterator<Item = DeckRate<'a>> {
        self.outlook(rows, at).filter_map(|[now, last]| last.or(now))
    }

    /// Returns two rates for each series among the rows of a prefix, if they are prices: that at the
    /// time `at`, and the last one that has not expired.
    fn outlook<'a>(
        &'a self,
        rows: &'a [RateRow],
        at: Millis,
    ) -> impl Iterator<Item = [Option<DeckRate<'a>>; 2]> {
        self.split(rows).map(move |rows| {
            let newest_first = rows.iter().rev().filter_map(|row| self.rate(row));
            let mut unexpired = newest_first.filter(|rate| at < rate.tariff.until).peekable();
            let last = unexpired.peek().copied();
            let now = unexpired.find(|rate| rate.tariff.from <= at);
            [now, last].map(|rate| rate.filter(|rate| rate.tariff.status == RateStatus::Priced))
        })
    }

    /// Returns the prefixes that are priced at the time `at`, or by a last rate that has not expired.
    fn prices(&self, at: Millis) -> impl Iterator<Item = PricedPrefix<'_>> {
        self.by_prefix().filter_map(move |rows| {
            let mut is_priced_now = false;
            let mut ends_priced = false;
            for [now, last] in self.outlook(rows, at) {
                is_priced_now |= now.is_some();
                ends_priced |= last.is_some();
            }
            let prefix = rows.first().filter(|_| is_priced_now || ends_priced)?.prefix;
            Some(PricedPrefix { prefix, rows, is_priced_now, ends_priced })
        })
    }
}
