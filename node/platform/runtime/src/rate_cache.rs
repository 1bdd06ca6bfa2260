//! This node's in-memory rate tables. Each is loaded once and kept while a configuration or a
//! request uses it.

use std::collections::BTreeMap;
use std::sync::{Arc, Weak};

use holdline_config::{DeckConfig, SharedConfig};
use holdline_deck::{CorruptRates, Markup, RateTable, rates_id};
use holdline_model::deck::{CHUNK_BYTES, MAX_STORED_RATES, RatesChunk, RatesId, StoredRates};
use holdline_model::{Name, Rejection};
use holdline_routing::{InboundDecks, RateDeck, Routing, SellDeck, SellTerms};
use holdline_storage::{StateError, StateReader};
use parking_lot::Mutex;

use crate::ReplicaError;

/// Loads rate tables from the replicated state. Loading blocks.
#[derive(Debug)]
pub struct RateCache {
    state: StateReader,
    tables: Mutex<BTreeMap<RatesId, Weak<RateTable>>>,
    /// The tables of the decks that are markups.
    marked_up: Mutex<BTreeMap<MarkedUp, Weak<RateTable>>>,
    /// Tables loaded ahead of the version that they are pinned for, so that no call waits for them.
    upcoming: Mutex<BTreeMap<RatesId, (u64, Arc<RateTable>)>>,
}

/// Imported rates, and what is added to them.
type MarkedUp = (RatesId, Vec<Markup>);

/// The reason why a rate table cannot be loaded.
#[derive(Debug, thiserror::Error)]
pub enum RatesError {
    /// The table is missing or incomplete.
    #[error(
        "rate table {0} is not stored: remove `rates` from the deck, and import its file again"
    )]
    Missing(RatesId),
    /// The table does not match its ID, or has a newer format.
    #[error("cannot read rate table {0}: {1}")]
    Corrupt(RatesId, CorruptRates),
    /// The state cannot be read.
    #[error(transparent)]
    State(#[from] StateError),
}

impl RateCache {
    pub fn new(state: StateReader) -> Arc<Self> {
        Arc::new(Self {
            state,
            tables: Mutex::default(),
            marked_up: Mutex::default(),
            upcoming: Mutex::default(),
        })
    }

    /// Returns the rate table of each deck.
    pub fn of_decks(&self, decks: &[DeckConfig]) -> Result<DeckTables, RatesError> {
        let rated = decks.iter().filter_map(|deck| Some((deck, deck.rates?)));
        rated
            .map(|(deck, id)| Ok((deck.name.clone(), self.marked_up(id, &deck.markups)?)))
            .collect()
    }

    /// Returns a rate table with markups added to its prices.
    pub fn marked_up(&self, id: RatesId, markups: &[Markup]) -> Result<Arc<RateTable>, RatesError> {
        let Some((last, earlier)) = markups.split_last() else { return self.table(id) };
        if *last == Markup::default() {
            return self.marked_up(id, earlier);
        }
        let key = (id, markups.to_vec());
        if let Some(table) = self.marked_up.lock().get(&key).and_then(Weak::upgrade) {
            return Ok(table);
        }
        let table = Arc::new(match last.prices.as_slice() {
            [] => self.marked_up(id, earlier)?.marked_up(last),
            // Decks that differ only in their special prices share the rest.
            prices => {
                let usual = Markup { prices: Vec::new(), ..*last };
                RateTable::with_special_prices(
                    self.marked_up(id, &[earlier, &[usual]].concat())?,
                    prices,
                )
            }
        });
        let mut tables = self.marked_up.lock();
        tables.retain(|_, table| table.strong_count() > 0);
        tables.insert(key, Arc::downgrade(&table));
        Ok(table)
    }

    /// Returns the cached table for `id` if there is one. Otherwise caches and returns `table`.
    pub fn share(&self, id: RatesId, table: Arc<RateTable>) -> Arc<RateTable> {
        let mut tables = self.tables.lock();
        tables.retain(|_, table| table.strong_count() > 0);
        let table = tables.get(&id).and_then(Weak::upgrade).unwrap_or(table);
        tables.insert(id, Arc::downgrade(&table));
        table
    }

    /// Loads the tables that are pinned for versions after `version`.
    pub fn preload(&self, version: u64) -> Result<(), RatesError> {
        for rates in stored_rates(&self.state)?.iter().filter(|rates| rates.pinned_for > version) {
            let table = self.table(rates.id)?;
            self.upcoming.lock().insert(rates.id, (rates.pinned_for, table));
        }
        Ok(())
    }

    /// Releases preloaded tables that are now active, or whose version was never committed.
    pub(crate) fn release(&self, version: u64, decks: &[DeckConfig]) {
        self.upcoming.lock().retain(|id, (pinned_for, _)| {
            version < *pinned_for + MAX_PIN_AGE_VERSIONS
                && decks.iter().all(|deck| deck.rates != Some(*id))
        });
    }

