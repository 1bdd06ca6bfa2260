//! `GET /v1/listeners`: the SIP listeners and the nodes that hold them.

use axum::Json;
use axum::extract::State;
use holdline_api as api;
use holdline_api::{ListenerView, PageView, Problem};

use crate::AdminOptions;

/// List the SIP listeners of all nodes, with their current owners
#[utoipa::path(
    get, path = api::list_listeners::PATH, operation_id = "listListeners", tag = "node",
    responses((status = 200, description = "All listeners, on one page", body = PageView<ListenerView>)),
)]
pub(crate) async fn list(
    State(options): State<AdminOptions>,
) -> Result<Json<PageView<ListenerView>>, Problem> {
    let items = options.api.listeners().iter().map(ListenerView::from).collect();
    Ok(Json(PageView { items, next: None }))
}
