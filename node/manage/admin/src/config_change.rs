//! What all configuration changes share: conditional requests (RFC 9110 section 13), dry runs and
//! comments.
//!
//! The ETag of the document, and of every resource in it, is the configuration version. That of a
//! tenant's row, and of every resource in it, is the row's version.

use std::net::IpAddr;
use std::time::Duration;

use holdline_api::kind::{BadRequest, PreconditionFailed};
use holdline_api::{
    ConfigChangedView, ConfigHeaders, ConfigQuery, Problem, Reply, invalid_keys, time,
};
use holdline_config::{ConfigEdit, EditError, NewConfig, PlanError, ResourceChange};
use holdline_control::{
    ClusterApiError, ConfigChange, ConfigOutcome, Configuration, NewRows, TenantChange, Tenants,
};
use holdline_model::Name;
use holdline_model::limits::MAX_CONFIG_NOTE_BYTES;
use serde_json::Value;

use crate::Caller;
use crate::connection::RequestSource;
use crate::dispatch::Context;

/// The options, preconditions and caller of a configuration change.
#[derive(Clone)]
pub(crate) struct ChangeRequest<'a> {
    configuration: &'a Configuration,
    caller: &'a Caller,
    query: ConfigQuery,
    headers: ConfigHeaders,
    source: Option<IpAddr>,
}

impl<'a> ChangeRequest<'a> {
    pub(crate) fn new(
        configuration: &'a Configuration,
        Context { caller, head, .. }: &'a Context,
        query: ConfigQuery,
    ) -> Self {
        let headers = ConfigHeaders::from(&head.headers);
        let source = head.extensions.get::<RequestSource>().map(|source| source.0.to_canonical());
        Self { configuration, caller, query, headers, source }
    }

    /// Applies the change, or plans it for a dry run. The reply's ETag is the active version.
    pub(crate) async fn make(self, to: NewConfig) -> Result<Reply<ConfigChangedView>, Problem> {
        let view = self.apply(to).await?;
        let version = view.version;
        Ok(Reply::new(view).etag(version))
    }

    /// Like [`Self::make`], for a handler that builds its own reply.
    pub(crate) async fn apply(self, mut to: NewConfig) -> Result<ConfigChangedView, Problem> {
        let expected = self.expected(&mut to).await?;
        let yes = self.is_confirmed();
        let Self { configuration, caller, query, headers, source } = self;
        let comment = query.comment.unwrap_or_default();
        check_bounds(query.confirm_within_s, &comment)?;
        let change = ConfigChange {
            to,
            expected,
            author: caller.name.to_string(),
            role: caller.role,
            comment,
            confirm_within: query.confirm_within_s.map(Duration::from_secs),
            dry_run: query.dry_run,
            yes,
            source,
        };
        let outcome =
            configuration.change(change).await.map_err(|error| problem(error, &headers))?;
        if let Some(index) = outcome.index {
            tracing::info!(
                event = "config.change_requested",
                version = outcome.version,
                index,
                "configuration changed by an administrator"
            );
        }
        if !query.dry_run {
            audit(caller, format!("version {}", outcome.version), &outcome);
        }
        Ok(view(outcome, None))
    }

    /// Like [`Self::apply`], for an edit that is made in the row of `tenant`.
    pub(crate) async fn apply_to_row(
        self,
        tenants: &Tenants,
        tenant: Name,
        mut edit: ConfigEdit,
    ) -> Result<ConfigChangedView, Problem> {
        let Self { caller, query, headers, .. } = &self;
        if query.confirm_within_s.is_some() {
            return Err(BadRequest::problem(
                format!(
                    "this change is made in the row of tenant \"{tenant}\", and a row has no rollback"
                ),
                "omit confirm_within_s (--confirm), and check the change with a dry run instead",
            ));
        }
        let comment = query.comment.as_deref().unwrap_or_default();
        check_bounds(None, comment)?;
        self.forbid_replacing(Some(&mut edit))?;
        let mut expected = self.named_version()?;
        if self.needs_existing() {
            let active = tenants.active().await;
            let row = active.tenants.row(&tenant);
            let text = row.map_or("", |row| &*row.text);
            edit.section.find(text, &edit.name).map_err(|error| unmet(&error))?;
            expected = row.map(|row| row.version);
        }
        let change = TenantChange {
            to: NewRows::Edited { tenant: tenant.clone(), edit },
            expected,
            role: caller.role,
            is_self_service: caller.tenant.is_some(),
            dry_run: query.dry_run,
            yes: self.is_confirmed(),
        };
        let outcome = tenants.change(change).await.map_err(|error| problem(error, headers))?;
        if !query.dry_run {
            let why = if comment.is_empty() { String::new() } else { format!(": {comment}") };
            audit(caller, format!("tenant {tenant}, version {}{why}", outcome.version), &outcome);
        }
        Ok(view(outcome, Some(tenant)))
    }

    /// Plans the change, and fails as [`Self::apply`] would, without applying it.
    pub(crate) async fn check(&self, to: NewConfig) -> Result<(), Problem> {
        let mut trial = self.clone();
        trial.query.dry_run = true;
        let ConfigChangedView { version, effects, .. } = trial.apply(to).await?;
        if effects.is_empty() || self.is_confirmed() {
            return Ok(());
        }
        Err(ClusterApiError::ConfirmationRequired { effects, version: Some(version) }.into())
    }

    /// Requires `version` to be active, unless the caller has named a version. This confirms nothing.
    pub(crate) fn expect_by_default(&mut self, version: u64) {
        if self.query.version.is_none() && self.headers.if_match.is_none() {
            self.query.version = Some(version);
            self.query.yes = false;
        }
    }

