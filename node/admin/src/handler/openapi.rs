//! `GET /v1/openapi.json`: the OpenAPI document.

use axum::http::header;
use axum::response::IntoResponse;

use crate::document::DOCUMENT;

/// Download the OpenAPI document
#[utoipa::path(
    get, path = "/v1/openapi.json", operation_id = "openapi", tag = "node",
    responses((status = 200, description = "The OpenAPI document", body = Object)),
)]
pub(crate) async fn openapi() -> impl IntoResponse {
    ([(header::CONTENT_TYPE, "application/json")], DOCUMENT.as_str())
}
