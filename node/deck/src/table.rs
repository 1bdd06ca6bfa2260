//! The rates of one deck, looked up by longest prefix and time.
//!
//! Rows are sorted by prefix, then by effective date. Each row links to the nearest preceding row
//! whose prefix is a prefix of its own. A lookup finds the last row that sorts at or before the
//! number and follows these links. That visits every matching row, longest prefix and latest date
//! first.

use std::cmp::Ordering;
use std::fmt;

use holdline_types::Millis;

use crate::{Currency, DialPrefix, Jurisdiction, Markup, RateStatus, Tariff, yielding};

/// The rates of one deck.
#[derive(Clone, Default, PartialEq, Eq)]
pub struct RateTable {
    pub(crate) currency: Option<Currency>,
    pub(crate) has_jurisdictions: bool,
    pub(crate) rows: Vec<RateRow>,
    /// Deduplicated.
    pub(crate) tariffs: Vec<Tariff>,
    /// The destination names, deduplicated, each terminated by a line feed.
    pub(crate) destinations: String,
    /// The levels of a static B-tree, root last. The first level has the prefix of every
    /// [`STRIDE`]th row, and each further level has every [`STRIDE`]th entry of the previous one.
    pub(crate) index: Vec<Vec<DialPrefix>>,
    pub(crate) prefixes: usize,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct RateRow {
    pub(crate) prefix: DialPrefix,
    /// Index into `tariffs`.
    pub(crate) tariff: u32,
    /// Offset into `destinations`.
    pub(crate) destination: u32,
    /// Index of the linked row, or `u32::MAX` if there is none.
    pub(crate) parent: u32,
    /// The line in the source file. Used only during the import.
    pub(crate) line: u32,
}

/// The result of a lookup.
#[derive(Clone, Copy, Debug)]
pub struct DeckRate<'a> {
    /// The longest matching prefix.
    pub prefix: DialPrefix,
    /// Its tariff, which is either priced or blocked.
    pub tariff: &'a Tariff,
    table: &'a RateTable,
    destination: u32,
}

struct PricedPrefix<'a> {
    prefix: DialPrefix,
    latest: &'a Tariff,
    is_priced_now: bool,
    /// Whether its last rate is a price, and not an announced block or deletion.
    ends_priced: bool,
}

/// The differences between two decks, in numbers of prefixes. Prices are compared by the latest rate
/// of each prefix.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct RateChanges {
    /// Prefixes that only the new deck has a price for.
    pub added: usize,
    /// Prefixes that the new deck omits, deletes or blocks, or whose rate has expired or is not
    /// effective yet.
    pub removed: usize,
    /// Prefixes for which a one-minute call costs more.
    pub increased: usize,
    /// Prefixes for which a one-minute call costs less.
    pub decreased: usize,
}

