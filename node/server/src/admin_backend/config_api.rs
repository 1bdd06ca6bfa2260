//! The configuration that all nodes share, for the admin API.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use holdline_admin::cluster_api::{
    ClusterApiError, ConfigApi, ConfigChange, ConfigFacts, ConfigOutcome, NewConfig,
};
use holdline_config::{ConfigError, ConfigPlan, SharedConfig, hide_secrets};
use holdline_model::{Command, ConfigVersion, ConfirmConfig, Format, Rejection};
use holdline_sip::transaction::TimerConfig;
use holdline_storage::StateReader;

use super::api::NodeApi;

#[async_trait]
impl ConfigApi for NodeApi {
    async fn configs(&self) -> Result<Vec<ConfigFacts>, ClusterApiError> {
        let (timers, of_node) = (self.timers, self.of_node.clone());
        self.read(move |state| {
            let mut before = (*of_node).clone();
            let facts = state.configs().into_iter().map(|config| {
                let shared = said(&config, &of_node, timers)?;
                let changes = before.changes(&shared);
                before = shared;
                let text = hide_secrets(&config.text);
                Ok(ConfigFacts { config: ConfigVersion { text, ..(*config).clone() }, changes })
            });
            facts.collect::<Result<_, ConfigError>>()
        })
        .await
    }

    async fn change_config(&self, change: ConfigChange) -> Result<ConfigOutcome, ClusterApiError> {
        self.wait_for_format(Format::SHARED_CONFIG).await?;
        let (timers, of_node, to) = (self.timers, Arc::clone(&self.of_node), change.to.clone());
        let expected = change.expected;
        let (current, plan) = self
            .read(move |state| {
                let before = state.config();
                let current = before.as_ref().map_or(0, |config| config.version);
                if let Some(expected) = expected.filter(|expected| *expected != current) {
                    let since = changes_since(state, expected, &of_node, timers);
                    return Err(ClusterApiError::ConfigChanged { expected, current, since });
                }
                Ok((current, plan(state, &to, &of_node, timers)?))
            })
            .await?;
        let ConfigPlan { text, changes, warnings, .. } = plan;
        if change.is_trial || (changes.is_empty() && self.is_in_force(&text)) {
            return Ok(ConfigOutcome { version: current, changes, warnings, confirm_by: None });
        }
        let (version, at) = (current + 1, self.clock.now());
        let confirm_by = change.confirm_within.map(|within| at + within);
        let ConfigChange { author, comment, .. } = change;
        let new = ConfigVersion { version, text, at, author, comment, confirm_by };
        match self.committed(&Command::SetConfig(Box::new(new))).await {
            Ok(_) => {}
            Err(ClusterApiError::Refused(Rejection::ConfigVersion { current: now, .. })) => {
                let (of_node, state) = (Arc::clone(&self.of_node), &self.state);
                let since = changes_since(state, current, &of_node, timers);
                let (expected, current) = (current, now);
                return Err(ClusterApiError::ConfigChanged { expected, current, since });
            }
            Err(error) => return Err(error),
        }
        let mut active = self.config.clone();
        let in_force = active.wait_for(|active| active.version >= version);
        // It will be, a moment later.
        let _in_time = tokio::time::timeout(IN_FORCE_WITHIN, in_force).await;
        Ok(ConfigOutcome { version, changes, warnings, confirm_by })
    }

    async fn confirm_config(&self, version: u64) -> Result<u64, ClusterApiError> {
        let at = self.clock.now();
        self.committed(&Command::ConfirmConfig(ConfirmConfig { version, at })).await
    }
}

impl NodeApi {
    /// A new cluster begins with the oldest format, and has the newest after a second or two.
    pub(super) async fn wait_for_format(&self, needed: Format) -> Result<(), ClusterApiError> {
        let until = self.clock.monotonic() + FORMAT_WITHIN;
        while self.state.format() < needed {
            if self.clock.monotonic() >= until {
                return Err(ClusterApiError::OldFormat { found: self.state.format(), needed });
            }
            tokio::time::sleep(FORMAT_PAUSE).await;
        }
        Ok(())
    }

    /// Comments count, too.
    fn is_in_force(&self, text: &str) -> bool {
        self.state.config().map_or(text.is_empty(), |config| config.text == text)
    }
}

/// What a version says; without a text what this node's file says.
fn said(
    config: &ConfigVersion,
    of_node: &SharedConfig,
    timers: TimerConfig,
) -> Result<SharedConfig, ConfigError> {
    match config.text.as_str() {
        "" => Ok(of_node.clone()),
        text => Ok(SharedConfig::from_toml(text, Path::new(NAME), timers)?.0),
    }
}

fn plan(
    state: &StateReader,
    to: &NewConfig,
    of_node: &SharedConfig,
    timers: TimerConfig,
) -> Result<ConfigPlan, ClusterApiError> {
    let before = state.config();
    let (text, before) = match &before {
        Some(before) => (before.text.as_str(), said(before, of_node, timers)?),
        None => ("", of_node.clone()),
    };
    let new = match to {
        NewConfig::Text(text) => text.clone(),
        NewConfig::Edited(_) if text.is_empty() => return Err(ClusterApiError::NoConfig),
        NewConfig::Edited(edit) => edit.apply(text)?,
        NewConfig::Version(0) => String::new(),
        NewConfig::Version(version) => {
            let kept = state.configs().into_iter().find(|config| config.version == *version);
            kept.ok_or(ClusterApiError::UnknownConfig(*version))?.text.clone()
        }
    };
    if new.is_empty() {
        let (shared, warnings) = (of_node.clone(), Vec::new());
        let changes = before.changes(&shared);
        return Ok(ConfigPlan { text: new, shared, changes, warnings });
    }
    Ok(ConfigPlan::new(&new, Path::new(NAME), timers, (text, &before))?)
}

/// What others have changed since a version; nothing if it is not kept any more.
fn changes_since(
    state: &StateReader,
    version: u64,
    of_node: &SharedConfig,
    timers: TimerConfig,
) -> Vec<String> {
    let configs = state.configs();
    let said = |config: &ConfigVersion| said(config, of_node, timers).ok();
    let old = match version {
        0 => Some(of_node.clone()),
        _ => configs.iter().find(|config| config.version == version).and_then(|it| said(it)),
    };
    let new = configs.last().and_then(|config| said(config));
    old.zip(new).map(|(old, new)| old.changes(&new)).unwrap_or_default()
}

/// What errors call the text.
const NAME: &str = "configuration";

/// How long a change waits for the cluster's format, and how often it looks.
const FORMAT_WITHIN: Duration = Duration::from_secs(5);
const FORMAT_PAUSE: Duration = Duration::from_millis(50);

/// How long a change waits to be in force here.
const IN_FORCE_WITHIN: Duration = Duration::from_secs(1);
