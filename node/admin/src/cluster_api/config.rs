//! The configuration that all nodes share, as the API reads and changes it.

use std::time::Duration;

use async_trait::async_trait;
use holdline_config::ConfigEdit;
use holdline_model::{ConfigVersion, Millis};

use super::ClusterApiError;

/// The configuration that all nodes share.
#[async_trait]
pub trait ConfigApi: Send + Sync + 'static {
    /// The versions that are kept, the oldest first, without their secrets.
    async fn configs(&self) -> Result<Vec<ConfigFacts>, ClusterApiError>;

    /// Checks a change and says what it does; commits it unless it is a trial. When this returns it is in force here.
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
    /// Who wants it, as they say.
    pub author: String,
    /// Why, as they say.
    pub comment: String,
    /// It is taken back unless it is confirmed within this time.
    pub confirm_within: Option<Duration>,
    /// Nothing is changed.
    pub is_trial: bool,
}

/// What is to be in force.
#[derive(Clone, Debug, PartialEq)]
pub enum NewConfig {
    /// This text.
    Text(String),
    /// That in force, with this change.
    Edited(ConfigEdit),
    /// That of an older version; 0: what each node's own file says.
    Version(u64),
}

/// What became of a change.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ConfigOutcome {
    /// The version in force.
    pub version: u64,
    /// What it changes, a sentence each.
    pub changes: Vec<String>,
    /// What is allowed but probably not meant.
    pub warnings: Vec<String>,
    /// It is taken back unless it is confirmed by then.
    pub confirm_by: Option<Millis>,
}
