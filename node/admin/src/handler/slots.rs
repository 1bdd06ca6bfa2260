//! `GET /v1/slots`: slot ownership. There are at most [`holdline_model::limits::MAX_SLOTS`], so the
//! list is not paged.

use axum::Json;
use axum::extract::State;
use holdline_api as api;
use holdline_api::{PageView, Problem, SlotView};

use crate::AdminOptions;

/// List slots and their owners
#[utoipa::path(
    get, path = api::list_slots::PATH, operation_id = "listSlots", tag = "cluster",
    responses(
        (status = 200, description = "All slots, on one page", body = PageView<SlotView>),
    ),
)]
pub(crate) async fn list(
    State(options): State<AdminOptions>,
) -> Result<Json<PageView<SlotView>>, Problem> {
    let slots = options.api.slots();
    Ok(Json(PageView { items: slots.iter().map(SlotView::from).collect(), next: None }))
}
