//! `/v1/config`: the cluster configuration as one document, with its versions. A change can name
//! the version that it is based on, so that two administrators do not overwrite each other.

use axum::Json;
use axum::extract::State;
use holdline_api as api;
use holdline_api::kind::{
    AwaitingConfirmation, BadRequest, ConfigChanged, ConfirmationRequired, InvalidConfig, NotFound,
    PreconditionFailed,
};
use holdline_api::{
    ConfigBody, ConfigChangedView, ConfigDiffView, ConfigQuery, ConfigView, ConfirmQuery,
    DiffQuery, PageView, Problem,
};
use holdline_config::NewConfig;

use super::config_change::{ChangeRequest, ConfigHeaders, Tagged, tagged};
use crate::params::{QueryParams, RequestBody};
use crate::{AdminOptions, Caller};

/// Show the cluster configuration
#[utoipa::path(
    get, path = api::get_config::PATH, operation_id = "getConfig", tag = "configuration",
    responses((status = 200, description = "The active version", body = ConfigView, headers(
        ("etag" = String, description = "The version, for If-Match"),
    ))),
)]
pub(crate) async fn show(
    State(options): State<AdminOptions>,
) -> Result<Tagged<ConfigView>, Problem> {
    let view = options.api.config().await?;
    Ok(tagged(view.version, view))
}

/// List configuration versions, newest first
#[utoipa::path(
    get, path = api::list_config_versions::PATH, operation_id = "listConfigVersions", tag = "configuration",
    responses((status = 200, description = "All retained versions", body = PageView<ConfigView>)),
)]
pub(crate) async fn versions(
    State(options): State<AdminOptions>,
) -> Result<Json<PageView<ConfigView>>, Problem> {
    Ok(Json(PageView { items: options.api.configs().await?, next: None }))
}

/// Compare two configuration versions
#[utoipa::path(
    get, path = api::diff_config::PATH, operation_id = "diffConfig", tag = "configuration", params(DiffQuery),
    responses((status = 200, description = "The differences", body = ConfigDiffView), BadRequest, NotFound),
)]
pub(crate) async fn diff(
    State(options): State<AdminOptions>,
    QueryParams(query): QueryParams<DiffQuery>,
) -> Result<Json<ConfigDiffView>, Problem> {
    Ok(Json(ConfigDiffView { changes: options.api.config_diff(query.from, query.to).await? }))
}

/// Replace the cluster configuration; it applies to new calls on all nodes, and active calls are
/// unaffected
#[utoipa::path(
    put, path = api::set_config::PATH, operation_id = "setConfig", tag = "configuration",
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

/// Confirm a configuration version, so that it is not rolled back
///
/// The caller's role must permit the changes that the version made.
#[utoipa::path(
    post, path = api::confirm_config::PATH, operation_id = "confirmConfig", tag = "configuration",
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
