//! The part of [`super::ClusterApi`] for the cluster configuration.

use std::net::IpAddr;
use std::time::Duration;

use async_trait::async_trait;
pub use holdline_config::NewConfig;
use holdline_config::{ConfigHistory, ConfigPlan, PlanError, hide_secrets};
use holdline_model::limits::MAX_CONFIG_VERSIONS;
use holdline_model::{ConfigVersion, Millis, Name, NodeId};

use super::ClusterApiError;
use crate::view::ReroutedView;

/// Reads and changes the cluster configuration.
#[async_trait]
pub trait ConfigApi: Send + Sync + 'static {
    /// Returns the retained versions, oldest first, with secrets hidden.
    async fn configs(&self) -> Result<Vec<ConfigRevision>, ClusterApiError>;

    /// Returns the active version, with secrets hidden.
    async fn config(&self) -> Result<ConfigRevision, ClusterApiError>;

    /// Describes the differences between two versions, one per line. `to` defaults to the active
    /// version.
    async fn config_diff(&self, from: u64, to: Option<u64>)
    -> Result<Vec<String>, ClusterApiError>;

    /// Returns the tenant of a domain's users, if one is configured.
    fn tenant_of_domain(&self, domain: &str) -> Option<Name>;

    /// Validates and plans a change, and commits it unless it is a dry run. On return it is active
    /// on all nodes except those in `nodes_behind`.
    async fn change_config(&self, change: ConfigChange) -> Result<ConfigOutcome, ClusterApiError>;

    /// Confirms a version, so that it is not rolled back.
    async fn confirm_config(&self, version: u64) -> Result<u64, ClusterApiError>;
}

/// A configuration version and what it changed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ConfigRevision {
    /// The stored version, with secrets hidden.
    pub config: ConfigVersion,
    /// The changes from the previous version.
    pub changes: Vec<String>,
}

/// A requested configuration change.
#[derive(Clone, Debug, PartialEq)]
pub struct ConfigChange {
    /// The new configuration.
    pub to: NewConfig,
    /// Reject the change unless this is the active version.
    pub expected: Option<u64>,
    /// The name of the requesting token.
    pub author: String,
    /// The author's comment for the history.
    pub comment: String,
    /// Roll the change back unless it is confirmed within this time.
    pub confirm_within: Option<Duration>,
    /// Only plan the change.
    pub dry_run: bool,
    /// The client's address, which the change must not lock out unless it rolls back automatically.
    /// `None` forces the change, even if it purges CDRs.
    pub source: Option<IpAddr>,
}

/// The result of a configuration change.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ConfigOutcome {
    /// The version that is now active.
    pub version: u64,
    /// What the change does, one item per line.
    pub changes: Vec<String>,
    /// Settings that are valid but probably unintended.
    pub warnings: Vec<String>,
    /// The deadline for confirming the version, if it needs confirmation.
    pub confirm_by: Option<Millis>,
    /// The log index of the change; `None` if nothing was committed.
    pub index: Option<u64>,
    /// Members that have not yet reported the new version as active.
    pub nodes_behind: Vec<NodeId>,
    /// For a dry run, how the last hour's calls would have been routed differently.
    pub rerouted: Option<ReroutedView>,
}

impl ConfigRevision {
    /// Returns one version of the history.
    ///
    /// # Errors
    /// Fails if the version is no longer retained.
    pub fn of(history: &ConfigHistory, version: u64) -> Result<Self, PlanError> {
        let text = hide_secrets(history.text(version)?);
        let kept = history.versions.iter().find(|config| config.version == version);
        let config = kept.map(|config| (**config).clone()).unwrap_or_default();
        // The oldest retained version has no predecessor to compare with.
        let changes = history.diff(version.saturating_sub(1), version).unwrap_or_default();
        Ok(Self { config: ConfigVersion { text, ..config }, changes })
    }

    /// Returns all retained versions.
    ///
    /// # Errors
    /// See [`ConfigRevision::of`].
    pub fn all(history: &ConfigHistory) -> Result<Vec<Self>, PlanError> {
        history.versions.iter().map(|config| Self::of(history, config.version)).collect()
    }
}

impl ConfigChange {
    /// Returns an unconditional change.
    #[must_use]
    pub fn new(to: NewConfig) -> Self {
        let (author, comment) = (String::new(), String::new());
        Self {
            to,
            expected: None,
            author,
            comment,
            confirm_within: None,
            dry_run: false,
            source: None,
        }
    }

    /// Plans the change on a node in `pop`. If the outcome has a new version, the caller must
    /// commit the plan's command.
    ///
    /// # Errors
    /// Fails if the change was made for another version, is invalid, or would lock its author out.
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
        let (lockouts, rolls_back) = (lockouts.unwrap_or_default(), self.confirm_within.is_some());
        if !lockouts.is_empty() && !self.dry_run && !rolls_back {
            return Err(ClusterApiError::Lockout(lockouts));
        }
        let is_guarded = self.source.is_some() && !self.dry_run && !rolls_back;
        if is_guarded && plan.shortens_retention {
            return Err(PlanError::LosesRecords(plan.command.cdr_keep_ms).into());
        }
        if rolls_back && current == 0 {
            return Err(PlanError::NotConfigured.into());
        }
        let mut warnings: Vec<_> =
            lockouts.iter().map(|how| format!("this change would lock you out: {how}")).collect();
        warnings.append(&mut plan.warnings);
        let (newest, new) = (history.versions.last(), &mut plan.command.config);
        let (mut version, mut confirm_by) = (current, newest.and_then(|it| it.confirm_by));
        // The text is compared, so that an edit to a comment also creates a version.
        if !self.dry_run && new.text != newest.map_or("", |it| &it.text) {
            // An edit on top of an unconfirmed version inherits its deadline.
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
