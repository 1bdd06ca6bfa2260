//! `/v1/trunks`: the state of the configured trunks, and disabling one. `config_resources` changes
//! their configuration.

use axum::Json;
use axum::extract::State;
use axum::http::StatusCode;
use holdline_api as api;
use holdline_api::kind::{BadRequest, NotFound};
use holdline_api::{DisableQuery, PageView, Problem, TrunkChangedView, TrunkDetailView, TrunkView};
use holdline_config::ConfigSection;
use holdline_control::ClusterApiError;
use holdline_model::{Name, TrunkDirection};
use serde::Deserialize;
use utoipa::IntoParams;

use super::config_change::{Tagged, tagged};
use super::{LOG_INDEX, LoggedChange};
use crate::params::{PathParams, QueryParams};
use crate::{AdminOptions, Caller};

/// List trunks and their state
#[utoipa::path(
    get, path = api::list_trunks::PATH, operation_id = "listTrunks", tag = "trunks",
    responses(
        (status = 200, description = "All trunks, on one page", body = PageView<TrunkView>),
    ),
)]
pub(crate) async fn list(
    State(options): State<AdminOptions>,
    caller: Caller,
) -> Result<Json<PageView<TrunkView>>, Problem> {
    let mut trunks = options.api.trunks();
    trunks.retain(|trunk| caller.can_see(&trunk.tenant));
    Ok(Json(PageView { items: trunks.iter().map(TrunkView::from).collect(), next: None }))
}

#[derive(Debug, Deserialize, IntoParams)]
#[into_params(parameter_in = Path)]
pub(crate) struct TrunkPath {
    /// The trunk's name
    #[param(max_length = 64, example = "carrier-a")]
    name: String,
}

/// Show a trunk's state and configuration
#[utoipa::path(
    get, path = api::get_trunk::PATH, operation_id = "getTrunk", tag = "trunks", params(TrunkPath),
    responses((status = 200, description = "The trunk", body = TrunkDetailView, headers(
        ("etag" = String, description = "The configuration version, for If-Match"),
    )), NotFound),
)]
pub(crate) async fn show(
    State(options): State<AdminOptions>,
    caller: Caller,
    PathParams(TrunkPath { name }): PathParams<TrunkPath>,
) -> Result<Tagged<TrunkDetailView>, Problem> {
    let newest = options.api.config().await?;
    let trunk = find(&options, &caller, &name).await?;
    let config = ConfigSection::Trunk.find(&newest.text, &name).unwrap_or_default();
    Ok(tagged(newest.version, TrunkDetailView { trunk, config }))
}

/// Stop new calls from and to a trunk, on all nodes and across restarts; active calls continue
#[utoipa::path(
    post, path = api::disable_trunk::PATH, operation_id = "disableTrunk", tag = "trunks",
    params(TrunkPath, DisableQuery),
    responses(
        (status = 202, description = "The trunk; the change is in effect on all nodes except those in `nodes_behind`", body = TrunkChangedView, headers(
            ("holdline-log-index" = u64, description = "The log index of the change"),
        )),
        BadRequest,
        NotFound,
    ),
)]
pub(crate) async fn disable(
    state: State<AdminOptions>,
    caller: Caller,
    path: PathParams<TrunkPath>,
    QueryParams(query): QueryParams<DisableQuery>,
) -> Result<LoggedChange<Json<TrunkChangedView>>, Problem> {
    set(state, caller, path, Some(query.direction)).await
}

/// Accept and route the calls of a disabled trunk again
#[utoipa::path(
    delete, path = api::enable_trunk::PATH, operation_id = "enableTrunk", tag = "trunks",
    params(TrunkPath),
    responses(
        (status = 202, description = "The trunk; the change is in effect on all nodes except those in `nodes_behind`", body = TrunkChangedView, headers(
            ("holdline-log-index" = u64, description = "The log index of the change"),
        )),
        NotFound,
    ),
)]
pub(crate) async fn enable(
    state: State<AdminOptions>,
    caller: Caller,
    path: PathParams<TrunkPath>,
) -> Result<LoggedChange<Json<TrunkChangedView>>, Problem> {
    set(state, caller, path, None).await
}

async fn set(
    State(options): State<AdminOptions>,
    caller: Caller,
    PathParams(TrunkPath { name }): PathParams<TrunkPath>,
    disabled: Option<TrunkDirection>,
) -> Result<LoggedChange<Json<TrunkChangedView>>, Problem> {
    let before = find(&options, &caller, &name).await?;
    let trunk = Name::from(before.name);
    let (index, behind) = options.api.set_trunk(&trunk, disabled).await?;
    let enabled = disabled.is_none();
    caller.changed("trunk.enabled", &before.disabled.is_none(), &enabled);
    caller.changed("trunk.disabled", &before.disabled, &disabled);
    tracing::info!(event = "trunk.change_requested", %trunk, enabled, "trunk enabled or disabled by an administrator");
    let nodes_behind = behind.into_iter().map(|node| node.0).collect();
    let view = TrunkChangedView { trunk: find(&options, &caller, &name).await?, nodes_behind };
    Ok((StatusCode::ACCEPTED, [(LOG_INDEX, index.to_string())], Json(view)))
}

async fn find(options: &AdminOptions, caller: &Caller, name: &str) -> Result<TrunkView, Problem> {
    let trunks = options.api.trunks();
    let found = trunks
        .iter()
        .find(|trunk| trunk.name.as_str() == name && caller.can_see(&trunk.tenant))
        .map(TrunkView::from);
    let short = || Name::from(name.chars().take(64).collect::<String>());
    found.ok_or_else(|| ClusterApiError::UnknownTrunk(short()).into())
}
