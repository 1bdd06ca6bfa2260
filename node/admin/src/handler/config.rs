//! `GET` and `PUT /v1/config`, its versions, `POST /v1/config/confirm`: the configuration that all nodes share, as one
//! document. A change names the version that it was made for, so that two administrators do not undo each other's.

use axum::Json;
use axum::extract::State;
use holdline_model::ConfigVersion;
use serde::{Deserialize, Serialize};
use utoipa::{IntoParams, ToSchema};

use super::config_change::{ChangeRequest, ConfigHeaders, ConfigQuery, Tagged, tagged};
use crate::cluster_api::{ConfigFacts, NewConfig};
use crate::params::{QueryParams, RequestBody};
use crate::problem::kind::{
    BadRequest, ConfigChanged, FaultyConfig, Lockout, NotFound, PreconditionFailed,
};
use crate::view::time::{self, Timestamp};
use crate::view::{PageView, ReroutedView};
use crate::{AdminOptions, Caller, Problem};

/// A version of the configuration that all nodes share.
#[derive(Clone, Debug, Default, Serialize, Deserialize, ToSchema)]
pub struct ConfigView {
    /// The version number; 0 if the cluster has no configuration yet.
    pub version: u64,
    /// When it came into force.
    pub at: Option<Timestamp>,
    /// The name of the token that made it; `holdline`: the cluster itself.
    pub author: String,
    /// Why, as they said.
    pub comment: String,
    /// It is taken back unless it is confirmed by then.
    pub confirm_by: Option<Timestamp>,
    /// What it changed, a sentence each.
    pub changes: Vec<String>,
    /// TOML; passwords read `<unchanged>`, and stay when they are sent back so.
    pub text: String,
}

/// What becomes of a change.
#[derive(Clone, Debug, Serialize, Deserialize, ToSchema)]
pub struct ConfigChangedView {
    /// The version in force.
    pub version: u64,
    /// What is changed, a sentence each; empty if nothing is.
    pub changes: Vec<String>,
    /// What is allowed but probably not meant.
    pub warnings: Vec<String>,
    /// It is taken back unless it is confirmed by then.
    pub confirm_by: Option<Timestamp>,
    /// Members that have not said that they act by it. They do when they have caught up.
    pub nodes_behind: Vec<u64>,
    /// Of a trial: how many calls of the last hour would have gone elsewhere.
    pub rerouted: Option<ReroutedView>,
}

/// What differs between two versions.
#[derive(Clone, Debug, Serialize, Deserialize, ToSchema)]
pub struct ConfigDiffView {
    /// A sentence each.
    pub changes: Vec<String>,
}

impl ConfigView {
    fn new(facts: ConfigFacts) -> Self {
        let ConfigVersion { version, text, at, author, comment, confirm_by } = facts.config;
        let (at, confirm_by) =
            ((version > 0).then(|| time::format(at)), confirm_by.map(time::format));
        Self { version, at, author, comment, confirm_by, changes: facts.changes, text }
    }
}

/// The configuration that all nodes share
#[utoipa::path(
    get, path = "/v1/config", operation_id = "getConfig", tag = "configuration",
    responses((status = 200, description = "The version in force", body = ConfigView, headers(
        ("etag" = String, description = "The version, for If-Match"),
    ))),
)]
pub(crate) async fn show(
    State(options): State<AdminOptions>,
) -> Result<Tagged<ConfigView>, Problem> {
    let view = ConfigView::new(options.api.config().await?);
    Ok(tagged(view.version, view))
}

/// Its versions, the newest first
#[utoipa::path(
    get, path = "/v1/config/versions", operation_id = "listConfigVersions", tag = "configuration",
    responses((status = 200, description = "Those that are kept", body = PageView<ConfigView>)),
)]
pub(crate) async fn versions(
    State(options): State<AdminOptions>,
) -> Result<Json<PageView<ConfigView>>, Problem> {
    let versions = options.api.configs().await?.into_iter().rev();
    Ok(Json(PageView { items: versions.map(ConfigView::new).collect(), next: None }))
}

