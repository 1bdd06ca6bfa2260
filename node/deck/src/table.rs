//! The rates of one deck, for lookup by longest prefix and time.
//!
//! Rows are sorted by prefix, then by start. Each links to the nearest row before it whose prefix begins its own. So
//! the last row that sorts at or before a number leads through all that match it: longest prefix and latest start first.

use std::cmp::Ordering;
use std::fmt;

use holdline_model::Millis;

use crate::{Currency, DialPrefix, Jurisdiction, RateStatus, Tariff};

/// The rates of one deck.
#[derive(Clone, Default, PartialEq, Eq)]
pub struct RateTable {
    pub(crate) currency: Option<Currency>,
    pub(crate) has_jurisdictions: bool,
    pub(crate) rows: Vec<RateRow>,
    /// Each once.
    pub(crate) tariffs: Vec<Tariff>,
    /// Each once, with a line feed after it.
    pub(crate) destinations: String,
    /// The prefix of every [`STRIDE`]th row: small enough to stay in the processor's cache.
    pub(crate) index: Vec<DialPrefix>,
    pub(crate) prefixes: usize,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct RateRow {
    pub(crate) prefix: DialPrefix,
    /// Index into `tariffs`.
    pub(crate) tariff: u32,
    /// Offset into `destinations`.
    pub(crate) destination: u32,
    /// Index into `rows`, or beyond them.
    pub(crate) parent: u32,
    /// Of the file; only while it is imported.
    pub(crate) line: u32,
}

/// What a deck says of a number.
#[derive(Clone, Copy, Debug)]
pub struct DeckRate<'a> {
    /// The longest that matches.
    pub prefix: DialPrefix,
    /// Priced or blocked.
    pub tariff: &'a Tariff,
    table: &'a RateTable,
    destination: u32,
}

/// How the prefixes of two decks differ, once all their rates have come into force.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct RateChanges {
    /// Only the new one takes calls to them.
    pub added: usize,
    /// They are gone, or blocked now.
    pub removed: usize,
    /// A minute costs more.
    pub increased: usize,
    /// A minute costs less.
    pub decreased: usize,
}

impl RateTable {
    /// The rate with the longest prefix of a number that is in force at a time.
    #[must_use]
    pub fn lookup(&self, number: DialPrefix, at: Millis) -> Option<DeckRate<'_>> {
        let block = self.index.partition_point(|prefix| *prefix <= number).checked_sub(1)?;
        let rows = self.rows.chunks(STRIDE).nth(block)?;
        // Counted, not searched: the processor then fetches the block's memory all at once.
        let before = rows.iter().filter(|row| row.prefix <= number).count();
        let mut row = rows.get(before.checked_sub(1)?)?;
        let mut deleted = None;
        loop {
            if row.prefix.begins(number) && deleted != Some(row.prefix) {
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

    /// Of its prices, if it is known.
    #[must_use]
    pub const fn currency(&self) -> Option<&Currency> {
        self.currency.as_ref()
    }

    /// Whether a call's price depends on its [`Jurisdiction`].
    #[must_use]
    pub const fn has_jurisdictions(&self) -> bool {
        self.has_jurisdictions
    }

    /// How many prefixes it has.
    #[must_use]
    pub const fn prefixes(&self) -> usize {
        self.prefixes
    }

    /// The memory that it takes.
    #[must_use]
    pub fn memory_bytes(&self) -> usize {
        let lists = size_of_val(&*self.rows) + size_of_val(&*self.tariffs);
        lists + size_of_val(&*self.index) + self.destinations.len()
    }

    /// What another deck changes.
    #[must_use]
    pub fn changes(&self, new: &Self) -> RateChanges {
        let minute = |rate: DeckRate<'_>| {
            [Jurisdiction::Interstate, Jurisdiction::Intrastate, Jurisdiction::Indeterminate]
                .map(|jurisdiction| rate.tariff.price(jurisdiction, 60))
        };
        let (mut changes, mut old) = (RateChanges::default(), self.last_prices().peekable());
        for is in new.last_prices() {
            while old.next_if(|was| was.prefix < is.prefix).is_some() {
                changes.removed += 1;
            }
            let was = old.next_if(|was| was.prefix == is.prefix);
            match was.map(|was| minute(is).cmp(&minute(was))) {
                None => changes.added += 1,
                Some(Ordering::Greater) => changes.increased += 1,
                Some(Ordering::Less) => changes.decreased += 1,
                Some(Ordering::Equal) => {}
            }
        }
        changes.removed += old.count();
        changes
    }

    fn last_prices(&self) -> impl Iterator<Item = DeckRate<'_>> {
        let last = self.by_prefix().filter_map(|rows| self.rate(rows.last()?));
        last.filter(|rate| rate.tariff.status == RateStatus::Priced)
    }

    pub(crate) fn by_prefix(&self) -> impl Iterator<Item = &[RateRow]> {
        self.rows.chunk_by(|a, b| a.prefix == b.prefix)
    }

    pub(crate) fn rates_of(&self, prefix: DialPrefix) -> impl Iterator<Item = DeckRate<'_>> {
        let rows = self.rows.iter().skip(self.rows.partition_point(|row| row.prefix < prefix));
        rows.take_while(move |row| row.prefix == prefix).filter_map(|row| self.rate(row))
    }

    pub(crate) fn rate(&self, row: &RateRow) -> Option<DeckRate<'_>> {
        let tariff = self.tariffs.get(row.tariff as usize)?;
        Some(DeckRate { prefix: row.prefix, tariff, table: self, destination: row.destination })
    }

    /// Links and indexes rows that are sorted.
    pub(crate) fn linked(mut self) -> Self {
        let mut open: Vec<(DialPrefix, u32)> = Vec::new();
        for (row, place) in self.rows.iter_mut().zip(0..) {
            while open.pop_if(|(prefix, _)| !prefix.begins(row.prefix)).is_some() {}
            (row.parent, row.line) = (open.last().map_or(u32::MAX, |(_, place)| *place), 0);
            open.push((row.prefix, place));
        }
        self.prefixes = self.by_prefix().count();
        self.index = self.rows.iter().step_by(STRIDE).map(|row| row.prefix).collect();
        self
    }
}

impl<'a> DeckRate<'a> {
    /// What the carrier calls the prefix; may be empty.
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

/// Rates of one deck, at most. A prefix with two dates has two.
pub const MAX_RATES: usize = 4_000_000;

const STRIDE: usize = 16;
