//! `GET /metrics`: the Prometheus text format, version 0.0.4.

use axum::extract::State;
use axum::http::header;
use axum::response::IntoResponse;
use holdline_api as api;
use holdline_telemetry::process;

use crate::AdminOptions;

/// Export metrics in the Prometheus text format
#[utoipa::path(
    get, path = api::metrics::PATH, operation_id = "metrics", tag = "node", security((), ("token" = [])),
    responses((status = 200, description = "All metrics", body = String)),
)]
pub(crate) async fn metrics(State(options): State<AdminOptions>) -> impl IntoResponse {
    let text = options.metrics.render() + &process::render();
    ([(header::CONTENT_TYPE, "text/plain; version=0.0.4; charset=utf-8")], text)
}
