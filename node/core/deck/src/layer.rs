//! A few rows on top of a large table: a change that is stored without the rest of its deck, and the
//! special prices of a sell deck.
//!
//! Invariant: a row on top replaces all rates of its own prefix, and none of a longer one.

use std::collections::HashMap;
use std::sync::Arc;

use holdline_types::RatesId;

use crate::scope::Scope;
use crate::table::RateRow;
use crate::{DialPrefix, RateTable, Tariff};

/// Appends rates to a table, and stores equal tariffs and names once.
#[derive(Debug, Default)]
pub(crate) struct Appender {
    tariffs: HashMap<Tariff, u32>,
    destinations: HashMap<String, u32>,
}

impl Appender {
    /// Returns a row without a prefix that refers to the tariff and the name.
    pub(crate) fn row(&mut self, table: &mut RateTable, tariff: Tariff, name: &str) -> RateRow {
        let index = |length| u32::try_from(length).unwrap_or(u32::MAX);
        let tariff = *self.tariffs.entry(tariff).or_insert_with(|| {
            table.tariffs.push(tariff);
            index(table.tariffs.len() - 1)
        });
        let destination = self.destinations.get(name).copied().unwrap_or_else(|| {
            let offset = index(table.destinations.len());
            table.destinations.extend([&holdline_table::shortened(name), "\n"]);
            self.destinations.insert(name.to_owned(), offset);
            offset
        });
        RateRow { prefix: DialPrefix::default(), tariff, destination, parent: 0, line: 0 }
    }
}

impl RateTable {
    /// Returns the rates of exactly these sorted prefixes. Origins and time bands keep their numbers.
    pub(crate) fn only(&self, prefixes: &[DialPrefix]) -> Self {
        let mut part = self.without_rates();
        let mut appender = Appender::default();
        for rate in prefixes.iter().flat_map(|prefix| self.rates_of(*prefix)) {
            let row = appender.row(&mut part, *rate.tariff, rate.destination());
            part.rows.push(RateRow { prefix: rate.prefix, ..row });
        }
        part.linked()
    }

    /// Returns the parts of this table, which has the ID `id`, and of its successor in which they can
    /// differ. Returns `None` if they can differ anywhere.
    #[must_use]
    pub fn differing_parts(&self, id: RatesId, new: &Self) -> Option<[Self; 2]> {
        let layer = new.layer.as_ref()?;
        let own = self.layer.as_ref();
        let mut prefixes = own.map(|own| own.prefixes.clone()).unwrap_or_default();
        prefixes.extend(&layer.prefixes);
        prefixes.sort_unstable();
        prefixes.dedup();
        (own.map_or(id, |own| own.root) == layer.root)
            .then(|| [self, new].map(|table| table.only(&prefixes)))
    }

    /// Returns a copy in which the prefixes of `top` have the rates of `top`.
    pub(crate) fn overlaid(&self, top: &Self) -> Self {
        let mut all = self.without_rates();
        all.currency = top.currency.or(self.currency);
        all.has_jurisdictions |= top.has_jurisdictions;
        all.tariffs.clone_from(&self.tariffs);
        all.destinations.clone_from(&self.destinations);
        all.rows.reserve_exact(self.rows.len() + top.rows.len());
        if !top.scopes.bands.is_empty() {
            all.scopes.zone = top.scopes.zone.clone();
        }
        let mut appender = Appender::default();
        let mut rest = self.rows.as_slice();
        for rows in top.by_prefix() {
            let Some(prefix) = rows.first().map(|row| row.prefix) else { continue };
            let mut split = |is_before: &dyn Fn(&RateRow) -> bool| {
                rest.split_off(..rest.partition_point(is_before))
            };
            all.rows.extend(split(&|row| row.prefix < prefix).unwrap_or_default());
            split(&|row| row.prefix == prefix);
            let mut rates = Vec::new();
            for rate in rows.iter().filter_map(|row| top.rate(row)) {
                let scope = rate.tariff.scope();
                let origin = numbered(&mut all.scopes.origins, top.scopes.origin(scope));
                let band = numbered(&mut all.scopes.bands, top.scopes.band(scope));
                rates.push((rate.tariff.within(Scope { origin, band }), rate.destination()));
            }
            rates.sort_by_key(|(tariff, _)| tariff.scope());
            for (tariff, name) in rates {
                let row = appender.row(&mut all, tariff, name);
                all.rows.push(RateRow { prefix, ..row });
            }
        }
        all.rows.extend(rest);
        all.linked()
    }

    /// Returns a table that has special prices, and refers to `base` for all others.
    #[must_use]
    pub fn with_special_prices(
        base: Arc<Self>,
        prices: &[(DialPrefix, crate::SpecialPrice)],
    ) -> Self {
        let mut top = Self { scopes: Default::default(), ..base.without_rates() };
        let mut appender = Appender::default();
        let is_open = |prefix: DialPrefix| {
            let rate = base.lookup(prefix, base.last_start());
            rate.is_none_or(|rate| rate.tariff.status != crate::RateStatus::Blocked)
        };
        for (prefix, price) in prices.iter().filter(|(prefix, _)| is_open(*prefix)) {
            let usual = base.latest_rate(*prefix);
            let name = usual.map(|rate| rate.destination()).unwrap_or_default();
            let row = appender.row(&mut top, price.tariff(usual.map(|rate| rate.tariff)), name);
            top.rows.push(RateRow { prefix: *prefix, ..row });
        }
        top.sort();
        Self { base: Some(base), ..top.linked() }
    }

    /// Returns a table that has its special prices among its own rows.
    #[must_use]
    pub fn flattened(self: Arc<Self>) -> Arc<Self> {
        match &self.base {
            Some(base) => Arc::new(Arc::clone(base).flattened().overlaid(&self)),
            None => self,
        }
    }

    fn without_rates(&self) -> Self {
        let Self { currency, has_jurisdictions, .. } = *self;
        Self { currency, has_jurisdictions, scopes: self.scopes.clone(), ..Self::default() }
    }
}

/// Returns the number of an item in a list, counted from 1, and adds it if it is new. No item is 0.
fn numbered<T: Clone + PartialEq, N: TryFrom<usize> + Default>(
    list: &mut Vec<T>,
    item: Option<&T>,
) -> N {
    let Some(item) = item else { return N::default() };
    let index = list.iter().position(|known| known == item).unwrap_or_else(|| {
        list.push(item.clone());
        list.len() - 1
    });
    N::try_from(index + 1).unwrap_or_default()
}

/// A change to a smaller table is stored whole, and so is one that makes the layer larger than this.
pub(crate) const MAX_LAYER_ROWS: usize = 10_000;
