//! `GET /v1/pops`: the PoPs, and the round-trip times between nodes.

use axum::Json;
use axum::extract::State;
use holdline_api as api;
use holdline_api::{PopsView, Problem};

use crate::AdminOptions;

/// List PoPs and the measured round-trip times between nodes
#[utoipa::path(
    get, path = api::list_pops::PATH, operation_id = "listPops", tag = "members",
    responses((status = 200, description = "The PoPs, ordered by name", body = PopsView)),
)]
pub(crate) async fn list(State(options): State<AdminOptions>) -> Result<Json<PopsView>, Problem> {
    Ok(Json(PopsView::from(&options.api.cluster().await?)))
}
