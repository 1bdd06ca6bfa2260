//! The rate decks of the fake cluster.

use std::path::Path;
use std::sync::Arc;

use async_trait::async_trait;
use holdline_config::SharedConfig;
use holdline_deck::ImportError;
use holdline_model::Name;

use super::{Fake, START};
use crate::cluster_api::{
    ActiveDeck, ActiveDecks, ClusterApiError, ConfigApi as _, DeckApi, DeckUpload, ImportedRates,
};

#[async_trait]
impl DeckApi for Fake {
    async fn decks(&self) -> Result<ActiveDecks, ClusterApiError> {
        let newest = self.config().await?.config;
        let (shared, _) = SharedConfig::from_toml(&newest.text, Path::new("")).unwrap();
        let decks = shared.decks.into_iter().map(|config| {
            let table = config.rates.map(|id| Arc::clone(&self.rates.lock()[&id]));
            ActiveDeck { config, table: table.unwrap_or_default() }
        });
        Ok(ActiveDecks { version: newest.version, now: START, decks: decks.collect() })
    }

    async fn import_rates(
        &self,
        upload: DeckUpload,
    ) -> Result<Result<ImportedRates, ImportError>, ClusterApiError> {
        // As on a node, a plan can read the rates before they are staged.
        Ok(upload.import().inspect(|rates| {
            self.rates.lock().insert(rates.id, Arc::clone(&rates.table));
        }))
    }

    async fn stage_rates(&self, _deck: Name, _: &ImportedRates) -> Result<(), ClusterApiError> {
        self.check_quorum()
    }
}

/// The imported rates, by id.
pub(super) type StagedRates =
    std::collections::BTreeMap<holdline_model::deck::RatesId, Arc<holdline_deck::RateTable>>;
