//! `GET` and `PUT /v1/limits`, `POST /v1/limits/reset`: all limits at once. A change names the version
//! that it replaces, so that two administrators do not undo each other's.

use axum::Json;
use axum::extract::State;
use holdline_model::limit::LimitConfig;
use holdline_model::{Name, Rejection};
use serde::Deserialize;
use utoipa::IntoParams;

use crate::cluster_api::ClusterApiError;
use crate::params::{QueryParams, RequestBody};
use crate::problem::kind::{BadRequest, FaultyLimits, LimitsChanged};
use crate::view::LimitsView;
use crate::{AdminOptions, Caller, Problem};

/// All limits and how they stand
#[utoipa::path(
    get, path = "/v1/limits", operation_id = "getLimits", tag = "limits",
    responses((status = 200, description = "The limits", body = LimitsView)),
)]
pub(crate) async fn show(State(options): State<AdminOptions>) -> Result<Json<LimitsView>, Problem> {
    Ok(Json(LimitsView::from(&options.api.limits().await?)))
}

#[derive(Debug, Deserialize, IntoParams)]
#[serde(deny_unknown_fields)]
#[into_params(parameter_in = Query)]
pub(crate) struct VersionQuery {
    /// Only if this is the version of the limits in force
    pub(super) version: Option<u64>,
}

/// Replace all limits at once; tokens are kept, a faulty configuration changes nothing
#[utoipa::path(
    put, path = "/v1/limits", operation_id = "setLimits", tag = "limits", params(VersionQuery),
    request_body(content = Object, description = "The configuration, see docs/limits.md", example = json!({
        "class": [{"name": "all", "assured": "100/s", "burst": 200}],
        "cap": [{"name": "lines", "by": "trunk_out", "calls": 480}],
    })),
    responses(
        (status = 200, description = "The limits", body = LimitsView),
        BadRequest, LimitsChanged, FaultyLimits,
    ),
)]
pub(crate) async fn replace(
    State(options): State<AdminOptions>,
    caller: Caller,
    QueryParams(query): QueryParams<VersionQuery>,
    RequestBody(body): RequestBody,
) -> Result<Json<LimitsView>, Problem> {
    let config: LimitConfig = serde_json::from_slice(&body).map_err(|error| {
        let detail = format!("the body is no configuration of limits: {error}");
        BadRequest::problem(
            detail,
            "see docs/limits.md, or send what GET /v1/limits shows as config",
        )
    })?;
    let before = options.api.limits().await?.settings;
    let expected = query.version.unwrap_or(before.version);
    options.api.set_limits(expected, config.clone(), &caller.name).await.map_err(refused)?;
    caller.changed("limits", &before.config, &config);
    tracing::info!(
        event = "limits.set",
        replaced = expected,
        "an administrator changes the limits"
    );
    show(State(options)).await
}

#[derive(Debug, Deserialize, IntoParams)]
#[serde(deny_unknown_fields)]
#[into_params(parameter_in = Query)]
pub(crate) struct ResetQuery {
    /// A class with those beneath it, or a set of buckets; without it all
    class: Option<String>,
}

/// Fill buckets
#[utoipa::path(
    post, path = "/v1/limits/reset", operation_id = "resetLimits", tag = "limits", params(ResetQuery),
    responses((status = 200, description = "The limits", body = LimitsView), BadRequest, FaultyLimits),
)]
pub(crate) async fn reset(
    State(options): State<AdminOptions>,
    caller: Caller,
    QueryParams(query): QueryParams<ResetQuery>,
) -> Result<Json<LimitsView>, Problem> {
    let class = query.class.as_deref().map(Name::from);
    options.api.reset_limits(class).await.map_err(refused)?;
    caller.did(["the buckets are full".to_owned()]);
    tracing::info!(event = "limits.reset", "an administrator fills the buckets of the limits");
    show(State(options)).await
}

pub(super) fn refused(error: ClusterApiError) -> Problem {
    let detail = error.to_string();
    match error {
        ClusterApiError::Refused(Rejection::LimitVersion { .. }) => LimitsChanged::problem(
            detail,
            "look at GET /v1/limits, and make the change for that version",
        ),
        ClusterApiError::Refused(Rejection::Limits(_)) => FaultyLimits::problem(
            detail,
            "nothing was changed; mend the configuration (docs/limits.md) and send it again",
        ),
        other => other.into(),
    }
}
