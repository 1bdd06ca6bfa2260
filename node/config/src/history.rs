//! The versions of the cluster's configuration as one node has them, and the plan for the next. Without side effects:
//! whoever has a plan proposes its command.
//!
//! Invariant: the text of a version says which limits and which retention are in force with it.

#[cfg(test)]
mod fuzz;
#[cfg(test)]
mod tests;

use std::net::IpAddr;
use std::path::Path;
use std::sync::Arc;

use holdline_model::limit::{LimitConfig, LimitRequest, Operation};
use holdline_model::{ConfigVersion, Millis, SetConfig};
use holdline_storage::{StateError, StateReader};

use super::limits::{Quotas, write_time};
use super::{
    Config, ConfigEdit, ConfigError, ConfigSeal, EditError, ForeignSecret, SharedConfig, changes,
    secret,
};

/// What a change starts from.
#[derive(Clone, Debug)]
pub struct ConfigHistory {
    /// Those that are kept, the oldest first.
    pub versions: Vec<Arc<ConfigVersion>>,
    /// What counts where a version has no text: [`Config::document`].
    pub of_node: String,
    /// Opens the secrets of all of these.
    pub seal: ConfigSeal,
    /// Limits and retention in force.
    pub quotas: Quotas,
    /// The version of those limits.
    pub limits_version: u64,
    /// The version of that retention.
    pub retention_version: u64,
}

/// What is to be in force.
#[derive(Clone, Debug, PartialEq)]
pub enum NewConfig {
    /// This text. Limits, emergency numbers and retention stay if it has no section for them.
    Text(String),
    /// That in force, with this change.
    Edited(ConfigEdit),
    /// That of an older version; 0: what each node's own file says.
    Version(u64),
    /// That in force, with these limits and this retention.
    Quotas(Quotas),
}

/// A new version, checked and held against what is in force.
#[derive(Clone, Debug)]
pub struct ConfigPlan {
    /// What puts it in force; without author, comment and time to confirm.
    pub command: SetConfig,
    /// What it says.
    pub shared: SharedConfig,
    /// What it changes, a sentence each.
    pub changes: Vec<String>,
    /// What is allowed but probably not meant.
    pub warnings: Vec<String>,
}

/// Why there is no plan.
#[derive(Debug, thiserror::Error)]
pub enum PlanError {
    /// The new text has faults.
    #[error("{0}")]
    Faulty(#[from] ConfigError),
    /// A thing is not changed.
    #[error("{0}")]
    Edit(#[from] EditError),
    /// A secret cannot be opened.
    #[error("{0}")]
    Sealed(#[from] ForeignSecret),
    /// A version is not kept, or never was.
    #[error("there is no version {0} of the configuration")]
    UnknownVersion(u64),
    /// As from a pipe whose first command has failed.
    #[error("the text is empty, and would remove every trunk and route")]
    Empty,
    /// No version says what limits and retention were before.
    #[error(
        "limits and retention cannot be taken back before the cluster has a configuration: apply one without them first"
    )]
    NoWayBack,
    /// The version that is to come back would not be kept.
    #[error("too many versions wait for a confirmation: confirm them or roll them back first")]
    TooManyUnconfirmed,
    /// It shortens the retention, which its author may not have noticed.
    #[error(
        "call detail records older than {} would be removed for good: insist with --force (force=true)",
        write_time(*.0)
    )]
    LosesRecords(u64),
}

impl ConfigHistory {
    /// What a node has. If an entry is applied meanwhile, apply refuses what is planned from it.
    ///
    /// # Errors
    /// The limits cannot be read.
    pub fn read(config: &Config, state: &StateReader) -> Result<Self, StateError> {
        let (versions, keeping) = (state.configs(), state.cdr_keeping());
        let limits = state.limits(|table| Arc::clone(table.settings()))?;
        Ok(Self {
            versions,
            of_node: config.document.clone(),
            seal: ConfigSeal::new(&config.cluster.key),
            quotas: Quotas { limits: limits.config.clone(), cdr_keep_ms: keeping.keep_ms },
            limits_version: limits.version,
            retention_version: keeping.version,
        })
    }

