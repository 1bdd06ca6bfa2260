//! What all configuration changes share: conditional requests (RFC 9110 section 13), dry runs and
//! comments.
//!
//! The ETag of the document, and of every resource in it, is the configuration version.

use std::net::IpAddr;
use std::time::Duration;

use axum::Json;
use axum::extract::FromRequestParts;
use axum::http::request::Parts;
use axum::http::{HeaderName, header};
use holdline_api::kind::{BadRequest, PreconditionFailed};
use holdline_api::{ConfigChangedView, ConfigQuery, Problem, time};
use holdline_config::{EditError, NewConfig, PlanError, ResourceChange};
use holdline_control::{ClusterApiError, ConfigChange, ConfigOutcome};
use holdline_model::limits::MAX_CONFIG_NOTE_BYTES;
use serde_json::Value;
use utoipa::IntoParams;

use crate::connection::RequestSource;
use crate::params::QueryParams;
use crate::{AdminOptions, Caller};

/// A response with an ETag.
pub(super) type Tagged<T> = ([(HeaderName, String); 1], Json<T>);

pub(super) fn tagged<T>(version: u64, body: T) -> Tagged<T> {
    ([(header::ETAG, format!("\"{version}\""))], Json(body))
}

#[derive(Debug, IntoParams)]
#[into_params(parameter_in = Header)]
pub(crate) struct ConfigHeaders {
    /// Only if the ETag still matches; with `*`, only if the resource exists
    #[param(rename = "If-Match", nullable = false)]
    if_match: Option<String>,
    /// With `*`, only if the resource does not exist
    #[param(rename = "If-None-Match", nullable = false)]
    if_none_match: Option<String>,
}

/// The options, preconditions and caller of a configuration change.
pub(crate) struct ChangeRequest {
    options: AdminOptions,
    pub(super) query: ConfigQuery,
    headers: ConfigHeaders,
    source: Option<IpAddr>,
    caller: Caller,
}

impl FromRequestParts<AdminOptions> for ChangeRequest {
    type Rejection = Problem;

    async fn from_request_parts(
        parts: &mut Parts,
        options: &AdminOptions,
    ) -> Result<Self, Problem> {
        let QueryParams(query) = QueryParams::from_request_parts(parts, options).await?;
        let text = |name| Some(parts.headers.get(name)?.to_str().unwrap_or_default().to_owned());
        let headers = ConfigHeaders {
            if_match: text(header::IF_MATCH),
            if_none_match: text(header::IF_NONE_MATCH),
        };
        let source = parts.extensions.get::<RequestSource>().map(|it| it.0.to_canonical());
        let caller = Caller::from_request_parts(parts, options).await?;
        Ok(Self { options: options.clone(), query, headers, source, caller })
    }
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

impl ChangeRequest {
    /// Applies the change, or plans it for a dry run.
    pub(super) async fn make(
        self,
        mut to: NewConfig,
    ) -> Result<Tagged<ConfigChangedView>, Problem> {
        let expected = self.expected(&mut to).await?;
        let yes = self.is_confirmed();
        let Self { options, query, headers, source, caller } = self;
        let comment = query.comment.unwrap_or_default();
        check_bounds(query.confirm_within_s, &comment)?;
        let (confirm_within, dry_run) =
            (query.confirm_within_s.map(Duration::from_secs), query.dry_run);
        let (author, role) = (caller.name.to_string(), caller.role);
        let change = ConfigChange {
            to,
            expected,
            author,
            role,
            comment,
            confirm_within,
            dry_run,
            yes,
            source,
        };
        let outcome = options.api.change_config(change).await.map_err(|error| match error {
            ClusterApiError::ConfigChanged { .. } if headers.if_match.is_some() => unmet(&error),
            ClusterApiError::Config(PlanError::Edit(EditError::Exists(..)))
                if headers.if_none_match.is_some() =>
            {
                unmet(&error)
            }
            error => error.into(),
        })?;
        let ConfigOutcome {
            version,
            changes,
            effects,
            warnings,
            confirm_by,
            index,
            nodes_behind,
            rerouted,
        } = outcome;
        if let Some(index) = index {
            tracing::info!(
                event = "config.change_requested",
                version,
                index,
                "configuration changed by an administrator"
            );
        }
        if !dry_run {
            caller.audit([format!("version {version}")]);
            caller.audit(effects.iter().map(|effect| format!("confirmed: {effect}")));
            caller.audit(changes.clone());
        }
        let confirm_by = confirm_by.map(time::format);
        let nodes_behind = nodes_behind.into_iter().map(|node| node.0).collect();
        Ok(tagged(
            version,
            ConfigChangedView {
                version,
                changes,
                effects,
                warnings,
                confirm_by,
                nodes_behind,
                rerouted,
            },
        ))
    }

    /// Returns whether the caller has confirmed the destructive effects. They depend on the active
    /// version, so a confirmation must name the one that they were planned against.
    pub(super) fn is_confirmed(&self) -> bool {
        let names_version = self.query.version.is_some()
            || self.headers.if_match.as_ref().is_some_and(|tags| tags != "*");
        self.query.yes && names_version
    }

    /// Requires `version` to be active, unless the caller has named a version. This confirms nothing.
    pub(super) fn expect_by_default(&mut self, version: u64) {
        if self.query.version.is_none() && self.headers.if_match.is_none() {
            (self.query.version, self.query.yes) = (Some(version), false);
        }
    }

    /// Returns whether a PUT must not replace an existing resource.
    pub(super) fn only_adds(&self) -> bool {
        self.headers.if_none_match.is_some() || self.query.replace == Some(false)
    }

    /// Returns the version that the preconditions require. Also turns a PUT that must not replace
    /// into an addition.
    async fn expected(&self, to: &mut NewConfig) -> Result<Option<u64>, Problem> {
        let ConfigHeaders { if_match, if_none_match } = &self.headers;
        if self.only_adds() {
            if if_none_match.as_ref().is_none_or(|tag| tag == "*")
                && let NewConfig::Edited(edit) = to
                && let ResourceChange::Put(keys) = &mut edit.change
            {
                edit.change = ResourceChange::Add(std::mem::take(keys));
            } else {
                return Err(BadRequest::problem(
                    "If-None-Match: * and replace=false apply only to a PUT of one resource",
                    "use If-Match",
                ));
            }
        }
        match (if_match.as_deref(), to) {
            (None, _) => Ok(self.query.version),
            (Some(_), _) if self.query.version.is_some() => Err(BadRequest::problem(
                "If-Match cannot be combined with version",
                "use only one of them",
            )),
            (Some("*"), NewConfig::Edited(edit)) => {
                let config = self.options.api.config().await?;
                edit.section.find(&config.text, &edit.name).map_err(|error| unmet(&error))?;
                Ok(Some(config.version))
            }
            (Some("*"), _) => Ok(None),
            // Versions only increase, so of several ETags only the highest can still be active.
            (Some(tags), _) => {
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

/// Converts a JSON object to a section of the configuration. TOML has no null, so null values are omitted.
pub(super) fn section(body: &[u8], example: &str) -> Result<toml::Table, Problem> {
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
    let section = serde_json::from_slice(body).and_then(|mut value| {
        remove_nulls(&mut value);
        serde_json::from_value(value)
    });
    section.map_err(|error| {
        let detail = format!("the body is not a JSON object of configuration keys: {error}");
        BadRequest::problem(detail, format!("send, for example, {example}"))
    })
}

fn unmet(cause: &dyn std::fmt::Display) -> Problem {
    PreconditionFailed::problem(
        cause.to_string(),
        "GET the resource again, and repeat the change with the new ETag",
    )
}
