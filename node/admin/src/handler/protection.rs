//! `GET /v1/protection`: this node's flood and overload protection.

use axum::Json;
use axum::extract::State;
use holdline_api as api;
use holdline_api::ProtectionView;

use crate::AdminOptions;

/// Show this node's overload control, per-source rate limiter and bans
#[utoipa::path(
    get, path = api::show_protection::PATH, operation_id = "protection", tag = "protection",
    responses((status = 200, description = "The status", body = ProtectionView)),
)]
pub(crate) async fn protection(State(options): State<AdminOptions>) -> Json<ProtectionView> {
    Json(options.api.protection())
}
