//! Discards the pages of a change to the number table whose node has died before activating it.

use holdline_model::Command;
use holdline_model::number::{MAX_STAGED_CHANGES, NumberCommand, StagedNumbers};

use super::LeaderLoop;

impl LeaderLoop {
    /// Discards at most one change, so that more urgent leader tasks are not delayed.
    pub(crate) async fn collect_numbers(&self) {
        let state = self.state.clone();
        let now = self.clock.now();
        let staged = move || state.scan_keyed::<StagedNumbers>(&[], MAX_STAGED_CHANGES);
        // A read error also fails the next change, which reports it.
        let Ok(Ok(staged)) = holdline_raft::offload(&self.tasks, staged).await else { return };
        if let Some((_, abandoned)) = staged.iter().find(|(_, change)| change.is_abandoned(now)) {
            let discard = NumberCommand::Discard { change: abandoned.change };
            self.propose(Command::Numbers(Box::new(discard)), "discard abandoned numbers").await;
        }
    }
}
