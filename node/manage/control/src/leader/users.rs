//! Finishes or discards an import of users whose node has died.

use holdline_model::Command;
use holdline_model::limits::STAGED_IDLE_MS;
use holdline_model::user_import::{MAX_USER_IMPORTS, UserImport, UserImportCommand};

use super::LeaderLoop;

/// How long the node that moves an import may pause before the leader takes over.
const MOVE_IDLE_MS: u64 = 2_000;

/// The chunks that are moved at a time, so that more urgent leader tasks are not delayed.
const MOVED_AT_ONCE: usize = 32;

impl LeaderLoop {
    pub(super) async fn collect_users(&self) {
        let state = self.state.clone();
        let now = self.clock.now();
        let scan = move || state.scan_keyed::<UserImport>(&[], MAX_USER_IMPORTS);
        // A read error also fails the next import, which reports it.
        let Ok(Ok(imports)) = holdline_raft::offload(&self.tasks, scan).await else { return };
        let is_idle = |import: &UserImport| {
            now.since(import.touched_at)
                >= if import.is_moving() { MOVE_IDLE_MS } else { STAGED_IDLE_MS }
        };
        let Some(import) = imports.into_iter().map(|(_, import)| import).find(is_idle) else {
            return;
        };
        let UserImport { change, moved, chunks, .. } = import;
        if !import.is_moving() {
            let discard = Command::UserImport(Box::new(UserImportCommand::Discard { change }));
            self.propose(discard, "discard an import of users").await;
            return;
        }
        for index in (moved..chunks).take(MOVED_AT_ONCE) {
            let step =
                Command::UserImport(Box::new(UserImportCommand::Move { change, index, at: now }));
            self.propose(step, "finish an import of users").await;
        }
    }
}
