//! Rolls back a configuration version that was not confirmed in time, because it may have locked
//! its author out.

use std::sync::Arc;

use holdline_model::Command;
use tracing::{error, warn};

use super::LeaderLoop;
use crate::plan::{ConfigChange, PlanContext};

impl LeaderLoop {
    /// Proposes the previous text as a new version if the active one has passed its deadline.
    pub(crate) async fn roll_back_unconfirmed_config(&self) {
        let now = self.clock.now();
        let expired =
            self.state.config().filter(|config| config.confirm_by.is_some_and(|by| now >= by));
        let Some(version) = expired.map(|config| config.version) else { return };
        warn!(
            event = "config.rolled_back",
            version, "the configuration was not confirmed in time; rolling it back"
        );
        let active = Arc::clone(&self.active.borrow());
        let context = PlanContext::new(&self.config, &self.state, &self.clock, active);
        let plan = move || ConfigChange::overdue_revert(&context);
        match holdline_raft::offload(&self.tasks, plan).await {
            Ok(Ok(Some(mut set))) => {
                set.config.at = self.clock.utc();
                self.propose(Command::SetConfig(Box::new(set)), "roll back the configuration")
                    .await;
            }
            Ok(Err(cause)) => error!(
                event = "config.set_failed", %cause,
                "could not roll back the configuration: confirm it, then apply a version manually"
            ),
            // The version was confirmed or reverted meanwhile, or the node is stopping.
            Ok(Ok(None)) | Err(_) => {}
        }
    }
}
