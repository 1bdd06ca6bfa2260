//! `GET` and `PUT /v1/limits`, and `POST /v1/limits/reset`. A `PUT` creates a version of the cluster configuration.

use axum::Json;
use axum::extract::State;
use holdline_api as api;
use holdline_api::kind::{
    AwaitingConfirmation, BadRequest, ConfigChanged, ConfirmationRequired, InvalidConfig,
    InvalidLimits, PreconditionFailed,
};
use holdline_api::{ConfigChangedView, ConfigQuery, LimitsView, Problem, ResetQuery};
use holdline_config::NewConfig;
use holdline_control::ClusterApiError;
use holdline_model::{Name, Rejection};

use super::config_change::{ChangeRequest, ConfigHeaders, Tagged, section};
use crate::params::{QueryParams, RequestBody};
use crate::{AdminOptions, Caller};

/// Show all limits and their current usage
#[utoipa::path(
    get, path = api::get_limits::PATH, operation_id = "getLimits", tag = "limits",
    responses((status = 200, description = "The limits", body = LimitsView)),
)]
pub(crate) async fn show(State(options): State<AdminOptions>) -> Result<Json<LimitsView>, Problem> {
    Ok(Json(options.api.limits().await?))
}

/// Replace the `[limits]` section of the configuration
///
/// Buckets that keep their name keep their tokens. The emergency numbers are replaced only if the body has the key `emergency`. Only an admin may change them.
#[utoipa::path(
    put, path = api::set_limits::PATH, operation_id = "setLimits", tag = "limits",
    params(ConfigQuery, ConfigHeaders),
    request_body(content = Object, description = "The keys of the `[limits]` section", example = json!({
        "class": [{"name": "all", "assured": "100/s", "burst": 200}],
        "concurrent": [{"name": "lines", "by": "trunk_out", "calls": 480}],
    })),
    responses(
        (status = 200, description = "The changes and the new version", body = ConfigChangedView),
        BadRequest, ConfigChanged, PreconditionFailed, ConfirmationRequired, AwaitingConfirmation, InvalidConfig,
    ),
)]
pub(crate) async fn replace(
    request: ChangeRequest,
    RequestBody(body): RequestBody,
) -> Result<Tagged<ConfigChangedView>, Problem> {
    let mut limits = section(&body, "the field `config` of GET /v1/limits")?;
    let mut sections = toml::Table::new();
    if let Some(numbers) = limits.remove("emergency") {
        let emergency = toml::Table::from_iter([("numbers".to_owned(), numbers)]);
        sections.insert("emergency".to_owned(), emergency.into());
    }
    sections.insert("limits".to_owned(), limits.into());
    request.make(NewConfig::Sections(sections)).await
}

/// Refill token buckets
#[utoipa::path(
    post, path = api::reset_limits::PATH, operation_id = "resetLimits", tag = "limits", params(ResetQuery),
    responses((status = 200, description = "The limits", body = LimitsView), BadRequest, InvalidLimits),
)]
pub(crate) async fn reset(
    State(options): State<AdminOptions>,
    caller: Caller,
    QueryParams(query): QueryParams<ResetQuery>,
) -> Result<Json<LimitsView>, Problem> {
    let class = query.class.as_deref().map(Name::from);
    options.api.reset_limits(class).await.map_err(to_problem)?;
    caller.audit(["refilled the buckets".to_owned()]);
    tracing::info!(event = "limits.reset", "limit buckets refilled by an administrator");
    show(State(options)).await
}

fn to_problem(error: ClusterApiError) -> Problem {
    let detail = error.to_string();
    match error {
        ClusterApiError::Rejected(Rejection::Limits(_)) => {
            InvalidLimits::problem(detail, "GET /v1/limits lists the names")
        }
        other => other.into(),
    }
}
