//! What all changes of the configuration have in common: conditional requests (RFC 9110 section 13), trials, comments.
//!
//! The entity tag of the document, and of each thing in it, is the version of the whole.

use std::net::IpAddr;
use std::time::Duration;

use axum::Json;
use axum::extract::FromRequestParts;
use axum::http::request::Parts;
use axum::http::{HeaderName, header};
use holdline_config::{EditError, PlanError, ThingChange};
use holdline_model::limits::MAX_CONFIG_NOTE_BYTES;
use serde::Deserialize;
use serde_json::Value;
use utoipa::IntoParams;

use super::config::ConfigChangedView;
use crate::cluster_api::{ClusterApiError, ConfigChange, ConfigOutcome, NewConfig};
use crate::metered::RequestSource;
use crate::params::QueryParams;
use crate::problem::kind::{BadRequest, PreconditionFailed};
use crate::view::time;
use crate::{AdminOptions, Caller, Problem};

/// An answer with its entity tag.
pub(super) type Tagged<T> = ([(HeaderName, String); 1], Json<T>);

pub(super) fn tagged<T>(version: u64, body: T) -> Tagged<T> {
    ([(header::ETAG, format!("\"{version}\""))], Json(body))
}

#[derive(Debug, Deserialize, IntoParams)]
#[serde(deny_unknown_fields)]
#[into_params(parameter_in = Query)]
pub(crate) struct ConfigQuery {
    /// Only if this is the version in force
    version: Option<u64>,
    /// Say what would change, and change nothing
    #[serde(default)]
    pub(super) dry_run: bool,
    /// Although it cuts off whoever asks, or removes call detail records
    #[serde(default)]
    force: bool,
    /// Of a PUT of one thing: whether it may be there already; true if not given
    replace: Option<bool>,
    /// Why, for the history
    pub(super) comment: Option<String>,
    /// It is taken back unless it is confirmed within so many seconds
    #[param(minimum = 1, maximum = 86400)]
    pub(super) confirm_within_s: Option<u64>,
}

#[derive(Debug, IntoParams)]
#[into_params(parameter_in = Header)]
pub(crate) struct ConfigHeaders {
    /// Only if this is the ETag still; `*`: only if the thing is there
    #[param(rename = "If-Match", nullable = false)]
    if_match: Option<String>,
    /// `*`: only if the thing is not there
    #[param(rename = "If-None-Match", nullable = false)]
    if_none_match: Option<String>,
}

/// How a change is asked for.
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

impl ChangeRequest {
    /// Makes the change, and says what it changed.
    pub(super) async fn make(
        self,
        mut to: NewConfig,
    ) -> Result<Tagged<ConfigChangedView>, Problem> {
        let expected = self.expected(&mut to).await?;
        let Self { options, query, headers, source, caller } = self;
        if query.confirm_within_s.is_some_and(|within| !(1..=86_400).contains(&within)) {
            return Err(BadRequest::problem("confirm_within_s is out of range", "give 1 to 86400"));
        }
        let comment = query.comment.unwrap_or_default();
        if comment.len() > MAX_CONFIG_NOTE_BYTES {
            return Err(BadRequest::problem(
                "the comment is too long",
                format!("write {MAX_CONFIG_NOTE_BYTES} bytes at most"),
            ));
        }
        let (confirm_within, is_trial) =
            (query.confirm_within_s.map(Duration::from_secs), query.dry_run);
        let (source, author) = (source.filter(|_| !query.force), caller.name.to_string());
        let change =
            ConfigChange { to, expected, author, comment, confirm_within, is_trial, source };
        let outcome = options.api.change_config(change).await.map_err(|error| match error {
            ClusterApiError::ConfigChanged { .. } if headers.if_match.is_some() => unmet(&error),
            ClusterApiError::Config(PlanError::Edit(EditError::Exists(..)))
                if headers.if_none_match.is_some() =>
            {
                unmet(&error)
            }
            error => error.into(),
        })?;
        let ConfigOutcome { version, changes, warnings, confirm_by, index, nodes_behind, rerouted } =
            outcome;
        if let Some(index) = index {
            tracing::info!(
                event = "config.change_requested",
                version,
                index,
                "an administrator changes the configuration"
            );
        }
        if !is_trial {
            caller.did([format!("version {version}")]);
            caller.did(changes.clone());
        }
        let confirm_by = confirm_by.map(time::format);
        let nodes_behind = nodes_behind.into_iter().map(|node| node.0).collect();
        Ok(tagged(
            version,
            ConfigChangedView { version, changes, warnings, confirm_by, nodes_behind, rerouted },
        ))
    }

    /// Whether a PUT may not replace.
    pub(super) fn only_adds(&self) -> bool {
        self.headers.if_none_match.is_some() || self.query.replace == Some(false)
    }

    /// The version that the conditions ask for. A PUT that may not replace becomes an addition.
    async fn expected(&self, to: &mut NewConfig) -> Result<Option<u64>, Problem> {
        let ConfigHeaders { if_match, if_none_match } = &self.headers;
        if self.only_adds() {
            if if_none_match.as_ref().is_none_or(|tag| tag == "*")
                && let NewConfig::Edited(edit) = to
                && let ThingChange::Put(keys) = &mut edit.change
            {
                edit.change = ThingChange::Add(std::mem::take(keys));
            } else {
                return Err(BadRequest::problem(
                    "If-None-Match: * and replace=false are for a PUT of one thing",
                    "use If-Match",
                ));
            }
        }
        match (if_match.as_deref(), to) {
            (None, _) => Ok(self.query.version),
            (Some(_), _) if self.query.version.is_some() => {
                Err(BadRequest::problem("both If-Match and version are given", "give one of them"))
            }
            (Some("*"), NewConfig::Edited(edit)) => {
                let config = self.options.api.config().await?.config;
                edit.section.find(&config.text, &edit.name).map_err(|error| unmet(&error))?;
                Ok(Some(config.version))
            }
            (Some("*"), _) => Ok(None),
            // Versions only grow: of several that were seen, the newest can be in force.
            (Some(tags), _) => {
                let newest = tags
                    .split(',')
                    .filter_map(|tag| tag.trim().trim_matches('"').parse().ok())
                    .max();
                newest.map(Some).ok_or_else(|| unmet(&"If-Match names no version, such as \"7\""))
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
        "GET it again, and make the change for that ETag",
    )
}
