//! The part of [`super::ClusterApi`] for the cluster configuration.

use async_trait::async_trait;
use holdline_api::ReroutedView;
use holdline_config::{ConfigHistory, PlanError, hide_secrets};
use holdline_model::access::AccessRole;
use holdline_model::{ConfigVersion, Millis, Name, NodeId};

use super::{ClusterApiError, ConfigChange};

pub use holdline_config::NewConfig;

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

    /// Returns the configured tenant that `tenant` is probably a misspelling of.
    fn misspelled_tenant(&self, tenant: &Name) -> Option<Name>;

    /// Validates and plans a change, and commits it unless it is a dry run. On return it is active
    /// on all nodes except those in `nodes_behind`.
    async fn change_config(&self, change: ConfigChange) -> Result<ConfigOutcome, ClusterApiError>;

    /// Confirms a version, so that it is not rolled back. See [`super::check_confirmation`].
    async fn confirm_config(&self, version: u64, role: AccessRole) -> Result<u64, ClusterApiError>;
}

/// A configuration version and what it changed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ConfigRevision {
    /// The stored version, with secrets hidden.
    pub config: ConfigVersion,
    /// The changes from the previous version.
    pub changes: Vec<String>,
}

/// The result of a configuration change.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ConfigOutcome {
    /// The version that is now active.
    pub version: u64,
    /// What the change does, one item per line.
    pub changes: Vec<String>,
    /// The destructive effects, which need confirmation.
    pub effects: Vec<String>,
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
