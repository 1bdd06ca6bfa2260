//! `GET /livez`: the liveness probe. Restart the process if it fails.

use holdline_api as api;

/// Liveness probe
#[utoipa::path(
    get, path = api::livez::PATH, operation_id = "livez", tag = "node", security(()),
    responses((status = 200, description = "The process is alive", body = String)),
)]
pub(crate) async fn livez() -> &'static str {
    "alive\n"
}
