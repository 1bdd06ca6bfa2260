//! The versions of the cluster configuration, and the plan for the next one.
//!
//! Planning has no side effects: the caller proposes the plan's command.
//!
//! Invariant: the text of a version fully determines the limits and the CDR retention that are active with it.

#[cfg(test)]
mod fuzz;
#[cfg(test)]
mod tests;

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::path::Path;
use std::sync::Arc;

use holdline_model::limit::{LimitConfig, LimitRequest, Operation};
use holdline_model::{ConfigVersion, Millis, Name, SetConfig, TrunkIdentity};
use holdline_storage::StateReader;

use crate::cipher::{SecretCipher, UndecryptableSecret};
use crate::edit::{self, ConfigEdit, ConfigSection, EditError};
use crate::error::ConfigError;
use crate::load::NAME;
use crate::node_file::Config;
use crate::places::{Places, Position};
use crate::reader::Elsewhere;
use crate::references::NameKind;
use crate::shared::SharedConfig;
use crate::shared::limits::Quotas;
use crate::tenant_table::TenantTable;
use crate::{diff, load, secret};

/// The stored versions of the cluster configuration.
#[derive(Clone, Debug)]
pub struct ConfigHistory {
    /// The retained versions, oldest first. Empty until the cluster is configured.
    pub versions: Vec<Arc<ConfigVersion>>,
    /// Encrypts and decrypts the secrets in these versions.
    pub cipher: SecretCipher,
    /// The rows, whose trunks the document may refer to. Without them, a new version can refer only to
    /// those that the active one does.
    pub tenants: Option<TenantTable>,
}

/// A requested change of the cluster configuration.
#[derive(Clone, Debug, PartialEq)]
pub enum NewConfig {
    /// Replaces the whole document. Omitted sections return to their defaults.
    Text(String),
    /// Adds, changes or removes one resource.
    Edited(ConfigEdit),
    /// Replaces these top-level sections and keeps the others.
    Sections(toml::Table),
    /// Rolls back to the text of an earlier version.
    Version(u64),
}

/// A validated new version and its difference from the active one.
#[derive(Clone, Debug)]
pub struct ConfigPlan {
    /// The command that activates it. The caller fills in author, comment and confirmation deadline.
    pub command: SetConfig,
    pub shared: SharedConfig,
    /// One line per changed resource or section.
    pub changes: Vec<String>,
    /// Settings that are valid but probably unintended.
    pub warnings: Vec<String>,
    /// What the new document lacks: removed resources, and sections that return to their defaults.
    pub removals: Vec<String>,
    /// The top-level sections that differ, such as `trunk` or `limits`.
    pub sections: BTreeSet<String>,
    /// The configuration that it replaces, unless there is none or this binary cannot parse it.
    pub active: Option<SharedConfig>,
}

/// Why a change was rejected.
#[derive(Debug, thiserror::Error)]
pub enum PlanError {
    #[error("{0}")]
    Invalid(#[from] ConfigError),
    #[error("{0}")]
    Edit(#[from] EditError),
    #[error("{0}")]
    Decrypt(#[from] UndecryptableSecret),
    /// Nodes lack something that the new version needs. Each line names a node and the cause.
    #[error("{}", .0.join("\n"))]
    Unusable(Vec<String>),
    /// The version does not exist or is no longer retained.
    #[error("there is no version {0} of the configuration")]
    UnknownVersion(u64),
    /// The change needs a version to edit or to roll back to, and there is none yet.
    #[error(
        "the cluster has no configuration yet: create version 1 with `holdline config apply FILE`, without --confirm"
    )]
    NotConfigured,
}

impl NewConfig {
    /// Returns whether this modifies the active version, as opposed to replacing it.
    #[must_use]
    pub const fn is_partial(&self) -> bool {
        matches!(self, Self::Edited(_) | Self::Sections(_))
    }

    /// Moves the errors of the `completed` document to the lines of the text that was sent. Keeping
    /// the rates of a deck adds lines.
    fn locate(&self, mut error: ConfigError, completed: &str) -> ConfigError {
        if let Self::Text(sent) = self
            && let ConfigError::Invalid(errors) = &mut error
            && sent.lines().count() != completed.lines().count()
        {
            let from = Places::new(completed);
            let to = Places::new(sent);
            for located in errors {
                let found = Position { line: located.line, column: located.column };
                let written = from.up_to(found).find_map(|place| to.position(place));
                Position { line: located.line, column: located.column } = written.unwrap_or(found);
            }
        }
        error
    }
}

impl ConfigHistory {
    /// Reads the history from the local replica. If that is stale, apply rejects the planned command.
    #[must_use]
    pub fn read(config: &Config, state: &StateReader) -> Self {
        let cipher = SecretCipher::new(&config.cluster.key).in_format(state.format());
        Self { versions: state.configs(), cipher, tenants: None }
    }