    /// The version in force; 0 if there never was one.
    #[must_use]
    pub fn current(&self) -> u64 {
        self.versions.last().map_or(0, |newest| newest.version)
    }

    /// Whether the cluster has a configuration, so that the nodes' files do not count.
    #[must_use]
    pub fn is_shared(&self) -> bool {
        self.versions.last().is_some_and(|newest| !newest.text.is_empty())
    }

    /// What comes back unless the newest version is confirmed: the last one that waited for nobody.
    #[must_use]
    pub fn last_confirmed(&self) -> u64 {
        let confirmed = self.versions.iter().rfind(|config| config.confirm_by.is_none());
        let oldest = self.versions.first().filter(|oldest| oldest.version > 1);
        confirmed.or(oldest).map_or(0, |config| config.version)
    }

    /// Whether that is each node's own file, which says nothing of limits and retention.
    #[must_use]
    pub fn falls_back_to_files(&self) -> bool {
        self.stored(self.last_confirmed()).is_ok_and(str::is_empty)
    }

    /// Whether a retention would remove records that the one in force keeps.
    #[must_use]
    pub const fn keeps_longer_than(&self, cdr_keep_ms: u64) -> bool {
        let kept_ms = self.quotas.cdr_keep_ms;
        cdr_keep_ms != 0 && (kept_ms == 0 || cdr_keep_ms < kept_ms)
    }

    /// What a version says, its secrets sealed.
    ///
    /// # Errors
    /// [`PlanError::UnknownVersion`].
    pub fn text(&self, version: u64) -> Result<String, PlanError> {
        match self.stored(version)? {
            "" if !self.is_shared() => Ok(self.quotas.complete(&self.of_node)?.0),
            "" => Ok(self.of_node.clone()),
            text => Ok(text.to_owned()),
        }
    }

    fn stored(&self, version: u64) -> Result<&str, PlanError> {
        let kept = self.versions.iter().find(|config| config.version == version);
        let text = kept.map(|config| config.text.as_str()).or((version == 0).then_some(""));
        text.ok_or(PlanError::UnknownVersion(version))
    }

    /// The first version, of `--bootstrap`. Nobody sees its plan: so limits, emergency numbers and retention that an
    /// older cluster has set stay.
    ///
    /// # Errors
    /// See [`PlanError`].
    pub fn first(&self) -> Result<NewConfig, PlanError> {
        let text = self.seal.open(&self.of_node)?;
        Ok(NewConfig::Text(self.quotas.write(&text, &Quotas::default())?))
    }

    /// What differs between two versions, a sentence each.
    ///
    /// # Errors
    /// [`PlanError::UnknownVersion`].
    pub fn diff(&self, from: u64, to: u64) -> Result<Vec<String>, PlanError> {
        Ok(changes::between(&self.text(from)?, &self.text(to)?))
    }

    /// Checks a change, and says what it does.
    ///
    /// # Errors
    /// See [`PlanError`].
    pub fn plan(&self, to: &NewConfig, at: Millis) -> Result<ConfigPlan, PlanError> {
        let before = self.text(self.current())?;
        let mut warnings = Vec::new();
        let text = self.new_text(to, &self.seal.open(&before)?, &mut warnings)?;
        let (shared, more) = SharedConfig::from_toml(&text, Path::new(NAME))?;
        warnings.extend(more);
        let mut text = self.seal.seal(&text);
        let changes = changes::between(&before, &text);
        // An empty text stands for the nodes' files, and for nothing else.
        if matches!(to, NewConfig::Version(version) if self.stored(*version)?.is_empty()) {
            text.clear();
        } else if text.is_empty() {
            text.push('\n');
        }
        let Quotas { limits, cdr_keep_ms } = shared.quotas.clone();
        if self.keeps_longer_than(cdr_keep_ms) {
            let time = write_time(cdr_keep_ms);
            warnings.push(format!(
                "call detail records older than {time} are removed: no rollback brings them back"
            ));
        }
        let (version, author, comment) = (self.current() + 1, String::new(), String::new());
        let command = SetConfig {
            config: ConfigVersion { version, text, at, author, comment, confirm_by: None },
            limits,
            limits_seen: self.limits_version,
            cdr_keep_ms,
            retention_seen: self.retention_version,
            if_unconfirmed: false,
        };
        Ok(ConfigPlan { command, shared, changes, warnings })
    }

