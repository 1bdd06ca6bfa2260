//! Rolls back a configuration version that was not confirmed in time, because it may have locked its author out.

use holdline_config::{ConfigHistory, NewConfig};
use holdline_model::Command;
use holdline_model::access::ApiToken;
use tracing::{error, warn};

use super::leader::LeaderLoop;

impl LeaderLoop {
    /// Proposes the last confirmed text as a new version if the active one has passed its deadline.
    pub(crate) async fn roll_back_unconfirmed_config(&self) {
        let now = self.clock.now();
        let expired = self.state.config().filter(|it| it.confirm_by.is_some_and(|by| now >= by));
        let Some(version) = expired.map(|config| config.version) else { return };
        warn!(
            event = "config.rolled_back",
            version, "the configuration was not confirmed in time; rolling it back"
        );
        let history = ConfigHistory::read(&self.config, &self.state);
        let plan = move || {
            let plan = history.plan(&NewConfig::Version(history.last_confirmed()), now);
            plan.map(|plan| Box::new(plan.command))
        };
        match holdline_raft::offload(&self.tasks, plan).await {
            Ok(Ok(mut set)) if set.config.version == version + 1 => {
                ApiToken::CLUSTER.clone_into(&mut set.config.author);
                set.config.comment = format!("version {version} was not confirmed");
                set.if_unconfirmed = true;
                set.config.at = self.clock.utc();
                self.propose(Command::SetConfig(set), "roll back the configuration").await;
            }
            Ok(Err(cause)) => error!(
                event = "config.set_failed", %cause,
                "could not roll back the configuration: apply a version manually"
            ),
            // A newer version was committed meanwhile, or the node is stopping.
            Ok(Ok(_)) | Err(_) => {}
        }
    }
}
