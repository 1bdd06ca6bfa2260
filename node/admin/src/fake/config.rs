//! The configuration of the fake cluster.

use std::path::Path;

use async_trait::async_trait;
use holdline_config::{ConfigPlan, SharedConfig, hide_secrets};
use holdline_model::{ConfigVersion, Rejection};

use super::{Fake, LOG_INDEX, START};
use crate::cluster_api::{
    ClusterApiError, ConfigApi, ConfigChange, ConfigFacts, ConfigOutcome, NewConfig,
};

#[async_trait]
impl ConfigApi for Fake {
    async fn configs(&self) -> Result<Vec<ConfigFacts>, ClusterApiError> {
        let configs = self.configs.lock().unwrap();
        let facts = configs.iter().map(|config| {
            let text = hide_secrets(&config.text);
            let changes = vec![format!("changed: version {}", config.version)];
            ConfigFacts { config: ConfigVersion { text, ..config.clone() }, changes }
        });
        Ok(facts.collect())
    }

    async fn change_config(&self, change: ConfigChange) -> Result<ConfigOutcome, ClusterApiError> {
        self.majority()?;
        let mut configs = self.configs.lock().unwrap();
        let current = configs.last().map_or(0, |config| config.version);
        if let Some(expected) = change.expected.filter(|expected| *expected != current) {
            let since = vec!["new: trunk \"b\"".to_owned()];
            return Err(ClusterApiError::ConfigChanged { expected, current, since });
        }
        let text = match change.to {
            NewConfig::Text(text) => text,
            NewConfig::Edited(edit) => {
                edit.apply(&configs.last().ok_or(ClusterApiError::NoConfig)?.text)?
            }
            NewConfig::Version(version) => {
                let found = configs.iter().find(|config| config.version == version);
                found.ok_or(ClusterApiError::UnknownConfig(version))?.text.clone()
            }
        };
        let timers = holdline_sip::transaction::TimerConfig::default();
        let before = (configs.last().map_or("", |config| &config.text), SharedConfig::default());
        let plan =
            ConfigPlan::new(&text, Path::new("configuration"), timers, (before.0, &before.1))?;
        let ConfigPlan { text, changes, warnings, .. } = plan;
        let confirm_by = change.confirm_within.map(|within| START + within);
        let ConfigChange { author, comment, is_trial, .. } = change;
        let version = current + u64::from(!is_trial);
        if !is_trial {
            let at = START;
            configs.push(ConfigVersion { version, text, at, author, comment, confirm_by });
        }
        Ok(ConfigOutcome { version, changes, warnings, confirm_by })
    }

    async fn confirm_config(&self, version: u64) -> Result<u64, ClusterApiError> {
        self.majority()?;
        let mut configs = self.configs.lock().unwrap();
        let current = configs.last().map_or(0, |config| config.version);
        match configs.last_mut().filter(|config| config.version == version) {
            Some(config) => {
                config.confirm_by = None;
                Ok(LOG_INDEX)
            }
            None => {
                let named = version;
                Err(ClusterApiError::Refused(Rejection::ConfigVersion { named, current }))
            }
        }
    }
}