    /// Returns the active version, or 0 if the cluster has no configuration yet.
    #[must_use]
    pub fn current(&self) -> u64 {
        self.versions.last().map_or(0, |newest| newest.version)
    }

    /// Returns the active version if it awaits confirmation. Without one, the version before it is
    /// restored.
    #[must_use]
    pub fn unconfirmed(&self) -> Option<&ConfigVersion> {
        let [.., _, newest] = self.versions.as_slice() else { return None };
        newest.confirm_by.map(|_| &**newest)
    }

    /// Returns the text of a version, with its secrets encrypted. Version 0 is the empty document.
    ///
    /// # Errors
    /// [`PlanError::UnknownVersion`].
    pub fn text(&self, version: u64) -> Result<&str, PlanError> {
        let kept = self.versions.iter().find(|config| config.version == version);
        let text = kept.map(|config| config.text.as_str()).or((version == 0).then_some(""));
        text.ok_or(PlanError::UnknownVersion(version))
    }

    /// Returns the differences between two versions, one line per resource or section.
    ///
    /// # Errors
    /// [`PlanError::UnknownVersion`].
    pub fn diff(&self, from: u64, to: u64) -> Result<Vec<String>, PlanError> {
        Ok(diff::between(self.text(from)?, self.text(to)?))
    }

    /// Returns the top-level sections in which two versions differ.
    ///
    /// # Errors
    /// A version is not retained, or cannot be decrypted.
    pub fn changed_sections(&self, from: u64, to: u64) -> Result<BTreeSet<String>, PlanError> {
        // A key rotation changes the ciphertext of every secret.
        let from = self.text(from)?;
        let to = self.text(to)?;
        Ok(diff::changed_sections(&self.cipher.decrypt(from)?, &self.cipher.decrypt(to)?))
    }

    /// Validates a change and compares it with the active version.
    ///
    /// # Errors
    /// See [`PlanError`].
    pub fn plan(&self, to: &NewConfig, at: Millis) -> Result<ConfigPlan, PlanError> {
        let path = Path::new(NAME);
        let stored = self.text(self.current())?;
        let before = self.cipher.decrypt(stored)?;
        let active = self.versions.last().and_then(|_| SharedConfig::from_stored(&before).ok());
        let referenced = active.as_ref().map(trunks_of_rows).unwrap_or_default();
        let rows = |kind: &str, name: &str| {
            (kind == "trunk" && referenced.contains(name)) || self.is_in_rows(kind, name)
        };
        let text = self.new_text(to, &before, &rows)?;
        let parsed = SharedConfig::parse(&text, path, Some(&rows));
        let (shared, warnings) = parsed.map_err(|error| to.locate(error, &text))?;
        if let Some(tenants) = &self.tenants
            && let Some(conflict) = tenants.conflict_under(Arc::new(shared.clone()))
        {
            return Err(ConfigError::Conflict(conflict).into());
        }
        let removals = diff::removals(&before, &text, true);
        let sections = diff::changed_sections(&before, &text);
        let text = self.cipher.encrypt(&text);
        load::check_size(&text, path)?;
        let changes = diff::between(stored, &text);
        let Quotas { limits, cdr_keep_ms } = shared.quotas.clone();
        let version = self.current() + 1;
        let author = String::new();
        let comment = String::new();
        let config = ConfigVersion { version, text, at, author, comment, confirm_by: None };
        let trunks = shared.trunks.iter().map(|trunk| TrunkIdentity {
            name: trunk.name.clone(),
            address: trunk.address.to_string().to_ascii_lowercase().into(),
        });
        let profiles =
            shared.profiles.iter().map(|(name, profile)| (name.clone(), profile.terms.clone()));
        let command = SetConfig {
            config,
            limits,
            trunks: trunks.collect(),
            customers: shared.customers.clone(),
            tenants: holdline_model::access::DefinedTenants(shared.defined_names().tenants),
            spend_limits: shared.spend_limits(),
            cdr_keep_ms,
            sinks: shared.sinks.iter().map(|sink| (sink.name.clone(), sink.start)).collect(),
            webhooks: shared.webhooks.iter().map(|webhook| webhook.filter.clone()).collect(),
            profiles: profiles.collect(),
            deck_currencies: shared.deck_currencies(),
            tenant_revision: None,
            if_unconfirmed: false,
            at,
        };
        Ok(ConfigPlan { command, shared, changes, warnings, removals, sections, active })
    }

