//! Admin API backend: rate decks. Rates are staged through the Raft log in throttled chunks, so
//! that an import does not delay calls.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use bytes::Bytes;
use holdline_api::{DeckVersionView, DeckView, time};
use holdline_config::{ConfigSection, DeckConfig, SharedConfig};
use holdline_deck::{
    DeckImport, DeckLayout, ImportError, ImportReport, Importer, RateChanges, RateTable,
};
use holdline_model::deck::{CHUNK_BYTES, DeckCommand, RatesChunk, RatesId, StoredRates};
use holdline_model::{Command, Millis, Name};
use holdline_routing::Routing;
use holdline_switch::rate_cache::rated_routing;

use super::api::NodeApi;
use super::staging::{commit_idempotent, stage_chunk};
use crate::error::ClusterApiError;

/// The active rate decks.
#[derive(Clone, Debug)]
pub struct ActiveDecks {
    /// The configuration version.
    pub version: u64,
    /// The time on this node's clock.
    pub now: Millis,
    /// The decks, in configuration order.
    pub decks: Vec<ActiveDeck>,
}

/// An active rate deck.
#[derive(Clone, Debug)]
pub struct ActiveDeck {
    /// The deck's configuration section.
    pub config: DeckConfig,
    /// The rates; empty until a file has been imported.
    pub table: Arc<RateTable>,
}

/// A carrier's rate file, to be imported.
#[derive(Debug)]
pub struct DeckUpload {
    /// The file as received.
    pub file: Vec<u8>,
    /// The known parts of the file's layout; the rest is detected.
    pub layout: DeckLayout,
    /// The rates that the file replaces.
    pub before: Arc<RateTable>,
    /// Whether the file lists only changes to `before`.
    pub is_merge: bool,
    /// The time of the import.
    pub now: Millis,
}

/// The result of importing a rate file.
#[derive(Debug)]
pub struct ImportedRates {
    /// The identifier of `bytes`.
    pub id: RatesId,
    /// The encoded `table`.
    pub bytes: Bytes,
    /// The parsed rates.
    pub table: Arc<RateTable>,
    /// How the file was interpreted.
    pub report: ImportReport,
    /// The differences from the previous rates.
    pub changes: RateChanges,
}

impl DeckUpload {
    /// Parses the file. This takes seconds for a million rows.
    fn import(self, canceled: &AtomicBool) -> Result<ImportedRates, ImportError> {
        let Self { file, layout, before, is_merge, now } = self;
        let canceled = Some(canceled);
        let importer = Importer { layout, before: Some(&before), is_merge, now, canceled };
        let DeckImport { table, report } = importer.import(&file)?;
        drop(file);
        let (bytes, changes) = (Bytes::from(table.encode()), before.changes(&table, now));
        let id = holdline_deck::rates_id(&bytes);
        Ok(ImportedRates { id, bytes, table: Arc::new(table), report, changes })
    }
}

/// Cancels an import when the request that waits for it is dropped.
#[derive(Default)]
struct CancelOnDrop(Arc<AtomicBool>);

impl Drop for CancelOnDrop {
    fn drop(&mut self) {
        self.0.store(true, Ordering::Relaxed);
    }
}

impl From<ActiveDeck> for DeckView {
    fn from(ActiveDeck { config, table }: ActiveDeck) -> Self {
        Self {
            name: config.name.to_string(),
            trunks: config.trunks.iter().map(ToString::to_string).collect(),
            rates: config.rates.map(|id| id.to_string()),
            prefixes: table.prefixes(),
            memory_bytes: table.memory_bytes(),
            currency: table.currency().map(ToString::to_string),
            exchange_rate: config.exchange_rate.map(|rate| rate.to_string()),
            layout: config.layout,
        }
    }
}

/// Reads and imports rate decks through a node.
#[derive(Clone, Copy, Debug)]
pub struct DeckApi<'a>(pub &'a NodeApi);

