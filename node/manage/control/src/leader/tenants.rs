//! Moves a committed import of tenants into the table, and discards one whose node has died before
//! committing it.

use std::time::Duration;

use holdline_model::Command;
use holdline_model::tenant::{TenantCommand, TenantIndex};
use holdline_raft::Action;
use tokio::time::sleep;

use super::LeaderLoop;

/// The pause while the leader does not know the time, or cannot read the imports.
const RETRY_PAUSE: Duration = Duration::from_millis(250);

/// The pause after each chunk, which leaves apply to calls.
const CHUNK_PAUSE: Duration = Duration::from_millis(10);

impl LeaderLoop {
    /// Runs until the node stops.
    pub(super) async fn finish_imports(&self) {
        let mut applied = self.raft.subscribe();
        let mut leadership = self.raft.leadership();
        while leadership.wait_for(|seen| seen.is_me).await.is_ok() {
            let Some(index) = self.tenant_index().await.filter(|_| self.raft.knows_time()) else {
                sleep(RETRY_PAUSE).await;
                continue;
            };
            let Some(change) = index.committed().map(|import| import.change) else {
                applied.changed(|action| matches!(action, Action::ImportCommitted)).await;
                continue;
            };
            let step = TenantCommand::Continue { change, at: self.clock.now() };
            self.propose(Command::Tenant(Box::new(step)), "finish an import of tenants").await;
            sleep(CHUNK_PAUSE).await;
        }
    }

    /// Discards at most one import, so that more urgent leader tasks are not delayed.
    pub(super) async fn collect_imports(&self) {
        let Some(index) = self.tenant_index().await else { return };
        let now = self.clock.now();
        if let Some(abandoned) = index.staged.iter().find(|import| import.is_abandoned(now)) {
            let discard = TenantCommand::Discard { change: abandoned.change };
            self.propose(Command::Tenant(Box::new(discard)), "discard abandoned tenants").await;
        }
    }

    /// A read error also fails the next change, which reports it.
    async fn tenant_index(&self) -> Option<TenantIndex> {
        let state = self.state.clone();
        holdline_raft::offload(&self.tasks, move || state.tenant_index()).await.ok()?.ok()
    }
}
