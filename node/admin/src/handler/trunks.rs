//! `GET /v1/trunks`: the trunks and their state. As many as are configured, so it is one page.

use axum::Json;
use axum::extract::State;

use crate::view::{PageView, TrunkView};
use crate::{AdminOptions, Caller, Problem};

/// The trunks of the configuration, and whether calls are sent to them
#[utoipa::path(
    get, path = "/v1/trunks", operation_id = "listTrunks", tag = "trunks",
    responses(
        (status = 200, description = "All of them", body = PageView<TrunkView>),
    ),
)]
pub(crate) async fn list(
    State(options): State<AdminOptions>,
    caller: Caller,
) -> Result<Json<PageView<TrunkView>>, Problem> {
    let mut trunks = options.api.trunks().await?;
    trunks.retain(|trunk| caller.sees(&trunk.tenant));
    Ok(Json(PageView { items: trunks.iter().map(TrunkView::from).collect(), next: None }))
}
