//! The configuration of the fake cluster.

use async_trait::async_trait;
use holdline_config::{ClusterKey, ConfigHistory, SecretCipher};
use holdline_model::{Name, Rejection};

use super::{Fake, LOG_INDEX, START};
use crate::cluster_api::{ClusterApiError, ConfigApi, ConfigChange, ConfigOutcome, ConfigRevision};

impl Fake {
    fn history(&self) -> ConfigHistory {
        ConfigHistory {
            versions: self.configs.lock().iter().cloned().map(Into::into).collect(),
            cipher: SecretCipher::new(&ClusterKey::first([1; 32])),
        }
    }
}

/// A configuration with one unreferenced resource of each kind.
pub(super) const TEXT: &str = "[[trunk]]\nname = \"a\"\naddress = \"192.0.2.7:5060\"\n\
    [[trunk]]\nname = \"carrier-a\"\naddress = \"192.0.2.9:5060\"\n\
    [[deck]]\nname = \"carrier-a\"\n\
    [[trunk_group]]\nname = \"carriers\"\nmembers = [{ trunk = \"a\" }]\n\
    [[route]]\nprefix = \"\"\ntrunks = [\"a\"]\n[[barring]]\nname = \"premium\"\nprefixes = [\"+49137\"]\n\
    [[tenant]]\nname = \"acme\"\n[[domain]]\nname = \"example.com\"\n";

#[async_trait]
impl ConfigApi for Fake {
    async fn configs(&self) -> Result<Vec<ConfigRevision>, ClusterApiError> {
        Ok(ConfigRevision::all(&self.history())?)
    }

    async fn config(&self) -> Result<ConfigRevision, ClusterApiError> {
        Ok(ConfigRevision::of(&self.history(), self.history().current())?)
    }

    async fn config_diff(
        &self,
        from: u64,
        to: Option<u64>,
    ) -> Result<Vec<String>, ClusterApiError> {
        Ok(self.history().diff(from, to.unwrap_or_else(|| self.history().current()))?)
    }

    fn tenant_of_domain(&self, domain: &str) -> Option<Name> {
        (domain == "example.com").then(|| "acme".into())
    }

    async fn change_config(&self, change: ConfigChange) -> Result<ConfigOutcome, ClusterApiError> {
        self.check_quorum()?;
        let history = self.history();
        let (outcome, plan) = change.plan(&history, "fra", START)?;
        if outcome.version > history.current() {
            let mut limits = self.limits.lock();
            if limits.settings().config != plan.command.limits {
                limits.set(&plan.command.limits, START).map_err(ClusterApiError::Rejected)?;
            }
            self.retention.lock().keep_ms = plan.command.cdr_keep_ms;
            self.configs.lock().push(plan.command.config);
        }
        Ok(outcome)
    }

    async fn confirm_config(&self, version: u64) -> Result<u64, ClusterApiError> {
        self.check_quorum()?;
        let mut configs = self.configs.lock();
        let current = configs.last().map_or(0, |config| config.version);
        match configs.last_mut().filter(|config| config.version == version) {
            Some(config) => {
                config.confirm_by = None;
                Ok(LOG_INDEX)
            }
            None => {
                let proposed = version;
                Err(ClusterApiError::Rejected(Rejection::ConfigVersion { proposed, current }))
            }
        }
    }
}
