//! `GET /v1/openapi.json`: the OpenAPI document.

use axum::http::header;
use axum::response::IntoResponse;
use holdline_api as api;

use crate::document::DOCUMENT;

/// Download the OpenAPI document
#[utoipa::path(
    get, path = api::openapi::PATH, operation_id = "openapi", tag = "node",
    responses((status = 200, description = "The OpenAPI document", body = Object)),
)]
pub(crate) async fn openapi() -> impl IntoResponse {
    ([(header::CONTENT_TYPE, "application/json")], DOCUMENT.as_str())
}
