//! The rates of one deck, looked up by longest prefix and time.
//!
//! Rows are sorted by prefix, scope and effective date. The rows of one prefix and scope, which is
//! an origin and a time band, are a *series*. Each row links to the nearest preceding row
//! whose prefix is a prefix of its own. A lookup finds the last row that sorts at or before the
//! number and follows these links. That visits every matching row, longest prefix and latest date
//! first.

use std::cmp::Reverse;
use std::collections::BTreeSet;
use std::fmt;
use std::sync::Arc;

use holdline_types::{Millis, RatesId};

use crate::scope::{Caller, Origin, Scope, Scopes};
use crate::{Currency, DialPrefix, Markup, RateStatus, Tariff, yielding};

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
    pub(crate) scopes: Scopes,
    /// If it is set, only the rates that differ from another table are encoded.
    pub(crate) layer: Option<Layer>,
    /// If it is set, the rows are special prices, and this table has all others.
    pub(crate) base: Option<Arc<Self>>,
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

/// How a table differs from another that is stored whole.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Layer {
    pub(crate) root: RatesId,
    /// The prefixes whose rates may differ, sorted.
    pub(crate) prefixes: Vec<DialPrefix>,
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

impl RateTable {
    /// Like [`Self::lookup_from`], for a call without a caller ID.
    #[must_use]
    pub fn lookup(&self, number: DialPrefix, at: Millis) -> Option<DeckRate<'_>> {
        self.lookup_from("", number, at)
    }

    /// Returns the rate with the longest matching prefix that applies to `caller` at the time `at`.
    /// Of the rates of that prefix, the one with the closest origin applies, and then the one with the
    /// shortest time band. Without a valid caller ID, that of the most expensive origin applies.
    #[must_use]
    pub fn lookup_from(
        &self,
        caller: &str,
        number: DialPrefix,
        at: Millis,
    ) -> Option<DeckRate<'_>> {
        let own = self.lookup_own(caller, number, at);
        let Some(base) = &self.base else { return own };
        // A special price does not open a destination that the base blocks.
        let usual = base.lookup_from(caller, number, at);
        usual
            .into_iter()
            .chain(own)
            .max_by_key(|rate| (rate.tariff.status == RateStatus::Blocked, rate.prefix.len()))
    }

    fn lookup_own(&self, caller: &str, number: DialPrefix, at: Millis) -> Option<DeckRate<'_>> {
        let mut block = 0;
        for level in self.index.iter().rev() {
            block = last_in_block(level, block, |prefix| *prefix <= number)?;
        }
        let last = last_in_block(&self.rows, block, |row| row.prefix <= number)?;
        let mut row = self.rows.get(last)?;
        if !self.scopes.is_empty() {
            let rates = self.effective(row, number, at);
            return match Caller::of(caller) {
                Some(caller) => self.closest(rates, caller, number),
                None => self.dearest(&rates.collect::<Vec<_>>()),
            };
        }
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

    /// Follows the links from `row`, and returns the rate of each series that applies to the number at
    /// the time `at`, whatever its origin.
    fn effective<'a>(
        &'a self,
        row: &'a RateRow,
        number: DialPrefix,
        at: Millis,
    ) -> impl Iterator<Item = DeckRate<'a>> {
        let minute = self.scopes.zone.minute_of_week(at);
        let rows = std::iter::successors(Some(row), move |row| self.rows.get(row.parent as usize));
        let rows = rows.filter(move |row| row.prefix.is_prefix_of(number));
        let mut last = None;
        rows.filter_map(move |row| self.rate(row)).filter(move |rate| {
            let scope = rate.tariff.scope();
            (rate.tariff.from..rate.tariff.until).contains(&at)
                && last.replace((rate.prefix, scope)) != Some((rate.prefix, scope))
                && rate.tariff.status != RateStatus::Deleted
                && self.scopes.band(scope).is_none_or(|band| band.times.contains(minute))
        })
    }

    fn closest<'a>(
        &self,
        rates: impl Iterator<Item = DeckRate<'a>>,
        caller: Caller,
        number: DialPrefix,
    ) -> Option<DeckRate<'a>> {
        let ranked = rates.filter_map(|rate| {
            let scope = rate.tariff.scope();
            let closeness = self.scopes.closeness(scope, caller, number)?;
            Some(((closeness, Reverse(self.scopes.width(scope)), rate.tariff.rates), rate))
        });
        let mut ranked = ranked.peekable();
        let longest = ranked.peek()?.1.prefix;
        let own = ranked.take_while(|(_, rate)| rate.prefix == longest);
        own.max_by_key(|(rank, _)| *rank).map(|(_, rate)| rate)
    }

    /// Returns the rate for an unknown caller: the deck's own if it has one, and otherwise the worst
    /// that any caller gets. A block of single countries does not count.
    fn dearest<'a>(&self, rates: &[DeckRate<'a>]) -> Option<DeckRate<'a>> {
        let is_for_the_rest =
            |rate: &DeckRate<'_>| self.scopes.is_for_the_rest(rate.tariff.scope());
        let mut dearest = None;
        for rates in rates.chunk_by(|a, b| a.prefix == b.prefix) {
            for bands in rates.chunk_by(|a, b| a.tariff.origin == b.tariff.origin) {
                let rate =
                    *bands.iter().min_by_key(|rate| self.scopes.width(rate.tariff.scope()))?;
                if self.scopes.origin(rate.tariff.scope()) == Some(&Origin::Unknown) {
                    return Some(rate);
                }
                dearest = dearest.into_iter().chain([rate]).max_by_key(|rate: &DeckRate<'_>| {
                    let is_blocked = rate.tariff.status == RateStatus::Blocked;
                    (is_blocked && is_for_the_rest(rate), rate.tariff.minute())
                });
            }
            if rates.iter().any(is_for_the_rest) {
                break;
            }
        }
        dearest
    }

    /// Returns the rate of a series at the time `at`, or else what [`Self::lookup`] finds.
    pub(crate) fn lookup_series(
        &self,
        prefix: DialPrefix,
        scope: Scope,
        at: Millis,
    ) -> Option<DeckRate<'_>> {
        if self.scopes.is_empty() {
            return self.lookup(prefix, at);
        }
        let series = self.series(prefix, scope);
        let own = series.filter(|rate| (rate.tariff.from..rate.tariff.until).contains(&at)).last();
        own.filter(|rate| rate.tariff.status != RateStatus::Deleted)
            .or_else(|| self.lookup(prefix, at))
    }

    /// Returns whether a price can depend on the calling number.
    #[must_use]
    pub fn depends_on_caller(&self) -> bool {
        self.has_jurisdictions
            || !self.scopes.origins.is_empty()
            || self.base.as_ref().is_some_and(|base| base.depends_on_caller())
    }

    /// Returns a copy with a markup added to every price.
    #[must_use]
    pub fn marked_up(&self, markup: &Markup) -> Self {
        let base = self.base.as_ref().map(|base| Arc::new(base.marked_up(markup)));
        let mut table = Self { base, ..self.clone() };
        let priced = table.tariffs.iter_mut().filter(|tariff| tariff.status == RateStatus::Priced);
        for tariff in yielding(priced) {
            markup.apply(tariff);
        }
        table
    }

    /// Returns the currency of the prices, if it is known.
    #[must_use]
    pub const fn currency(&self) -> Option<&Currency> {
        self.currency.as_ref()
    }

    /// Returns whether prices depend on the [`crate::Jurisdiction`] of a call.
    #[must_use]
    pub const fn has_jurisdictions(&self) -> bool {
        self.has_jurisdictions
    }

    /// Returns the number of distinct prefixes.
    #[must_use]
    pub fn prefixes(&self) -> usize {
        let Some(base) = &self.base else { return self.prefixes };
        base.prefixes()
            + self.rows.iter().filter(|row| base.rates_of(row.prefix).next().is_none()).count()
    }

    /// Returns the rates with their positions, in the order of their prefixes, from the position `first` on.
    /// `search` is the start of a prefix or a number, or a part of a destination's name in any letter case.
    pub fn search(
        &self,
        search: &str,
        first: usize,
    ) -> impl Iterator<Item = (usize, DeckRate<'_>)> {
        let digits: String = search.chars().filter(|c| !" -().".contains(*c)).collect();
        let number = DialPrefix::of_number(&digits);
        let text = search.trim().to_lowercase();
        let mut offset = 0;
        let names = self.destinations.split_inclusive('\n').filter_map(|name| {
            offset += name.len();
            (number.is_none() && name.to_lowercase().contains(&text)).then_some(offset - name.len())
        });
        let names: BTreeSet<usize> = yielding(names).collect();
        let found =
            yielding(self.rows.iter().enumerate().skip(first)).filter(
                move |(_, row)| match number {
                    Some(number) => {
                        number.is_prefix_of(row.prefix) || row.prefix.is_prefix_of(number)
                    }
                    None => names.contains(&(row.destination as usize)),
                },
            );
        found.filter_map(|(position, row)| Some((position, self.rate(row)?)))
    }

    /// Returns the approximate heap size of the table.
    #[must_use]
    pub fn memory_bytes(&self) -> usize {
        let lists = size_of_val(&*self.rows) + size_of_val(&*self.tariffs);
        let index: usize = self.index.iter().map(|level| size_of_val(&**level)).sum();
        let origins = self.scopes.origins.iter().map(|origin| match origin {
            Origin::Among(list) | Origin::Except(list) => size_of_val(&**list),
            Origin::Local | Origin::Unknown => 0,
        });
        lists + index + self.destinations.len() + origins.sum::<usize>()
    }

    /// Splits the rows of a prefix into its series.
    pub(crate) fn split<'a>(&'a self, rows: &'a [RateRow]) -> impl Iterator<Item = &'a [RateRow]> {
        rows.chunk_by(move |a, b| self.scope(a) == self.scope(b))
    }

    /// Returns each series with its prefix and scope.
    pub(crate) fn by_series(&self) -> impl Iterator<Item = (DialPrefix, Scope, &[RateRow])> {
        let series = self.by_prefix().flat_map(move |rows| self.split(rows));
        series.filter_map(move |rows| rows.first().map(|row| (row.prefix, self.scope(row), rows)))
    }

    /// Returns the rates of one series, oldest first.
    pub(crate) fn series(
        &self,
        prefix: DialPrefix,
        scope: Scope,
    ) -> impl Iterator<Item = DeckRate<'_>> {
        let order =
            move |row: &RateRow| row.prefix.cmp(&prefix).then_with(|| self.scope(row).cmp(&scope));
        let rows = self.rows.iter().skip(self.rows.partition_point(|row| order(row).is_lt()));
        rows.take_while(move |row| order(row).is_eq()).filter_map(move |row| self.rate(row))
    }

    pub(crate) fn scope(&self, row: &RateRow) -> Scope {
        self.tariffs.get(row.tariff as usize).map(Tariff::scope).unwrap_or_default()
    }

    pub(crate) fn by_prefix(&self) -> impl Iterator<Item = &[RateRow]> {
        yielding(self.rows.chunk_by(|a, b| a.prefix == b.prefix))
    }

    pub(crate) fn listed(&self) -> impl Iterator<Item = DialPrefix> {
        self.by_prefix().filter_map(|rows| Some(rows.first()?.prefix))
    }

    /// Returns the rates of exactly this prefix, series by series.
    pub(crate) fn rates_of(&self, prefix: DialPrefix) -> impl Iterator<Item = DeckRate<'_>> {
        let rows = self.rows.iter().skip(self.rows.partition_point(|row| row.prefix < prefix));
        rows.take_while(move |row| row.prefix == prefix).filter_map(|row| self.rate(row))
    }

    pub(crate) fn rate(&self, row: &RateRow) -> Option<DeckRate<'_>> {
        let tariff = self.tariffs.get(row.tariff as usize)?;
        Some(DeckRate { prefix: row.prefix, tariff, table: self, destination: row.destination })
    }

    /// Sorts the rows. The sort is stable, because the rates of a previous deck have no line to order
    /// them.
    pub(crate) fn sort(&mut self) {
        let Self { rows, tariffs, .. } = self;
        let start = |row: &RateRow| {
            (tariffs.get(row.tariff as usize).map(|tariff| (tariff.scope(), tariff.from)), row.line)
        };
        rows.sort_by(|a, b| a.prefix.cmp(&b.prefix).then_with(|| start(a).cmp(&start(b))));
    }

    /// Removes the origins and time bands that no tariff uses, and numbers the others in their natural
    /// order. The same rates then have the same encoding, whichever deck they have replaced.
    pub(crate) fn compacted(mut self) -> Self {
        if self.scopes.is_empty() {
            return self;
        }
        let old = std::mem::take(&mut self.scopes);
        let used: BTreeSet<Scope> = self.tariffs.iter().map(Tariff::scope).collect();
        let origins: BTreeSet<_> = used.iter().filter_map(|scope| old.origin(*scope)).collect();
        let bands: BTreeSet<_> = used.iter().filter_map(|scope| old.band(*scope)).collect();
        self.scopes.origins = origins.into_iter().cloned().collect();
        self.scopes.bands = bands.into_iter().cloned().collect();
        if !self.scopes.bands.is_empty() {
            self.scopes.zone = old.zone.clone();
        }
        let Scopes { origins, bands, .. } = &self.scopes;
        for tariff in yielding(&mut self.tariffs) {
            let origin = old.origin(tariff.scope()).and_then(|own| origins.binary_search(own).ok());
            let band = old.band(tariff.scope()).and_then(|own| bands.binary_search(own).ok());
            tariff.origin = origin.and_then(|index| u16::try_from(index + 1).ok()).unwrap_or(0);
            tariff.band = band.and_then(|index| u8::try_from(index + 1).ok()).unwrap_or(0);
        }
        self.sort();
        self.linked()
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

    /// Returns the callers to which the rate is restricted, such as `non-EEA`.
    #[must_use]
    pub fn origin(&self) -> Option<String> {
        self.table.scopes.origin(self.tariff.scope()).map(ToString::to_string)
    }

    /// Returns the times to which the rate is restricted, such as `peak (mon-fri 08:00-18:00)`.
    #[must_use]
    pub fn time_band(&self) -> Option<String> {
        self.table.scopes.band(self.tariff.scope()).map(ToString::to_string)
    }

    /// Describes both restrictions briefly, as in `for origin EEA in weekend (sat-sun) UTC`.
    #[must_use]
    pub fn restriction(&self) -> Option<String> {
        let origin = self.origin().map(|origin| match origin.get(..MAX_SHOWN_ORIGIN_BYTES) {
            Some(head) => {
                format!("for origin {}, ...", head.rsplit_once(',').map_or(head, |both| both.0))
            }
            None => format!("for origin {origin}"),
        });
        let band = self.time_band().map(|band| format!("in {band} {}", self.table.scopes.zone));
        origin.into_iter().chain(band).reduce(|origin, band| format!("{origin} {band}"))
    }
}