    /// In clear, as `before` is.
    fn new_text(
        &self,
        to: &NewConfig,
        before: &str,
        warnings: &mut Vec<String>,
    ) -> Result<String, PlanError> {
        let path = Path::new(NAME);
        match to {
            NewConfig::Text(text) if text.trim().is_empty() => Err(PlanError::Empty),
            NewConfig::Text(text) => {
                let text = secret::restore_secrets(text, before, path)?;
                let text = super::deck::keep_rates(text, before)?;
                let (text, kept) = match self.quotas.complete(&text) {
                    // Whoever reads it tells all its faults.
                    Err(EditError::Malformed(_)) => return Ok(text),
                    completed => completed?,
                };
                warnings.extend(kept.iter().map(|name| {
                    format!("there is no [{name}], so that in force stays; an empty [{name}] means the defaults")
                }));
                Ok(text)
            }
            NewConfig::Edited(edit) => {
                if !self.is_shared() {
                    warnings.push("the cluster had no configuration: it begins with this node's file, and no node's file counts any more".to_owned());
                }
                Ok(secret::restore_secrets(&edit.apply(before)?, before, path)?)
            }
            NewConfig::Version(version) => match self.stored(*version)? {
                "" => Ok(self.quotas.complete(&self.seal.open(&self.of_node)?)?.0),
                text => Ok(self.seal.open(text)?),
            },
            NewConfig::Quotas(quotas) => Ok(quotas.write(before, &self.quotas)?),
        }
    }

    /// How a plan would cut off whoever asks from `source` at a node of `pop`, a sentence each.
    #[must_use]
    pub fn lockouts(&self, plan: &ConfigPlan, source: IpAddr, pop: &str) -> Vec<String> {
        let request = LimitRequest {
            operation: Operation::Api,
            pop,
            tenant: "",
            trunk: "",
            source,
            caller: "",
            called: "",
        };
        let bottleneck = |limits: &LimitConfig| {
            let plan = holdline_limit::check(limits).ok()?;
            plan.bottleneck(&request).map(|(per_hour, class)| (per_hour, class.clone()))
        };
        let least =
            bottleneck(&self.quotas.limits).map_or(LEAST_PER_HOUR, |it| it.0.min(LEAST_PER_HOUR));
        let starved = bottleneck(&plan.command.limits).filter(|it| it.0 < least);
        let starved = starved.map(|(per_hour, class)| {
            format!("class \"{class}\" of the limits leaves your address {source} {per_hour} requests of this API an hour")
        });
        let knows =
            |shared: &SharedConfig| shared.sources().iter().any(|block| block.contains(source));
        let knew = || {
            let text = self.seal.open(&self.text(self.current()).ok()?).ok()?;
            Some(knows(&SharedConfig::from_toml(&text, Path::new(NAME)).ok()?.0))
        };
        // Who asks over loopback is on the node, or behind a tunnel: where he calls from is not known.
        let is_stranger = !source.is_loopback() && !knows(&plan.shared) && knew() == Some(true);
        let stranger = is_stranger.then(|| {
            format!("your address {source} is no trunk's any more and not in protection.allow: its SIP is a stranger's")
        });
        starved.into_iter().chain(stranger).collect()
    }
}

/// What errors call the text.
const NAME: &str = "configuration";

/// With fewer requests nobody can work.
const LEAST_PER_HOUR: u64 = 3_600;