impl DeckApi<'_> {
    /// Returns the versions of a deck that the retained configuration versions had, newest first.
    pub async fn deck_versions(
        self,
        name: String,
    ) -> Result<Vec<DeckVersionView>, ClusterApiError> {
        self.0
            .read(move |state| {
                let (mut versions, mut ids, mut active) =
                    (Vec::<DeckVersionView>::new(), Vec::new(), None);
                for config in state.configs() {
                    // Parsing a document is slow, and most versions change no deck.
                    let named: Vec<_> = RatesId::named_in(&config.text).collect();
                    if std::mem::replace(&mut ids, named) == ids {
                        continue;
                    }
                    let deck = ConfigSection::Deck.find(&config.text, &name).unwrap_or_default();
                    let id = deck.get("rates").and_then(|it| it.as_str()?.parse::<RatesId>().ok());
                    if std::mem::replace(&mut active, id) == id {
                        continue;
                    }
                    if let Some(last) = versions.last_mut() {
                        last.replaced_at.get_or_insert_with(|| time::format(config.at));
                    }
                    let Some(id) = id else { continue };
                    versions.push(DeckVersionView {
                        version: id.to_string(),
                        config_version: config.version,
                        activated_at: time::format(config.at),
                        replaced_at: None,
                        author: config.author.clone(),
                        comment: config.comment.clone(),
                        stored: state.keyed::<StoredRates>(&id.0)?.is_some(),
                    });
                }
                versions.reverse();
                Ok::<_, ClusterApiError>(versions)
            })
            .await
    }

    /// Returns a version of rates and the deck that first had it, or `None` if it is not stored.
    pub async fn stored_rates(
        self,
        id: RatesId,
    ) -> Result<Option<(Name, Arc<RateTable>)>, ClusterApiError> {
        let cache = Arc::clone(&self.0.config.borrow().rates);
        self.0
            .read(move |state| {
                let stored = state.keyed::<StoredRates>(&id.0)?.filter(StoredRates::is_whole);
                let Some(stored) = stored else { return Ok(None) };
                Ok::<_, ClusterApiError>(Some((stored.deck, cache.table(id)?)))
            })
            .await
    }

    /// Returns the active decks.
    pub async fn decks(self) -> Result<ActiveDecks, ClusterApiError> {
        let (mut active, newest) = (self.0.config.clone(), self.newest_version());
        let active = active.wait_for(|active| active.newest >= newest).await;
        let active = active.map_err(|_| ClusterApiError::Stopping)?;
        let to_active_deck = |config: &DeckConfig| {
            let table = active.tables.get(&config.name).cloned().unwrap_or_default();
            ActiveDeck { config: config.clone(), table }
        };
        let decks = active.shared.decks.iter().map(to_active_deck).collect();
        Ok(ActiveDecks { version: active.version, now: self.0.clock.utc(), decks })
    }

    /// Parses a rate file off the async threads. A dry run of the configuration may refer
    /// to the rates for as long as the result is held. Dropping the future stops the work.
    pub async fn import_rates(
        self,
        upload: DeckUpload,
    ) -> Result<Result<ImportedRates, ImportError>, ClusterApiError> {
        let cache = Arc::clone(&self.0.config.borrow().rates);
        let shared =
            move |it: ImportedRates| ImportedRates { table: cache.share(it.id, it.table), ..it };
        let guard = CancelOnDrop::default();
        let canceled = Arc::clone(&guard.0);
        let import = move || upload.import(&canceled).map(shared);
        let imported = holdline_raft::low_priority(&self.0.tasks, import);
        imported.await.map_err(|_| ClusterApiError::Stopping)
    }

    /// Commits rates in chunks, slowly enough not to delay calls. A retry resumes after the last
    /// committed chunk.
    pub async fn stage_rates(
        self,
        deck: Name,
        rates: &ImportedRates,
    ) -> Result<(), ClusterApiError> {
        if self.0.config.borrow().shared.decks.iter().any(|deck| deck.rates == Some(rates.id)) {
            return Ok(());
        }
        let (id, parts) = (rates.id, rates.bytes.chunks(CHUNK_BYTES));
        let chunks = u16::try_from(parts.len()).unwrap_or(u16::MAX);
        let stored = self.0.read(move |state| state.keyed::<StoredRates>(&id.0)).await?;
        for (index, part) in (0..chunks).zip(parts).skip(stored.map_or(0, |it| it.staged.into())) {
            let (chunk, at) = (RatesChunk(rates.bytes.slice_ref(part)), self.0.clock.now());
            let stage = DeckCommand::Stage { id, deck: deck.clone(), chunks, index, chunk, at };
            tokio::time::sleep(stage_chunk(self.0, &Command::Deck(Box::new(stage))).await?).await;
        }
        self.pin_rates([id], self.newest_version() + 1).await?;
        tokio::time::sleep(LOAD_PER_CHUNK * u32::from(chunks)).await;
        Ok(())
    }

    /// Builds the routing of a planned version. Fails if one of its rate tables is not stored.
    pub(super) async fn planned_routing(
        self,
        shared: SharedConfig,
    ) -> Result<Routing, ClusterApiError> {
        let cache = Arc::clone(&self.0.config.borrow().rates);
        self.0
            .read(move |_| {
                let tables = cache.of_decks(&shared.decks)?;
                Ok::<_, ClusterApiError>(rated_routing(&shared, &tables))
            })
            .await
    }

    /// Pins the rate tables that `version` adds, so that they are not deleted before it is
    /// committed. Fails if one is missing.
    pub(super) async fn pin_rates(
        self,
        ids: impl IntoIterator<Item = RatesId>,
        version: u64,
    ) -> Result<(), ClusterApiError> {
        for id in ids {
            let pin = DeckCommand::Pin { id, version, at: self.0.clock.now() };
            commit_idempotent(self.0, &Command::Deck(Box::new(pin))).await?;
        }
        Ok(())
    }

    fn newest_version(self) -> u64 {
        self.0.state.config().map_or(0, |config| config.version)
    }
}

/// The time allowed per chunk for other nodes to load pinned rates: one second per million rates,
/// about ten times what they need.
const LOAD_PER_CHUNK: Duration = Duration::from_millis(4);
