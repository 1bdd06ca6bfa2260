//! `/v1/config`: the cluster configuration as one document, with its versions. A change can name
//! the version that it is based on, so that two administrators do not overwrite each other.

use axum::Json;
use axum::extract::State;
use holdline_model::ConfigVersion;
use serde::{Deserialize, Serialize};
use utoipa::{IntoParams, ToSchema};

use super::config_change::{ChangeRequest, ConfigHeaders, ConfigQuery, Tagged, tagged};
use crate::cluster_api::{ConfigRevision, NewConfig};
use crate::params::{QueryParams, RequestBody};
use crate::problem::kind::{
    AwaitingConfirmation, BadRequest, ConfigChanged, ConfirmationRequired, InvalidConfig, NotFound,
    PreconditionFailed,
};
use crate::view::time::{self, Timestamp};
use crate::view::{PageView, ReroutedView};
use crate::{AdminOptions, Caller, Problem};

/// A version of the cluster configuration.
#[derive(Clone, Debug, Default, Serialize, Deserialize, ToSchema)]
pub struct ConfigView {
    /// The version number; 0 if the cluster has no configuration yet.
    pub version: u64,
    /// When the version became active.
    pub at: Option<Timestamp>,
    /// The name of the token that created the version, or `holdline` for the cluster itself.
    pub author: String,
    /// The author's comment.
    pub comment: String,
    /// The version is rolled back unless it is confirmed by this time.
    pub confirm_by: Option<Timestamp>,
    /// The changes from the previous version.
    pub changes: Vec<String>,
    /// The TOML document. Passwords appear as `<unchanged>`, and keep their value if sent back that
    /// way.
    pub text: String,
}

/// The result of a configuration change.
#[derive(Clone, Debug, Serialize, Deserialize, ToSchema)]
pub struct ConfigChangedView {
    /// The version that is now active.
    pub version: u64,
    /// What the change does; empty if it has no effect.
    pub changes: Vec<String>,
    /// The destructive effects, such as removed resources. A change that has any needs `yes=true`.
    pub effects: Vec<String>,
    /// Settings that are valid but probably unintended.
    pub warnings: Vec<String>,
    /// The version is rolled back unless it is confirmed by this time.
    pub confirm_by: Option<Timestamp>,
    /// Members that have not yet reported the version as active. They activate it when they catch
    /// up.
    pub nodes_behind: Vec<u64>,
    /// For a dry run, how the last hour's calls would have been routed differently.
    pub rerouted: Option<ReroutedView>,
}

/// The differences between two versions.
#[derive(Clone, Debug, Serialize, Deserialize, ToSchema)]
pub struct ConfigDiffView {
    /// One item per difference.
    pub changes: Vec<String>,
}

impl ConfigView {
    fn new(revision: ConfigRevision) -> Self {
        let ConfigVersion { version, text, at, author, comment, confirm_by } = revision.config;
        let (at, confirm_by) =
            ((version > 0).then(|| time::format(at)), confirm_by.map(time::format));
        Self { version, at, author, comment, confirm_by, changes: revision.changes, text }
    }
}

/// Show the cluster configuration
#[utoipa::path(
    get, path = "/v1/config", operation_id = "getConfig", tag = "configuration",
    responses((status = 200, description = "The active version", body = ConfigView, headers(
        ("etag" = String, description = "The version, for If-Match"),
    ))),
)]
pub(crate) async fn show(
    State(options): State<AdminOptions>,
) -> Result<Tagged<ConfigView>, Problem> {
    let view = ConfigView::new(options.api.config().await?);
    Ok(tagged(view.version, view))
}

/// List configuration versions, newest first
#[utoipa::path(
    get, path = "/v1/config/versions", operation_id = "listConfigVersions", tag = "configuration",
    responses((status = 200, description = "All retained versions", body = PageView<ConfigView>)),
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
    /// The older version
    #[param(example = 0)]
    from: u64,
    /// The newer version; defaults to the active one
    to: Option<u64>,
}

/// Compare two configuration versions
#[utoipa::path(
    get, path = "/v1/config/diff", operation_id = "diffConfig", tag = "configuration", params(DiffQuery),
    responses((status = 200, description = "The differences", body = ConfigDiffView), BadRequest, NotFound),
)]
pub(crate) async fn diff(
    State(options): State<AdminOptions>,
    QueryParams(query): QueryParams<DiffQuery>,
) -> Result<Json<ConfigDiffView>, Problem> {
    Ok(Json(ConfigDiffView { changes: options.api.config_diff(query.from, query.to).await? }))
}

/// A new configuration version. Set exactly one of `text` and `rollback_to`.
#[derive(Clone, Debug, Default, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct ConfigBody {
    /// The TOML document (docs/reference/configuration.md).
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub text: Option<String>,
    /// An earlier version whose text becomes the new version.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub rollback_to: Option<u64>,
    /// A comment for the history.
    #[serde(default)]
    pub comment: String,
    /// Roll the change back unless it is confirmed within this many seconds.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(minimum = 1, maximum = 86400)]
    pub confirm_within_s: Option<u64>,
}

/// Replace the cluster configuration; it applies to new calls on all nodes, and active calls are
/// unaffected
#[utoipa::path(
    put, path = "/v1/config", operation_id = "setConfig", tag = "configuration",
    params(ConfigQuery, ConfigHeaders),
    request_body(content = ConfigBody, example = json!({
        "text": "[[trunk]]\nname = \"carrier-c\"\naddress = \"192.0.2.30:5060\"\n",
        "comment": "a new carrier",
    })),
    responses(
        (status = 200, description = "The changes", body = ConfigChangedView),
        BadRequest, NotFound, ConfigChanged, PreconditionFailed, ConfirmationRequired, AwaitingConfirmation, InvalidConfig,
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
        (Some(_), Some(_)) | (None, None) => {
            return Err(malformed(&"exactly one of text and rollback_to is required"));
        }
    };
    let query = &mut request.query;
    query.comment.get_or_insert(body.comment);
    query.confirm_within_s = query.confirm_within_s.or(body.confirm_within_s);
    request.make(to).await
}

fn malformed(cause: &dyn std::fmt::Display) -> Problem {
    let next_step = "send {\"text\": \"…\"} with TOML, or {\"rollback_to\": 3}";
    BadRequest::problem(format!("invalid request body: {cause}"), next_step)
}

#[derive(Debug, Deserialize, IntoParams)]
#[serde(deny_unknown_fields)]
#[into_params(parameter_in = Query)]
pub(crate) struct ConfirmQuery {
    /// The version to confirm, which must be the active one
    #[param(example = 1)]
    version: u64,
}

/// Confirm a configuration version, so that it is not rolled back
///
/// The caller's role must permit the changes that the version made.
#[utoipa::path(
    post, path = "/v1/config/confirm", operation_id = "confirmConfig", tag = "configuration",
    params(ConfirmQuery),
    responses(
        (status = 200, description = "The confirmed version", body = ConfigView), BadRequest, ConfigChanged,
    ),
)]
pub(crate) async fn confirm(
    State(options): State<AdminOptions>,
    caller: Caller,
    QueryParams(query): QueryParams<ConfirmQuery>,
) -> Result<Tagged<ConfigView>, Problem> {
    options.api.confirm_config(query.version, caller.role).await?;
    caller.audit([format!("confirmed version {}", query.version)]);
    show(State(options)).await
}