/// Prints the terms, as in `0.0120 EUR per minute, billed 60/1, plus 0.0100 per call`.
impl fmt::Display for DeckRate<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Tariff { rates: [inter, intra, neither], connect_fee, minimum_s, increment_s, .. } =
            *self.tariff;
        match self.tariff.status {
            RateStatus::Blocked => f.write_str("blocked")?,
            RateStatus::Deleted => f.write_str("deleted")?,
            RateStatus::Priced => {
                let currency =
                    self.table.currency.map(|code| format!(" {code}")).unwrap_or_default();
                write!(f, "{neither}{currency} per minute")?;
                if [inter, intra] != [neither; 2] {
                    write!(f, " (interstate {inter}, intrastate {intra})")?;
                }
                write!(f, ", billed {minimum_s}/{increment_s}")?;
                if connect_fee.0 > 0 {
                    write!(f, ", plus {connect_fee} per call")?;
                }
            }
        }
        self.restriction().map_or(Ok(()), |calls| write!(f, ", {calls}"))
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

/// The maximum number of rates per deck. Each effective date, origin and time band of a prefix counts
/// as one rate.
pub const MAX_RATES: usize = 4_000_000;

const MAX_SHOWN_ORIGIN_BYTES: usize = 32;

const STRIDE: usize = 16;