    /// Returns whether a stored row has a trunk or a domain, or is billed by a `sell_deck`.
    fn is_in_rows(&self, kind: &str, name: &str) -> bool {
        let Some(tenants) = &self.tenants else { return false };
        match kind {
            "trunk" => !tenants.stored_with(ConfigSection::Trunk, name).is_empty(),
            "domain" => !tenants.stored_with(ConfigSection::Domain, name).is_empty(),
            // It is checked only for a deck that nothing in the document uses.
            "sell_deck" => (tenants.rows(None).filter_map(|row| row.tenant()))
                .any(|tenant| tenant.rating.decks().any(|deck| deck.as_str() == name)),
            _ => false,
        }
    }

    /// Returns the new document. Both it and `before` have their secrets in plaintext.
    fn new_text(
        &self,
        to: &NewConfig,
        before: &str,
        rows: Elsewhere<'_>,
    ) -> Result<String, PlanError> {
        match to {
            // An edit that created version 1 would prevent `cluster.initial_config` from being applied.
            _ if to.is_partial() && self.versions.is_empty() => Err(PlanError::NotConfigured),
            NewConfig::Text(text) => {
                load::reject_empty(text, Path::new(NAME))?;
                let text = restore_secrets(text, before, rows)?;
                Ok(edit::keep_rates(text, before)?)
            }
            NewConfig::Edited(edit) => Ok(restore_secrets(&edit.apply(before)?, before, rows)?),
            NewConfig::Sections(sections) => Ok(edit::replace_sections(before, sections)?),
            NewConfig::Version(0) => Err(PlanError::UnknownVersion(0)),
            NewConfig::Version(version) => Ok(self.cipher.decrypt(self.text(*version)?)?),
        }
    }
}

impl ConfigPlan {
    /// Describes how this plan would lock out an API client at `source` that is connected to a node in `pop`.
    #[must_use]
    pub fn lockouts(&self, source: IpAddr, pop: &str) -> Vec<String> {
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
        let before = self.active.as_ref().and_then(|active| bottleneck(&active.quotas.limits));
        let minimum = before.map_or(MIN_API_REQUESTS_PER_HOUR, |(per_hour, _)| {
            per_hour.min(MIN_API_REQUESTS_PER_HOUR)
        });
        let starved = bottleneck(&self.command.limits).filter(|(per_hour, _)| *per_hour < minimum);
        let starved = starved.map(|(per_hour, class)| {
            format!("limit class \"{class}\" allows your address {source} only {per_hour} API requests per hour")
        });
        let is_known =
            |shared: &SharedConfig| shared.sources().iter().any(|prefix| prefix.contains(source));
        // A loopback client is on the node or behind a tunnel, so its real address is unknown.
        let becomes_unknown = !source.is_loopback()
            && !is_known(&self.shared)
            && self.active.as_ref().is_some_and(is_known);
        let unknown = becomes_unknown.then(|| {
            format!("your address {source} would no longer belong to a trunk or be in protection.allow, so its SIP traffic would come from an unknown source")
        });
        starved.into_iter().chain(unknown).collect()
    }
}

/// Returns the trunks that a document names but does not define.
fn trunks_of_rows(document: &SharedConfig) -> BTreeSet<Name> {
    let unknown = document.unknown_names(&document.defined_names()).into_iter();
    let trunks = unknown.filter(|reference| reference.kind == NameKind::Trunk);
    trunks.map(|reference| reference.name).collect()
}

/// Fills in the secrets that `text` leaves unchanged. If one does not exist, the error includes all
/// other errors of the document.
fn restore_secrets(text: &str, before: &str, rows: Elsewhere<'_>) -> Result<String, ConfigError> {
    let (text, mut errors) = secret::restore_secrets(text, before, Path::new(NAME));
    if errors.is_empty() {
        return Ok(text);
    }
    if let Err(ConfigError::Invalid(more)) = SharedConfig::parse(&text, Path::new(NAME), Some(rows))
    {
        errors.extend(more);
        errors.sort_by_key(|error| error.line);
    }
    Err(ConfigError::Invalid(errors))
}

/// An API rate below this (one request per second) counts as a lockout.
const MIN_API_REQUESTS_PER_HOUR: u64 = 3_600;
