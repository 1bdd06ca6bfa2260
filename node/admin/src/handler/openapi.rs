//! `GET /v1/openapi.json`: the OpenAPI document.

use std::sync::LazyLock;

use axum::Extension;
use axum::http::header;
use axum::response::IntoResponse;
use holdline_api as api;

/// Download the OpenAPI document
#[utoipa::path(
    get, path = api::openapi::PATH, operation_id = "openapi", tag = "node",
    responses((status = 200, description = "The OpenAPI document", body = Object)),
)]
pub(crate) async fn openapi(
    Extension(document): Extension<&'static LazyLock<String>>,
) -> impl IntoResponse {
    ([(header::CONTENT_TYPE, "application/json")], document.as_str())
}