    /// Returns one rate table.
    pub fn table(&self, id: RatesId) -> Result<Arc<RateTable>, RatesError> {
        if let Some(table) = self.tables.lock().get(&id).and_then(Weak::upgrade) {
            return Ok(table);
        }
        let rates: StoredRates = self.state.keyed(&id.0)?.ok_or(RatesError::Missing(id))?;
        let mut bytes = Vec::with_capacity(usize::from(rates.chunks) * CHUNK_BYTES);
        for index in 0..rates.chunks {
            let chunk = self.state.keyed::<RatesChunk>(&id.chunk_key(index))?;
            bytes.extend_from_slice(&chunk.ok_or(RatesError::Missing(id))?.0);
        }
        let table = match RateTable::root_of(&bytes) {
            _ if rates_id(&bytes) != id => Err(CorruptRates),
            Some(root) => self.table(root)?.decode_layer(&bytes),
            None => RateTable::decode(&bytes),
        };
        Ok(self.share(id, Arc::new(table.map_err(|cause| RatesError::Corrupt(id, cause))?)))
    }
}

/// Rate tables by deck name.
pub type DeckTables = BTreeMap<Name, Arc<RateTable>>;

/// Builds the routing table of a configuration, with the decks of its trunks and tenants.
pub fn rated_routing(shared: &SharedConfig, tables: &DeckTables) -> Routing {
    let loaded = |deck: &DeckConfig, currency| {
        let name = deck.name.clone();
        let exchange_rate = deck.exchange_rate;
        let version = deck.rates?;
        let table = Arc::clone(tables.get(&name)?);
        Some(RateDeck { name, version, table, exchange_rate, currency })
    };
    let mut by_trunk = BTreeMap::new();
    let mut inbound = InboundDecks::default();
    for deck in &shared.decks {
        let Some(rates) = loaded(deck, shared.cost_currency(deck)) else { continue };
        inbound
            .of_carriers
            .extend(deck.inbound_trunks.iter().map(|trunk| (trunk.clone(), rates.clone())));
        by_trunk.extend(deck.trunks.iter().map(|trunk| (trunk.clone(), rates.clone())));
    }
    let by_tenant = shared.tenants.iter().filter_map(|tenant| {
        let currency = shared.billed_in(&tenant.rating);
        let unpriced = tenant.rating.unpriced;
        let sell_deck = shared.sell_deck(&tenant.rating);
        let deck = sell_deck.and_then(|deck| loaded(deck, currency));
        // Without prices a spend limit would never apply, so such a tenant's calls are unpriced.
        let is_billed = sell_deck.is_some() || tenant.spend.is_limited();
        is_billed.then(|| (tenant.name.to_string(), SellTerms { deck, currency, unpriced }))
    });
    inbound.of_tenants.extend(shared.tenants.iter().filter_map(|tenant| {
        let name = tenant.rating.inbound_deck.as_ref()?;
        let currency = shared.billed_in(&tenant.rating);
        let deck = shared.decks.iter().find(|deck| deck.name == *name);
        let deck = deck.and_then(|deck| loaded(deck, currency));
        Some((tenant.name.clone(), SellTerms { deck, currency, unpriced: tenant.rating.unpriced }))
    }));
    let by_name = shared.decks.iter().map(|deck| {
        let currency = deck.layout.currency;
        (deck.name.clone(), SellDeck { rates: loaded(deck, currency), currency })
    });
    // Parsing has built the routing table once, so this cannot fail.
    let routing =
        shared.routing().unwrap_or_default().with_decks(by_trunk).with_inbound_decks(inbound);
    let defined = shared.tenants.iter().map(|tenant| tenant.name.clone());
    let built_in = ["default", holdline_model::access::SELFTEST_TENANT].map(Name::from);
    let routing = routing.with_document_tenants(defined.chain(built_in).collect());
    routing.with_sell_terms(by_tenant.collect()).with_sell_decks(by_name.collect())
}

pub fn stored_rates(state: &StateReader) -> Result<Vec<StoredRates>, StateError> {
    Ok(state.scan_keyed(&[], MAX_STORED_RATES)?.into_iter().map(|(_, rates)| rates).collect())
}

/// The number of concurrent configuration versions that may be committed between a pin and the
/// version that uses it.
const MAX_PIN_AGE_VERSIONS: u64 = 8;

impl From<RatesError> for ReplicaError {
    /// A corrupt rate table counts as not stored.
    fn from(error: RatesError) -> Self {
        match error {
            RatesError::Missing(id) | RatesError::Corrupt(id, _) => {
                Self::Rejected(Rejection::UnknownRates(id))
            }
            RatesError::State(error) => error.into(),
        }
    }
}
