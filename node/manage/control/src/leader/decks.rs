//! Garbage collection of rate tables: abandoned imports, and tables that no rollback needs.

use holdline_deck::RateTable;
use holdline_model::Command;
use holdline_model::deck::{DeckCommand, RatesChunk, StoredRates};
use holdline_runtime::rate_cache::stored_rates;
use holdline_storage::StateError;
use tracing::warn;

use super::LeaderLoop;

impl LeaderLoop {
    /// Deletes at most one unused rate table, so that more urgent leader tasks are not delayed.
    pub(crate) async fn collect_rates(&self) {
        let state = self.state.clone();
        let now = self.clock.now();
        let garbage = move || {
            let all = stored_rates(&state)?;
            let mut drops = StoredRates::garbage(&all, &state.configs(), now);
            // A layer needs the table below it.
            for rates in all.iter().take(if drops.is_empty() { 0 } else { all.len() }) {
                let first = state.keyed::<RatesChunk>(&rates.id.chunk_key(0))?;
                let root = first.and_then(|chunk| RateTable::root_of(&chunk.0));
                drops.retain(
                    |drop| !matches!(drop, DeckCommand::Drop { seen, .. } if Some(seen.id) == root),
                );
            }
            Ok::<_, StateError>(drops.pop())
        };
        match holdline_raft::offload(&self.tasks, garbage).await {
            Ok(Ok(Some(drop))) => {
                self.propose(Command::Deck(Box::new(drop)), "delete unused rate decks").await;
            }
            Ok(Err(error)) => warn!(
                event = "deck.sweep_failed", %error,
                "cannot scan for unused rate decks"
            ),
            Ok(Ok(None)) | Err(_) => {}
        }
    }
}
