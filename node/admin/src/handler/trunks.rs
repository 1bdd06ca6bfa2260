//! `GET /v1/trunks`: the configured trunks and their state.

use axum::Json;
use axum::extract::State;
use holdline_api as api;
use holdline_api::{PageView, Problem, TrunkView};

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
