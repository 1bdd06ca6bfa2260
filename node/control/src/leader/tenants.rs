//! Moves a committed import of tenants into the table, and discards one whose node has died before
//! committing it.

use std::time::Duration;

use holdline_model::Command;
use holdline_model::tenant::{TenantCommand, TenantIndex};
use tokio::time::sleep;

use super::LeaderLoop;

/// How often the leader looks for imports.
const POLL_INTERVAL: Duration = Duration::from_millis(250);

/// The pause after each chunk, which leaves apply to calls.
const CHUNK_PAUSE: Duration = Duration::from_millis(10);

/// An uncommitted import that has had no command for this long is discarded.
const ABANDONED_AFTER_MS: u64 = 300_000;

impl LeaderLoop {
    /// Runs until the node stops.
    pub(super) async fn finish_imports(&self) {
        let mut leadership = self.raft.leadership();
        while leadership.wait_for(|seen| seen.is_me).await.is_ok() {
            let Some(step) = self.next_import_step().await else {
                sleep(POLL_INTERVAL).await;
                continue;
            };
            self.propose(Command::Tenant(Box::new(step)), "finish an import of tenants").await;
            sleep(CHUNK_PAUSE).await;
        }
    }

    async fn next_import_step(&self) -> Option<TenantCommand> {
        if !self.raft.knows_time() {
            return None;
        }
        let state = self.state.clone();
        // A read error also fails the next change, which reports it.
        let read = holdline_raft::offload(&self.tasks, move || state.tenant_index());
        let index: TenantIndex = read.await.ok()?.ok()?;
        let at = self.clock.now();
        if let Some(import) = index.committed() {
            return Some(TenantCommand::Continue { change: import.change, at });
        }
        let mut staged = index.staged.iter();
        let abandoned = staged.find(|import| at.since(import.touched_at) >= ABANDONED_AFTER_MS)?;
        Some(TenantCommand::Discard { change: abandoned.change })
    }
}
