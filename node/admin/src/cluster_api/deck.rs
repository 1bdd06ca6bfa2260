//! Rate decks, as the API reads and stages them. [`super::ConfigApi`] puts them in force.

use std::sync::Arc;

use async_trait::async_trait;
use axum::body::Bytes;
use holdline_config::DeckConfig;
use holdline_deck::{DeckImport, DeckLayout, ImportError, ImportReport, RateChanges, RateTable};
use holdline_model::deck::RatesId;
use holdline_model::{Millis, Name};

use super::ClusterApiError;

/// Rate decks.
#[async_trait]
pub trait DeckApi: Send + Sync + 'static {
    /// Those in force.
    async fn decks(&self) -> Result<ActiveDecks, ClusterApiError>;

    /// Runs [`DeckUpload::import`] where it is in nobody's way. A trial of the configuration can name the rates for as
    /// long as they are held.
    async fn import_rates(
        &self,
        upload: DeckUpload,
    ) -> Result<Result<ImportedRates, ImportError>, ClusterApiError>;

    /// Commits rates chunk by chunk, slowly enough for calls. Asked again, it goes on where it broke off.
    async fn stage_rates(&self, deck: Name, rates: &ImportedRates) -> Result<(), ClusterApiError>;
}

/// The decks in force.
#[derive(Clone, Debug)]
pub struct ActiveDecks {
    /// Of the configuration.
    pub version: u64,
    /// The time.
    pub now: Millis,
    /// As the configuration lists them.
    pub decks: Vec<DeckFacts>,
}

/// A deck in force.
#[derive(Clone, Debug)]
pub struct DeckFacts {
    /// What the configuration says.
    pub config: DeckConfig,
    /// Its rates; empty before the first file.
    pub table: Arc<RateTable>,
}

/// A carrier's file.
#[derive(Debug)]
pub struct DeckUpload {
    /// As it came.
    pub file: Vec<u8>,
    /// What is known of how it is written.
    pub layout: DeckLayout,
    /// The rates that it is to replace.
    pub before: Arc<RateTable>,
    /// The time.
    pub now: Millis,
}

/// What a file says.
#[derive(Debug)]
pub struct ImportedRates {
    /// Of the bytes.
    pub id: RatesId,
    /// Of the table.
    pub bytes: Bytes,
    /// The rates.
    pub table: Arc<RateTable>,
    /// How the file was read.
    pub report: ImportReport,
    /// Against the rates before.
    pub changes: RateChanges,
}

impl DeckUpload {
    /// Reads the file: seconds for a million rows.
    ///
    /// # Errors
    /// The file is no deck, or has damaged rows.
    pub fn import(self) -> Result<ImportedRates, ImportError> {
        let Self { file, layout, before, now } = self;
        let DeckImport { table, report } =
            holdline_deck::import(&file, layout, Some(&before), now)?;
        drop(file);
        let (bytes, changes) = (Bytes::from(table.encode()), before.changes(&table));
        let id = holdline_deck::rates_id(&bytes);
        Ok(ImportedRates { id, bytes, table: Arc::new(table), report, changes })
    }
}
