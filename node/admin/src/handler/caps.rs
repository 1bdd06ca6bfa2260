//! `GET /v1/caps`, `PUT` and `DELETE /v1/caps/{name}`: caps on calls that are up, one at a time. They are part
//! of the limits, so a change is a new version of those, made for the version that was looked at; without
//! one it is made again when somebody else was faster.

use axum::Json;
use axum::extract::State;
use axum::http::StatusCode;
use holdline_model::limit::{CapConfig, Dimension, LimitConfig, Match};
use holdline_model::{Name, Rejection};
use serde::Deserialize;
use utoipa::{IntoParams, ToSchema};

use super::limits::{VersionQuery, refused};
use crate::cluster_api::ClusterApiError;
use crate::params::{PathParams, QueryParams, RequestBody};
use crate::problem::kind::{BadRequest, FaultyLimits, LimitsChanged, NotFound};
use crate::view::{CapsView, words};
use crate::{AdminOptions, Caller, Problem, consistency};

/// Caps on calls that are up
#[utoipa::path(
    get, path = "/v1/caps", operation_id = "listCaps", tag = "limits",
    responses((status = 200, description = "The caps", body = CapsView)),
)]
pub(crate) async fn list(State(options): State<AdminOptions>) -> Result<Json<CapsView>, Problem> {
    Ok(Json(CapsView::from(&options.api.limits().await?)))
}

#[derive(Debug, Deserialize, IntoParams)]
#[into_params(parameter_in = Path)]
pub(crate) struct CapPath {
    /// The name of the cap
    #[param(example = "lines")]
    name: String,
}

/// A cap without its name, which is in the path.
#[derive(Debug, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub(crate) struct CapBody {
    /// Which calls count, see docs/limits.md.
    #[serde(default, rename = "match")]
    #[schema(value_type = Object)]
    matches: Match,
    /// Count for each value of this by itself.
    #[serde(default)]
    #[schema(value_type = Option<words::LimitBy>)]
    by: Option<Dimension>,
    /// How many calls may be up.
    calls: u32,
    /// 429 or 503.
    #[serde(default)]
    status: Option<u16>,
}

/// Add a cap, or replace the one of that name; calls that are up count
#[utoipa::path(
    put, path = "/v1/caps/{name}", operation_id = "setCap", tag = "limits",
    params(CapPath, VersionQuery),
    request_body(content = CapBody, example = json!({"by": "trunk_out", "calls": 480})),
    responses(
        (status = 200, description = "The caps", body = CapsView),
        BadRequest, LimitsChanged, FaultyLimits,
    ),
)]
pub(crate) async fn put(
    State(options): State<AdminOptions>,
    caller: Caller,
    PathParams(CapPath { name }): PathParams<CapPath>,
    QueryParams(query): QueryParams<VersionQuery>,
    RequestBody(bytes): RequestBody,
) -> Result<Json<CapsView>, Problem> {
    let CapBody { matches, by, calls, status } =
        serde_json::from_slice(&bytes).map_err(|error| {
            let detail = format!("the body is no cap: {error}");
            BadRequest::problem(
                detail,
                "send, for example, {\"by\": \"trunk_out\", \"calls\": 480}",
            )
        })?;
    let name = Name::from(name);
    let cap = CapConfig { name: name.clone(), matches, by, calls, status };
    change(&options, &caller, query.version, |config| {
        match config.cap.iter_mut().find(|known| known.name == cap.name) {
            Some(known) => *known = cap.clone(),
            None => config.cap.push(cap.clone()),
        }
        true
    })
    .await?;
    tracing::info!(event = "cap.set", cap = %name, calls, "an administrator sets a cap");
    list(State(options)).await
}

/// Remove a cap
#[utoipa::path(
    delete, path = "/v1/caps/{name}", operation_id = "removeCap", tag = "limits",
    params(CapPath, VersionQuery),
    responses(
        (status = 204, description = "It is gone"), BadRequest, NotFound, LimitsChanged, FaultyLimits,
    ),
)]
pub(crate) async fn remove(
    State(options): State<AdminOptions>,
    caller: Caller,
    PathParams(CapPath { name }): PathParams<CapPath>,
    QueryParams(query): QueryParams<VersionQuery>,
) -> Result<StatusCode, Problem> {
    let known = change(&options, &caller, query.version, |config| {
        let before = config.cap.len();
        config.cap.retain(|cap| cap.name.as_str() != name);
        config.cap.len() < before
    })
    .await?;
    if !known {
        return Err(NotFound::problem(
            format!("there is no cap \"{name}\""),
            "GET /v1/caps lists the caps",
        ));
    }
    tracing::info!(event = "cap.removed", cap = %name, "an administrator removes a cap");
    Ok(StatusCode::NO_CONTENT)
}

/// Makes a change of the configuration, unless `act` says that there is nothing to change.
async fn change(
    options: &AdminOptions,
    caller: &Caller,
    version: Option<u64>,
    act: impl Fn(&mut LimitConfig) -> bool,
) -> Result<bool, Problem> {
    let mut tries = 0;
    loop {
        let settings = options.api.limits().await?.settings;
        let (found, mut config) = (settings.version, settings.config.clone());
        if let Some(version) = version.filter(|version| *version != found) {
            return Err(refused(ClusterApiError::Refused(Rejection::LimitVersion {
                expected: version,
                current: found,
            })));
        }
        if !act(&mut config) {
            return Ok(false);
        }
        tries += 1;
        // What is named is what was changed, whatever anybody else has changed meanwhile.
        match options.api.set_limits(found, config.clone(), &caller.name).await {
            Ok(_) => {
                caller.changed("limits", &settings.config, &config);
                return Ok(true);
            }
            Err(ClusterApiError::Refused(Rejection::LimitVersion { .. }))
                if version.is_none() && tries < TRIES =>
            {
                consistency::catch_up(options).await?;
            }
            Err(error) => return Err(refused(error)),
        }
    }
}

/// How often a change is tried while others change the limits, too.
const TRIES: usize = 5;