    pub(crate) const fn is_dry_run(&self) -> bool {
        self.query.dry_run
    }

    /// Returns whether a PUT must not replace an existing resource.
    pub(crate) fn only_adds(&self) -> bool {
        self.headers.if_none_match.is_some() || self.query.replace == Some(false)
    }

    /// Returns whether the caller has confirmed the destructive effects. They depend on the active
    /// version, so a confirmation must name the one that they were planned against.
    fn is_confirmed(&self) -> bool {
        let names_version = self.query.version.is_some()
            || self.headers.if_match.as_ref().is_some_and(|tags| tags != "*");
        self.query.yes && names_version
    }

    /// Returns the version of the document that the preconditions require. Also turns a PUT that
    /// must not replace into an addition.
    async fn expected(&self, to: &mut NewConfig) -> Result<Option<u64>, Problem> {
        let mut edit = if let NewConfig::Edited(edit) = to { Some(edit) } else { None };
        self.forbid_replacing(edit.as_deref_mut())?;
        let named = self.named_version()?;
        let Some(edit) = edit.filter(|_| self.needs_existing()) else { return Ok(named) };
        let config = self.configuration.active().await?;
        edit.section.find(&config.text, &edit.name).map_err(|error| unmet(&error))?;
        Ok(Some(config.version))
    }

    fn needs_existing(&self) -> bool {
        self.headers.if_match.as_deref() == Some("*")
    }

    /// Turns a PUT that must not replace into an addition.
    fn forbid_replacing(&self, edit: Option<&mut ConfigEdit>) -> Result<(), Problem> {
        if !self.only_adds() {
            return Ok(());
        }
        if self.headers.if_none_match.as_ref().is_none_or(|tag| tag == "*")
            && let Some(edit) = edit
            && let ResourceChange::Put(keys) = &mut edit.change
        {
            edit.change = ResourceChange::Add(std::mem::take(keys));
            return Ok(());
        }
        Err(BadRequest::problem(
            "If-None-Match: * and replace=false apply only to a PUT of one resource",
            "use If-Match",
        ))
    }

    /// Returns the version in the query or in If-Match.
    fn named_version(&self) -> Result<Option<u64>, Problem> {
        match self.headers.if_match.as_deref() {
            None => Ok(self.query.version),
            Some(_) if self.query.version.is_some() => Err(BadRequest::problem(
                "If-Match cannot be combined with version",
                "use only one of them",
            )),
            Some("*") => Ok(None),
            // Versions only increase, so of several ETags only the highest can still be active.
            Some(tags) => {
                let newest = tags
                    .split(',')
                    .filter_map(|tag| tag.trim().trim_matches('"').parse().ok())
                    .max();
                newest
                    .map(Some)
                    .ok_or_else(|| unmet(&"If-Match does not contain a version such as \"7\""))
            }
        }
    }
}

/// Reports a conflict as a failed precondition if the request has one.
fn problem(error: ClusterApiError, headers: &ConfigHeaders) -> Problem {
    match error {
        ClusterApiError::ConfigChanged { .. } | ClusterApiError::TenantChanged { .. }
            if headers.if_match.is_some() =>
        {
            unmet(&error)
        }
        ClusterApiError::Config(PlanError::Edit(EditError::Exists(..)))
            if headers.if_none_match.is_some() =>
        {
            unmet(&error)
        }
        error => error.into(),
    }
}

fn audit(caller: &Caller, heading: String, outcome: &ConfigOutcome) {
    caller.audit([heading]);
    caller.audit(outcome.effects.iter().map(|effect| format!("confirmed: {effect}")));
    caller.audit(outcome.changes.clone());
}

/// Converts a JSON object to a section of the configuration. TOML has no null, so null values are
/// omitted. `example` completes the next step "send, for example, …".
pub(crate) fn section(mut body: Value, example: &str) -> Result<toml::Table, Problem> {
    fn remove_nulls(value: &mut Value) {
        match value {
            Value::Array(items) => items.iter_mut().for_each(remove_nulls),
            Value::Object(fields) => {
                fields.retain(|_, field| !field.is_null());
                fields.values_mut().for_each(remove_nulls);
            }
            _ => {}
        }
    }
    remove_nulls(&mut body);
    serde_json::from_value(body).map_err(|error| {
        BadRequest::problem(invalid_keys(&error), format!("send, for example, {example}"))
    })
}

fn check_bounds(confirm_within_s: Option<u64>, comment: &str) -> Result<(), Problem> {
    if confirm_within_s.is_some_and(|within| !(1..=86_400).contains(&within)) {
        return Err(BadRequest::problem("confirm_within_s is out of range", "give 1 to 86400"));
    }
    if comment.len() > MAX_CONFIG_NOTE_BYTES {
        let next_step = format!("use at most {MAX_CONFIG_NOTE_BYTES} bytes");
        return Err(BadRequest::problem("the comment is too long", next_step));
    }
    Ok(())
}

fn view(outcome: ConfigOutcome, tenant: Option<Name>) -> ConfigChangedView {
    ConfigChangedView {
        tenant,
        version: outcome.version,
        changes: outcome.changes,
        effects: outcome.effects,
        warnings: outcome.warnings,
        confirm_by: outcome.confirm_by.map(time::format),
        nodes_behind: outcome.nodes_behind.into_iter().map(|node| node.0).collect(),
        rerouted: outcome.rerouted,
    }
}

fn unmet(cause: &dyn std::fmt::Display) -> Problem {
    PreconditionFailed::problem(
        cause.to_string(),
        "GET the resource again, and repeat the change with the new ETag",
    )
}