impl RateTable {
    /// Returns the rate with the longest matching prefix that is effective at the time `at`.
    #[must_use]
    pub fn lookup(&self, number: DialPrefix, at: Millis) -> Option<DeckRate<'_>> {
        let mut block = 0;
        for level in self.index.iter().rev() {
            block = last_in_block(level, block, |prefix| *prefix <= number)?;
        }
        let last = last_in_block(&self.rows, block, |row| row.prefix <= number)?;
        let mut row = self.rows.get(last)?;
        let mut deleted = None;
        loop {
            if row.prefix.is_prefix_of(number) && deleted != Some(row.prefix) {
                let rate = self.rate(row)?;
                if (rate.tariff.from..rate.tariff.until).contains(&at) {
                    if rate.tariff.status != RateStatus::Deleted {
                        return Some(rate);
                    }
                    deleted = Some(row.prefix);
                }
            }
            row = self.rows.get(row.parent as usize)?;
        }
    }

    /// Returns a copy with the markups added to every price, in order.
    #[must_use]
    pub fn marked_up(&self, markups: &[Markup]) -> Self {
        let mut table = self.clone();
        let priced = table.tariffs.iter_mut().filter(|tariff| tariff.status == RateStatus::Priced);
        for tariff in yielding(priced) {
            markups.iter().for_each(|markup| markup.apply(tariff));
        }
        table
    }

    /// Returns the currency of the prices, if it is known.
    #[must_use]
    pub const fn currency(&self) -> Option<&Currency> {
        self.currency.as_ref()
    }

    /// Returns whether prices depend on the [`Jurisdiction`] of a call.
    #[must_use]
    pub const fn has_jurisdictions(&self) -> bool {
        self.has_jurisdictions
    }

    /// Returns the number of distinct prefixes.
    #[must_use]
    pub const fn prefixes(&self) -> usize {
        self.prefixes
    }

    /// Returns the approximate heap size of the table.
    #[must_use]
    pub fn memory_bytes(&self) -> usize {
        let lists = size_of_val(&*self.rows) + size_of_val(&*self.tariffs);
        let index: usize = self.index.iter().map(|level| size_of_val(&**level)).sum();
        lists + index + self.destinations.len()
    }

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

    /// Compares this table with one that replaces it at the time `at`.
    #[must_use]
    pub fn changes(&self, new: &Self, at: Millis) -> RateChanges {
        let minute = |tariff: &Tariff| {
            [Jurisdiction::Interstate, Jurisdiction::Intrastate, Jurisdiction::Indeterminate]
                .map(|jurisdiction| tariff.price(jurisdiction, 60))
        };
        let mut changes = RateChanges::default();
        let mut old = self.prices(at).peekable();
        for is in new.prices(at) {
            while old.next_if(|was| was.prefix < is.prefix).is_some() {
                changes.removed += 1;
            }
            let Some(was) = old.next_if(|was| was.prefix == is.prefix) else {
                changes.added += 1;
                continue;
            };
            if (was.is_priced_now && !is.is_priced_now) || (was.ends_priced && !is.ends_priced) {
                changes.removed += 1;
                continue;
            }
            match minute(is.latest).cmp(&minute(was.latest)) {
                Ordering::Greater => changes.increased += 1,
                Ordering::Less => changes.decreased += 1,
                Ordering::Equal => {}
            }
        }
        changes.removed += old.count();
        changes
    }

    /// Returns the prefixes that are priced at the time `at`, or by a last rate that has not expired.
    fn prices(&self, at: Millis) -> impl Iterator<Item = PricedPrefix<'_>> {
        let is_priced = |tariff: &&Tariff| tariff.status == RateStatus::Priced;
        self.by_prefix().filter_map(move |rows| {
            let newest_first = rows.iter().rev().filter_map(|row| Some(self.rate(row)?.tariff));
            let mut unexpired = newest_first.filter(|tariff| at < tariff.until).peekable();
            let last = unexpired.peek().copied().filter(is_priced);
            let now = unexpired.find(|tariff| tariff.from <= at).filter(is_priced);
            Some(PricedPrefix {
                prefix: rows.first()?.prefix,
                latest: last.or(now)?,
                is_priced_now: now.is_some(),
                ends_priced: last.is_some(),
            })
        })
    }

    pub(crate) fn by_prefix(&self) -> impl Iterator<Item = &[RateRow]> {
        yielding(self.rows.chunk_by(|a, b| a.prefix == b.prefix))
    }

    /// Returns the rates of exactly this prefix, oldest first.
    pub(crate) fn rates_of(&self, prefix: DialPrefix) -> impl Iterator<Item = DeckRate<'_>> {
        let rows = self.rows.iter().skip(self.rows.partition_point(|row| row.prefix < prefix));
        rows.take_while(move |row| row.prefix == prefix).filter_map(|row| self.rate(row))
    }

    pub(crate) fn rate(&self, row: &RateRow) -> Option<DeckRate<'_>> {
        let tariff = self.tariffs.get(row.tariff as usize)?;
        Some(DeckRate { prefix: row.prefix, tariff, table: self, destination: row.destination })
    }

    /// Computes the links and the index. The rows must be sorted.
    pub(crate) fn linked(mut self) -> Self {
        let mut open: Vec<(DialPrefix, u32)> = Vec::new();
        for (row, index) in yielding(&mut self.rows).zip(0..) {
            while open.pop_if(|(prefix, _)| !prefix.is_prefix_of(row.prefix)).is_some() {}
            row.parent = open.last().map_or(u32::MAX, |(_, index)| *index);
            row.line = 0;
            open.push((row.prefix, index));
        }
        self.prefixes = self.by_prefix().count();
        self.index = vec![self.rows.iter().step_by(STRIDE).map(|row| row.prefix).collect()];
        while let Some(level) = self.index.last().filter(|level| level.len() > STRIDE) {
            self.index.push(level.iter().copied().step_by(STRIDE).collect());
        }
        self
    }
}

impl<'a> DeckRate<'a> {
    /// Returns the carrier's name for the destination, which may be empty.
    #[must_use]
    pub fn destination(&self) -> &'a str {
        let rest = self.table.destinations.get(self.destination as usize..);
        rest.and_then(|rest| rest.lines().next()).unwrap_or_default()
    }
}

impl fmt::Debug for RateTable {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("RateTable").field("rates", &self.rows.len()).finish_non_exhaustive()
    }
}

/// Returns the index of the last item that passes `is_before` in a block of [`STRIDE`] sorted items.
///
/// Counting is faster than a binary search, because the CPU loads the whole block at once.
fn last_in_block<T>(items: &[T], block: usize, is_before: impl Fn(&T) -> bool) -> Option<usize> {
    let before = items.chunks(STRIDE).nth(block)?.iter().filter(|item| is_before(item)).count();
    Some(block * STRIDE + before.checked_sub(1)?)
}

/// The maximum number of rates per deck. Each effective date of a prefix counts as one rate.
pub const MAX_RATES: usize = 4_000_000;

const STRIDE: usize = 16;
