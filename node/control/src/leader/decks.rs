//! Garbage collection of rate tables: abandoned imports, and tables that no rollback needs.

use holdline_model::Command;
use holdline_model::deck::StoredRates;
use holdline_switch::rate_cache::stored_rates;
use tracing::warn;

use super::LeaderLoop;

impl LeaderLoop {
    /// Deletes at most one unused rate table, so that more urgent leader tasks are not delayed.
    pub(crate) async fn collect_rates(&self) {
        let state = self.state.clone();
        let now = self.clock.now();
        let garbage = move || {
            stored_rates(&state).map(|all| StoredRates::garbage(&all, &state.configs(), now).pop())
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
