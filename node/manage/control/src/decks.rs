//! Imports rate decks. Rates are staged through the Raft log in throttled chunks, so that an import
//! does not delay calls.
//!
//! Invariant: a configuration version is committed only after the rates that it adds are pinned.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use bytes::Bytes;
use holdline_config::{DeckConfig, SharedConfig};
use holdline_deck::{
    DeckImport, DeckLayout, ImportError, ImportReport, Importer, RateChanges, RateTable,
};
use holdline_model::deck::{CHUNK_BYTES, DeckCommand, RatesChunk, RatesId, StoredRates};
use holdline_model::{Command, Format, Millis, Name};
use holdline_routing::Routing;
use holdline_runtime::active_config::ActiveConfig;
use holdline_runtime::rate_cache::rated_routing;
use holdline_runtime::{Replica, ReplicaError};
use tokio::sync::watch;

use crate::staging::{Stager, commit_idempotent};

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
    /// Their ID, if the deck has had an import.
    pub stored_as: Option<RatesId>,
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
    /// The previous rates.
    pub before: Arc<RateTable>,
    /// The parts of `before` and of `table` in which they can differ.
    pub parts: [Arc<RateTable>; 2],
}

impl DeckUpload {
    /// Parses the file. This takes seconds for a million rows.
    fn import(self, format: Format, canceled: &AtomicBool) -> Result<ImportedRates, ImportError> {
        let Self { file, layout, before, stored_as, is_merge, now } = self;
        let stored_as = stored_as.filter(|_| format >= Format::V2);
        let importer = Importer {
            layout,
            before: Some(&before),
            stored_as,
            is_merge,
            now,
            canceled: Some(canceled),
        };
        let DeckImport { table, report } = importer.import(&file)?;
        drop(file);
        let bytes = Bytes::from(table.encode());
        let id = holdline_deck::rates_id(&bytes);
        let parts = stored_as.and_then(|old| before.differing_parts(old, &table));
        // A layer that changes nothing must not become a version.
        let unchanged = stored_as.filter(|_| parts.as_ref().is_some_and(|[old, new]| old == new));
        let table = if unchanged.is_some() { Arc::clone(&before) } else { Arc::new(table) };
        let parts =
            parts.map_or_else(|| [&before, &table].map(Arc::clone), |parts| parts.map(Arc::new));
        let changes = parts[0].changes(&parts[1], now);
        Ok(ImportedRates {
            id: unchanged.unwrap_or(id),
            bytes,
            table,
            report,
            changes,
            before,
            parts,
        })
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

/// Reads and imports rate decks through this node. Clones are cheap.
#[derive(Clone, Debug)]
pub struct Decks {
    pub(crate) replica: Replica,
    pub(crate) config: watch::Receiver<Arc<ActiveConfig>>,
}

impl Decks {
    pub async fn active(&self) -> Result<ActiveDecks, ReplicaError> {
        let newest = self.newest_version();
        let mut active = self.config.clone();
        let active = active.wait_for(|active| active.newest >= newest).await;
        let active = active.map_err(|_| ReplicaError::Stopping)?;
        let to_active_deck = |config: &DeckConfig| {
            let table = active.tables.get(&config.name).cloned().unwrap_or_default();
            ActiveDeck { config: config.clone(), table }
        };
        let decks = active.shared.decks.iter().map(to_active_deck).collect();
        Ok(ActiveDecks { version: active.version, now: self.replica.clock.utc(), decks })
    }

    /// Parses a rate file off the async threads. A dry run of the configuration may refer
    /// to the rates for as long as the result is held. Dropping the future stops the work.
    pub async fn import(
        &self,
        upload: DeckUpload,
    ) -> Result<Result<ImportedRates, ImportError>, ReplicaError> {
        let cache = Arc::clone(&self.config.borrow().rates);
        let shared = move |rates: ImportedRates| ImportedRates {
            table: cache.share(rates.id, rates.table),
            ..rates
        };
        let guard = CancelOnDrop::default();
        let canceled = Arc::clone(&guard.0);
        self.replica
            .run_low_priority(move |state| upload.import(state.format(), &canceled).map(shared))
            .await
    }

    /// Commits rates in chunks, slowly enough not to delay calls. A retry resumes after the last
    /// committed chunk.
    pub async fn stage(&self, deck: Name, rates: &ImportedRates) -> Result<(), ReplicaError> {
        if self.config.borrow().shared.decks.iter().any(|deck| deck.rates == Some(rates.id)) {
            return Ok(());
        }
        let id = rates.id;
        let parts = rates.bytes.chunks(CHUNK_BYTES);
        let chunks = u16::try_from(parts.len()).unwrap_or(u16::MAX);
        let stored = self.replica.read(move |state| state.keyed::<StoredRates>(&id.0)).await?;
        let staged = stored.map_or(0, |stored| usize::from(stored.staged));
        let mut stager = Stager::new(&self.replica);
        for (index, part) in (0..chunks).zip(parts).skip(staged) {
            let chunk = RatesChunk(rates.bytes.slice_ref(part));
            let at = self.replica.clock.now();
            let stage = DeckCommand::Stage { id, deck: deck.clone(), chunks, index, chunk, at };
            stager.commit(index.into(), chunks.into(), &Command::Deck(Box::new(stage))).await?;
        }
        self.replica.progress.set("activating", 0, 0);
        self.pin([id], self.newest_version() + 1).await?;
        tokio::time::sleep(LOAD_PER_CHUNK * u32::from(chunks)).await;
        Ok(())
    }

    /// Builds the routing of a planned version. Fails if one of its rate tables is not stored.
    pub(crate) async fn planned_routing(
        &self,
        shared: SharedConfig,
    ) -> Result<Routing, ReplicaError> {
        let cache = Arc::clone(&self.config.borrow().rates);
        self.replica
            .read(move |_| {
                let tables = cache.of_decks(&shared.decks)?;
                Ok::<_, ReplicaError>(rated_routing(&shared, &tables))
            })
            .await
    }

    /// Pins the rate tables that `version` adds, so that they are not deleted before it is
    /// committed. Fails if one is missing.
    pub(crate) async fn pin(
        &self,
        ids: impl IntoIterator<Item = RatesId>,
        version: u64,
    ) -> Result<(), ReplicaError> {
        for id in ids {
            let pin = DeckCommand::Pin { id, version, at: self.replica.clock.now() };
            commit_idempotent(&self.replica, &Command::Deck(Box::new(pin))).await?;
        }
        Ok(())
    }

    fn newest_version(&self) -> u64 {
        self.replica.state.config().map_or(0, |config| config.version)
    }
}

/// The time allowed per chunk for other nodes to load pinned rates: one second per million rates,
/// about ten times what they need.
const LOAD_PER_CHUNK: Duration = Duration::from_millis(4);