#[derive(Debug, Deserialize, IntoParams)]
#[serde(deny_unknown_fields)]
#[into_params(parameter_in = Query)]
pub(crate) struct DiffQuery {
    /// The older version; 0 is the empty document
    #[param(example = 0)]
    from: u64,
    /// The newer one; without it that in force
    to: Option<u64>,
}

/// What differs between two versions
#[utoipa::path(
    get, path = "/v1/config/diff", operation_id = "diffConfig", tag = "configuration", params(DiffQuery),
    responses((status = 200, description = "In sentences", body = ConfigDiffView), BadRequest, NotFound),
)]
pub(crate) async fn diff(
    State(options): State<AdminOptions>,
    QueryParams(query): QueryParams<DiffQuery>,
) -> Result<Json<ConfigDiffView>, Problem> {
    Ok(Json(ConfigDiffView { changes: options.api.config_diff(query.from, query.to).await? }))
}

/// A new version.
#[derive(Clone, Debug, Default, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct ConfigBody {
    /// TOML, see docs/configuration.md; or `rollback_to`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub text: Option<String>,
    /// The text of this older version.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub rollback_to: Option<u64>,
    /// Why.
    #[serde(default)]
    pub comment: String,
    /// It is taken back unless it is confirmed within so many seconds.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(minimum = 1, maximum = 86400)]
    pub confirm_within_s: Option<u64>,
}

/// Put a new version in force, on all nodes with the next call; calls that are up stay as they are
#[utoipa::path(
    put, path = "/v1/config", operation_id = "setConfig", tag = "configuration",
    params(ConfigQuery, ConfigHeaders),
    request_body(content = ConfigBody, example = json!({
        "text": "[[trunk]]\nname = \"carrier-c\"\naddress = \"192.0.2.30:5060\"\n",
        "comment": "a new carrier",
    })),
    responses(
        (status = 200, description = "What it changes", body = ConfigChangedView),
        BadRequest, NotFound, ConfigChanged, PreconditionFailed, Lockout, FaultyConfig,
    ),
)]
pub(crate) async fn replace(
    mut request: ChangeRequest,
    RequestBody(body): RequestBody,
) -> Result<Tagged<ConfigChangedView>, Problem> {
    let body: ConfigBody = serde_json::from_slice(&body).map_err(|error| malformed(&error))?;
    let to = match (body.text, body.rollback_to) {
        (Some(text), None) => NewConfig::Text(text),
        (None, Some(version)) => NewConfig::Version(version),
        (Some(_), Some(_)) | (None, None) => return Err(malformed(&"it has not one of both")),
    };
    let query = &mut request.query;
    query.comment.get_or_insert(body.comment);
    query.confirm_within_s = query.confirm_within_s.or(body.confirm_within_s);
    request.make(to).await
}

fn malformed(cause: &dyn std::fmt::Display) -> Problem {
    let next_step = "send {\"text\": \"…\"} with TOML, or {\"back_to\": 3}";
    BadRequest::problem(format!("the body is no change of the configuration: {cause}"), next_step)
}

#[derive(Debug, Deserialize, IntoParams)]
#[serde(deny_unknown_fields)]
#[into_params(parameter_in = Query)]
pub(crate) struct ConfirmQuery {
    /// Which version; it has to be the one in force
    #[param(example = 1)]
    version: u64,
}

/// Keep a version that would be taken back
#[utoipa::path(
    post, path = "/v1/config/confirm", operation_id = "confirmConfig", tag = "configuration",
    params(ConfirmQuery),
    responses(
        (status = 200, description = "It stays", body = ConfigView), BadRequest, ConfigChanged,
    ),
)]
pub(crate) async fn confirm(
    State(options): State<AdminOptions>,
    caller: Caller,
    QueryParams(query): QueryParams<ConfirmQuery>,
) -> Result<Tagged<ConfigView>, Problem> {
    options.api.confirm_config(query.version).await?;
    caller.did([format!("version {} stays", query.version)]);
    show(State(options)).await
}
