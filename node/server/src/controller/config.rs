//! The configuration that nodes share: a new cluster gets its first one, and a version that nobody has confirmed in time
//! is taken back, since its author may have locked himself out.

use std::sync::Arc;

use holdline_admin::cluster_api::ClusterApiError;
use holdline_config::{ConfigHistory, NewConfig, PlanError, format_of};
use holdline_model::Command;
use tracing::{error, warn};

use super::leader::LeaderLoop;

impl LeaderLoop {
    /// Gives a cluster without a configuration its first one.
    pub(crate) async fn set_first_config(&self) {
        let is_due = self.config.bootstraps && self.state.config().is_none();
        if is_due && self.state.format() >= format_of(&self.config.document) {
            self.set_config(0, ConfigHistory::first, "the cluster began with it".to_owned()).await;
        }
    }

    /// Puts the last version that waited for nobody in force again, as a new one.
    pub(crate) async fn take_back_config(&self) {
        let Some(newest) = self.state.config() else { return };
        if newest.confirm_by.is_some_and(|until| self.clock.now() >= until) {
            let version = newest.version;
            warn!(
                event = "config.rolled_back",
                version, "the configuration was not confirmed in time; rolling back"
            );
            let back = |it: &ConfigHistory| Ok(NewConfig::Version(it.last_confirmed()));
            self.set_config(version, back, format!("version {version} was not confirmed")).await;
        }
    }

    /// Proposes the version after `after`.
    async fn set_config(
        &self,
        after: u64,
        to: fn(&ConfigHistory) -> Result<NewConfig, PlanError>,
        comment: String,
    ) {
        let (config, state, at) = (Arc::clone(&self.config), self.state.clone(), self.clock.now());
        let plan = move || -> Result<_, ClusterApiError> {
            let history = ConfigHistory::read(&config, &state)?;
            Ok(Box::new(history.plan(&to(&history)?, at)?.command))
        };
        match holdline_raft::offload(&self.tasks, plan).await {
            Ok(Ok(mut set)) if set.config.version == after + 1 => {
                (set.config.author, set.config.comment) =
                    (holdline_model::access::ApiToken::CLUSTER.to_owned(), comment);
                set.if_unconfirmed = after > 0;
                self.propose(Command::SetConfig(set), "set the configuration").await;
            }
            Ok(Err(cause)) => error!(
                event = "config.set_failed", %cause,
                "cannot commit the configuration: apply one with `holdline config apply`"
            ),
            // Somebody was faster, or the node is stopping.
            Ok(Ok(_)) | Err(_) => {}
        }
    }
}
