//! `/v1/key`: the ids of the cluster keys, and key rotation.

use axum::Json;
use axum::extract::State;
use axum::http::StatusCode;
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use crate::cluster_api::KeyStatus;
use crate::problem::kind::KeyRotationFailed;
use crate::{AdminOptions, Caller, Problem};

/// Show the ids of the active and accepted cluster keys
#[utoipa::path(
    get, path = "/v1/key", operation_id = "showKey", tag = "cluster",
    responses((status = 200, description = "The keys", body = KeyView)),
)]
pub(crate) async fn show(State(options): State<AdminOptions>) -> Json<KeyView> {
    Json(options.api.cluster_key().into())
}

/// Rotate the cluster key without interrupting calls
#[utoipa::path(
    post, path = "/v1/key/rotate", operation_id = "rotateKey", tag = "cluster",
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
    let before = options.api.cluster_key().accepted;
    options.api.rotate_key().await?;
    caller.changed("keys", &before, &options.api.cluster_key().accepted);
    Ok((StatusCode::ACCEPTED, Json(options.api.cluster_key().into())))
}

/// The cluster keys on the responding node, by key id.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct KeyView {
    /// The key that the node authenticates with.
    pub active: String,
    /// The keys that the node accepts; more than one during a rotation.
    pub accepted: Vec<String>,
    /// Members that a rotation is waiting for.
    pub pending_nodes: Vec<u64>,
}

impl From<KeyStatus> for KeyView {
    fn from(status: KeyStatus) -> Self {
        Self {
            active: status.active,
            accepted: status.accepted.into_iter().collect(),
            pending_nodes: status.pending_nodes.into_iter().map(|node| node.0).collect(),
        }
    }
}
