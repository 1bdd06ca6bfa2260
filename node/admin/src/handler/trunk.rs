//! `GET /v1/trunks/{name}`; `POST` and `DELETE /v1/trunks/{name}/disable`.

use axum::Json;
use axum::extract::State;
use axum::http::StatusCode;
use holdline_config::ConfigSection;
use holdline_model::Name;
use serde::{Deserialize, Serialize};
use utoipa::{IntoParams, ToSchema};

use super::config_change::{Tagged, tagged};
use super::{LOG_INDEX, LoggedChange};
use crate::cluster_api::ClusterApiError;
use crate::params::PathParams;
use crate::problem::kind::NotFound;
use crate::view::TrunkView;
use crate::{AdminOptions, Caller, Problem};

#[derive(Debug, Deserialize, IntoParams)]
#[into_params(parameter_in = Path)]
pub(crate) struct TrunkPath {
    /// The trunk
    #[param(max_length = 64, example = "carrier-a")]
    name: String,
}

/// A trunk: its state, and what the configuration says of it.
#[derive(Clone, Debug, Serialize, Deserialize, ToSchema)]
pub struct TrunkDetailView {
    /// Its state.
    #[serde(flatten)]
    pub trunk: TrunkView,
    /// Its keys, as PUT takes them; secrets read `<unchanged>`, and stay when they are sent back so.
    #[schema(value_type = Object)]
    pub config: toml::Table,
}

/// One trunk
#[utoipa::path(
    get, path = "/v1/trunks/{name}", operation_id = "getTrunk", tag = "trunks", params(TrunkPath),
    responses((status = 200, description = "The trunk", body = TrunkDetailView, headers(
        ("etag" = String, description = "The configuration's version, for If-Match"),
    )), NotFound),
)]
pub(crate) async fn show(
    State(options): State<AdminOptions>,
    caller: Caller,
    PathParams(TrunkPath { name }): PathParams<TrunkPath>,
) -> Result<Tagged<TrunkDetailView>, Problem> {
    let newest = options.api.config().await?.config;
    let trunk = find(&options, &caller, &name).await?;
    let config = ConfigSection::Trunk.find(&newest.text, &name).unwrap_or_default();
    Ok(tagged(newest.version, TrunkDetailView { trunk, config }))
}

/// Keep calls from a trunk, on all nodes and over restarts; calls that are up stay up
#[utoipa::path(
    post, path = "/v1/trunks/{name}/disable", operation_id = "disableTrunk", tag = "trunks",
    params(TrunkPath),
    responses(
        (status = 202, description = "The nodes know within a second", body = TrunkView, headers(
            ("holdline-log-index" = u64, description = "The entry of the log that holds the change"),
        )),
        NotFound,
    ),
)]
pub(crate) async fn disable(
    state: State<AdminOptions>,
    caller: Caller,
    path: PathParams<TrunkPath>,
) -> Result<LoggedChange<Json<TrunkView>>, Problem> {
    set(state, caller, path, false).await
}

/// Send calls to a disabled trunk again
#[utoipa::path(
    delete, path = "/v1/trunks/{name}/disable", operation_id = "enableTrunk", tag = "trunks",
    params(TrunkPath),
    responses(
        (status = 202, description = "The nodes know within a second", body = TrunkView, headers(
            ("holdline-log-index" = u64, description = "The entry of the log that holds the change"),
        )),
        NotFound,
    ),
)]
pub(crate) async fn enable(
    state: State<AdminOptions>,
    caller: Caller,
    path: PathParams<TrunkPath>,
) -> Result<LoggedChange<Json<TrunkView>>, Problem> {
    set(state, caller, path, true).await
}

async fn set(
    State(options): State<AdminOptions>,
    caller: Caller,
    PathParams(TrunkPath { name }): PathParams<TrunkPath>,
    enabled: bool,
) -> Result<LoggedChange<Json<TrunkView>>, Problem> {
    let before = find(&options, &caller, &name).await?;
    let trunk = Name::from(before.name);
    let index = options.api.set_trunk(&trunk, enabled).await?;
    caller.changed("trunk.enabled", &before.disabled_since.is_none(), &enabled);
    tracing::info!(event = "trunk.change_requested", %trunk, enabled, "an administrator changes a trunk");
    let view = find(&options, &caller, &name).await?;
    Ok((StatusCode::ACCEPTED, [(LOG_INDEX, index.to_string())], Json(view)))
}

async fn find(options: &AdminOptions, caller: &Caller, name: &str) -> Result<TrunkView, Problem> {
    let trunks = options.api.trunks().await?;
    let found = trunks
        .iter()
        .find(|trunk| trunk.name.as_str() == name && caller.sees(&trunk.tenant))
        .map(TrunkView::from);
    let short = || Name::from(name.chars().take(64).collect::<String>());
    found.ok_or_else(|| ClusterApiError::UnknownTrunk(short()).into())
}
