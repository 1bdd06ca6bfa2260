//! The part of [`super::ClusterApi`] for rate decks. Staged rates are activated through
//! [`super::ConfigApi`].

use std::sync::Arc;

use async_trait::async_trait;
use axum::body::Bytes;
use holdline_api::DeckView;
use holdline_config::DeckConfig;
use holdline_deck::{DeckImport, DeckLayout, ImportError, ImportReport, RateChanges, RateTable};
use holdline_model::deck::RatesId;
use holdline_model::{Millis, Name};

use super::ClusterApiError;

/// Reads, imports and stages rate decks.
#[async_trait]
pub trait DeckApi: Send + Sync + 'static {
    /// Returns the active decks.
    async fn decks(&self) -> Result<ActiveDecks, ClusterApiError>;

    /// Runs [`DeckUpload::import`] off the async threads. A dry run of the configuration may refer
    /// to the rates for as long as the result is held.
    async fn import_rates(
        &self,
        upload: DeckUpload,
    ) -> Result<Result<ImportedRates, ImportError>, ClusterApiError>;

    /// Commits rates in chunks, slowly enough not to delay calls. A retry resumes after the last
    /// committed chunk.
    async fn stage_rates(&self, deck: Name, rates: &ImportedRates) -> Result<(), ClusterApiError>;
}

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
    ///
    /// # Errors
    /// Fails if the file is not a rate deck or has invalid rows.
    pub fn import(self) -> Result<ImportedRates, ImportError> {
        let Self { file, layout, before, now } = self;
        let DeckImport { table, report } =
            holdline_deck::import(&file, layout, Some(&before), now)?;
        drop(file);
        let (bytes, changes) = (Bytes::from(table.encode()), before.changes(&table, now));
        let id = holdline_deck::rates_id(&bytes);
        Ok(ImportedRates { id, bytes, table: Arc::new(table), report, changes })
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
