//! The rate tables that this node has in memory: each once, for as long as a configuration or a request uses it.

use std::collections::BTreeMap;
use std::sync::{Arc, Weak};

use holdline_config::DeckConfig;
use holdline_deck::{CorruptRates, Price, RateTable, rates_id};
use holdline_model::Name;
use holdline_model::deck::{CHUNK_BYTES, MAX_STORED_RATES, RatesChunk, RatesId, StoredRates};
use holdline_routing::TrunkDeck;
use holdline_storage::{StateError, StateReader};
use parking_lot::Mutex;

/// Loads rate tables from the state, which blocks.
#[derive(Debug)]
pub(crate) struct RateCache {
    state: StateReader,
    tables: Mutex<BTreeMap<RatesId, Weak<RateTable>>>,
    /// Loaded before the version that they are pinned for, so that no call waits for them.
    upcoming: Mutex<BTreeMap<RatesId, (u64, Arc<RateTable>)>>,
}

/// Rates cannot be loaded.
#[derive(Debug, thiserror::Error)]
pub enum RatesError {
    /// They are not stored whole.
    #[error("rate table {0} is not stored: remove `rates` from the deck, and import its file again")]
    Missing(RatesId),
    /// They are not what their id says, or of a newer format.
    #[error("cannot read rate table {0}: {1}")]
    Corrupt(RatesId, CorruptRates),
    /// The disk.
    #[error(transparent)]
    State(#[from] StateError),
}

impl RateCache {
    pub(crate) fn new(state: StateReader) -> Arc<Self> {
        Arc::new(Self { state, tables: Mutex::default(), upcoming: Mutex::default() })
    }

    /// The tables of decks, by their names.
    pub(crate) fn of_decks(&self, decks: &[DeckConfig]) -> Result<DeckTables, RatesError> {
        let rated = decks.iter().filter_map(|deck| Some((&deck.name, deck.rates?)));
        rated.map(|(name, id)| Ok((name.clone(), self.table(id)?))).collect()
    }

    /// The table to use for these rates: this one, unless there is one.
    pub(crate) fn share(&self, id: RatesId, table: Arc<RateTable>) -> Arc<RateTable> {
        let mut tables = self.tables.lock();
        tables.retain(|_, table| table.strong_count() > 0);
        let table = tables.get(&id).and_then(Weak::upgrade).unwrap_or(table);
        tables.insert(id, Arc::downgrade(&table));
        table
    }

    /// Loads what is pinned for a version after this one.
    pub(crate) fn preload(&self, version: u64) -> Result<(), RatesError> {
        for rates in stored_rates(&self.state)?.iter().filter(|rates| rates.pinned_for > version) {
            let table = self.table(rates.id)?;
            self.upcoming.lock().insert(rates.id, (rates.pinned_for, table));
        }
        Ok(())
    }

    /// Lets go of what was preloaded and is in force now, or has not come.
    pub(crate) fn release(&self, version: u64, decks: &[DeckConfig]) {
        self.upcoming.lock().retain(|id, (pinned_for, _)| {
            version < *pinned_for + MAX_PIN_AGE_VERSIONS && decks.iter().all(|deck| deck.rates != Some(*id))
        });
    }

    fn table(&self, id: RatesId) -> Result<Arc<RateTable>, RatesError> {
        if let Some(table) = self.tables.lock().get(&id).and_then(Weak::upgrade) {
            return Ok(table);
        }
        let rates: StoredRates = self.state.keyed(&id.0)?.ok_or(RatesError::Missing(id))?;
        let mut bytes = Vec::with_capacity(usize::from(rates.chunks) * CHUNK_BYTES);
        for index in 0..rates.chunks {
            let chunk = self.state.keyed::<RatesChunk>(&id.chunk_key(index))?;
            bytes.extend_from_slice(&chunk.ok_or(RatesError::Missing(id))?.0);
        }
        let table =
            if rates_id(&bytes) == id { RateTable::decode(&bytes) } else { Err(CorruptRates) };
        Ok(self.share(id, Arc::new(table.map_err(|cause| RatesError::Corrupt(id, cause))?)))
    }
}

/// By the names of their decks.
pub(crate) type DeckTables = BTreeMap<Name, Arc<RateTable>>;

/// The decks as routing wants them.
pub(crate) fn by_trunk(decks: &[DeckConfig], tables: &DeckTables) -> BTreeMap<Name, TrunkDeck> {
    let trunks = decks.iter().flat_map(|deck| deck.trunks.iter().map(move |trunk| (trunk, deck)));
    let rated = trunks.filter_map(|(trunk, deck)| {
        let (name, exchange_rate) = (deck.name.clone(), deck.exchange_rate.unwrap_or(Price::ONE));
        let table = Arc::clone(tables.get(&name)?);
        Some((trunk.clone(), TrunkDeck { name, table, exchange_rate }))
    });
    rated.collect()
}

pub(crate) fn stored_rates(state: &StateReader) -> Result<Vec<StoredRates>, StateError> {
    Ok(state.scan_keyed(&[], MAX_STORED_RATES)?.into_iter().map(|(_, rates)| rates).collect())
}

/// Versions by other administrators that may come between a pin and its switch.
const MAX_PIN_AGE_VERSIONS: u64 = 8;
