//! `/v1/key`: the ids of the cluster keys, and key rotation.

use axum::Json;
use axum::extract::State;
use axum::http::StatusCode;
use holdline_api as api;
use holdline_api::kind::KeyRotationFailed;
use holdline_api::{KeyView, Problem};

use crate::{AdminOptions, Caller};

/// Show the ids of the active and accepted cluster keys
#[utoipa::path(
    get, path = api::show_key::PATH, operation_id = "showKey", tag = "cluster",
    responses((status = 200, description = "The keys", body = KeyView)),
)]
pub(crate) async fn show(State(options): State<AdminOptions>) -> Json<KeyView> {
    Json(options.api.keys.status())
}

/// Rotate the cluster key without interrupting calls
#[utoipa::path(
    post, path = api::rotate_key::PATH, operation_id = "rotateKey", tag = "cluster",
    responses(
        (status = 202, description = "The new key is being distributed to all members", body = KeyView),
        KeyRotationFailed,
    ),
)]
pub(crate) async fn rotate(
    State(options): State<AdminOptions>,
    caller: Caller,
) -> Result<(StatusCode, Json<KeyView>), Problem> {
    tracing::info!(event = "key.rotation_requested", "key rotation requested by an administrator");
    let before = options.api.keys.status().accepted;
    options.api.keys.begin().await?;
    caller.changed("keys", &before, &options.api.keys.status().accepted);
    Ok((StatusCode::ACCEPTED, Json(options.api.keys.status())))
}
