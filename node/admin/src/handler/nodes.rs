//! `GET /v1/nodes`: the status of each member.

use axum::Json;
use axum::extract::State;

use crate::view::{NodeView, PageView};
use crate::{AdminOptions, Problem};

/// List nodes, ordered by id
#[utoipa::path(
    get, path = "/v1/nodes", operation_id = "listNodes", tag = "cluster",
    responses(
        (status = 200, description = "All nodes, on one page", body = PageView<NodeView>),
    ),
)]
pub(crate) async fn list(
    State(options): State<AdminOptions>,
) -> Result<Json<PageView<NodeView>>, Problem> {
    let cluster = options.api.cluster().await?;
    Ok(Json(PageView { items: NodeView::all(&cluster), next: None }))
}
