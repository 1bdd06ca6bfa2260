//! The configuration that all nodes share, as the API reads and changes it.

use std::net::IpAddr;
use std::time::Duration;

use async_trait::async_trait;
pub use holdline_config::NewConfig;
use holdline_config::{ConfigHistory, ConfigPlan, PlanError, hide_secrets};
use holdline_model::limits::MAX_CONFIG_VERSIONS;
use holdline_model::{ConfigVersion, Millis, Name, NodeId};

use super::ClusterApiError;
use crate::view::ReroutedView;

/// The configuration that all nodes share.
#[async_trait]
pub trait ConfigApi: Send + Sync + 'static {
    /// The versions that are kept, the oldest first, without their secrets.
    async fn configs(&self) -> Result<Vec<ConfigFacts>, ClusterApiError>;

    /// The version in force; version 0 with an empty text if the cluster has no configuration yet.
    async fn config(&self) -> Result<ConfigFacts, ClusterApiError>;

    /// What differs between two versions, a sentence each; `None`: that in force.
    async fn config_diff(&self, from: u64, to: Option<u64>)
    -> Result<Vec<String>, ClusterApiError>;

    /// The tenant of a domain's users, if the configuration names one.
    fn tenant_of_domain(&self, domain: &str) -> Option<Name>;

    /// Checks a change and says what it does; commits it unless it is a trial. When this returns it is in force on all
    /// nodes but those that it names.
    async fn change_config(&self, change: ConfigChange) -> Result<ConfigOutcome, ClusterApiError>;

    /// Commits that a version is not taken back.
    async fn confirm_config(&self, version: u64) -> Result<u64, ClusterApiError>;
}

/// A version.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ConfigFacts {
    /// As it is stored, without its secrets.
    pub config: ConfigVersion,
    /// What it has changed, a sentence each.
    pub changes: Vec<String>,
}

/// What somebody wants changed.
#[derive(Clone, Debug, PartialEq)]
pub struct ConfigChange {
    /// What is to be in force.
    pub to: NewConfig,
    /// Only if this is the version in force.
    pub expected: Option<u64>,
    /// The name of the token that wants it.
    pub author: String,
    /// Why, as they say.
    pub comment: String,
    /// It is taken back unless it is confirmed within this time.
    pub confirm_within: Option<Duration>,
    /// Nothing is changed.
    pub is_trial: bool,
    /// Who must not be cut off by it, unless it takes itself back. `None`: it is forced, and may remove records, too.
    pub source: Option<IpAddr>,
}

/// What became of a change.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ConfigOutcome {
    /// The version in force.
    pub version: u64,
    /// What it changes, a sentence each.
    pub changes: Vec<String>,
    /// What is allowed but probably not meant.
    pub warnings: Vec<String>,
    /// It is taken back unless it is confirmed by then.
    pub confirm_by: Option<Millis>,
    /// The entry that holds it, if anything was changed.
    pub index: Option<u64>,
    /// Members that have not said that they act by it.
    pub nodes_behind: Vec<NodeId>,
    /// Of a trial: how many calls of the last hour would have gone elsewhere.
    pub rerouted: Option<ReroutedView>,
}

impl ConfigFacts {
    /// Of one version.
    ///
    /// # Errors
    /// It is not kept.
    pub fn of(history: &ConfigHistory, version: u64) -> Result<Self, PlanError> {
        let text = hide_secrets(history.text(version)?);
        let kept = history.versions.iter().find(|config| config.version == version);
        let config = kept.map(|config| (**config).clone()).unwrap_or_default();
        // What was before the oldest is not known any more.
        let changes = history.diff(version.saturating_sub(1), version).unwrap_or_default();
        Ok(Self { config: ConfigVersion { text, ..config }, changes })
    }

    /// Of all that are kept.
    ///
    /// # Errors
    /// As [`ConfigFacts::of`].
    pub fn all(history: &ConfigHistory) -> Result<Vec<Self>, PlanError> {
        history.versions.iter().map(|config| Self::of(history, config.version)).collect()
    }
}

impl ConfigChange {
    /// Without conditions.
    #[must_use]
    pub fn new(to: NewConfig) -> Self {
        let (author, comment) = (String::new(), String::new());
        Self {
            to,
            expected: None,
            author,
            comment,
            confirm_within: None,
            is_trial: false,
            source: None,
        }
    }

    /// What will have become of it at a node of `pop`. If that is a new version, the plan's command is to be committed.
    ///
    /// # Errors
    /// It was made for another version, is faulty, or cuts its author off.
    pub fn plan(
        self,
        history: &ConfigHistory,
        pop: &str,
        at: Millis,
    ) -> Result<(ConfigOutcome, ConfigPlan), ClusterApiError> {
        let current = history.current();
        if let Some(expected) = self.expected.filter(|expected| *expected != current) {
            let since = history.diff(expected, current).unwrap_or_default();
            return Err(ClusterApiError::ConfigChanged { expected, current, since });
        }
        let mut plan = history.plan(&self.to, at)?;
        let lockouts = self.source.map(|source| plan.lockouts(source, pop));
        let (lockouts, takes_back) = (lockouts.unwrap_or_default(), self.confirm_within.is_some());
        if !lockouts.is_empty() && !self.is_trial && !takes_back {
            return Err(ClusterApiError::Lockout(lockouts));
        }
        let is_guarded = self.source.is_some() && !self.is_trial && !takes_back;
        if is_guarded && plan.shortens_retention {
            return Err(PlanError::LosesRecords(plan.command.cdr_keep_ms).into());
        }
        if takes_back && current == 0 {
            return Err(PlanError::NotConfigured.into());
        }
        let mut warnings: Vec<_> =
            lockouts.iter().map(|how| format!("this cuts you off: {how}")).collect();
        warnings.append(&mut plan.warnings);
        let (newest, new) = (history.versions.last(), &mut plan.command.config);
        let (mut version, mut confirm_by) = (current, newest.and_then(|it| it.confirm_by));
        // Comments count, too.
        if !self.is_trial && new.text != newest.map_or("", |it| &it.text) {
            // What builds on a version that waits for its confirmation waits with it.
            let builds_on = self.to.is_partial();
            let own = self.confirm_within.map(|within| at + within);
            (version, confirm_by) = (new.version, own.or(confirm_by.filter(|_| builds_on)));
            if confirm_by.is_some() && version - history.last_confirmed() >= MAX_CONFIG_VERSIONS {
                return Err(PlanError::TooManyUnconfirmed.into());
            }
            (new.author, new.comment, new.confirm_by) = (self.author, self.comment, confirm_by);
        }
        let changes = std::mem::take(&mut plan.changes);
        Ok((
            ConfigOutcome { version, changes, warnings, confirm_by, ..ConfigOutcome::default() },
            plan,
        ))
    }
}
