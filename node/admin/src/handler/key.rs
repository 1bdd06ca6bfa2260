//! `GET` and `POST /v1/key`: the cluster's key, by name, and its exchange.

use axum::Json;
use axum::extract::State;
use axum::http::StatusCode;
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use crate::cluster_api::KeyFacts;
use crate::problem::kind::KeyNotExchanged;
use crate::{AdminOptions, Caller, Problem};

/// Which of the cluster's keys are good, by name
#[utoipa::path(
    get, path = "/v1/key", operation_id = "showKey", tag = "cluster",
    responses((status = 200, description = "The keys", body = KeyView)),
)]
pub(crate) async fn show(State(options): State<AdminOptions>) -> Json<KeyView> {
    Json(options.api.cluster_key().into())
}

/// Exchange the cluster's key while calls go on
#[utoipa::path(
    post, path = "/v1/key/rotate", operation_id = "rotateKey", tag = "cluster",
    responses(
        (status = 202, description = "A new key is on its way to all members", body = KeyView),
        KeyNotExchanged,
    ),
)]
pub(crate) async fn exchange(
    State(options): State<AdminOptions>,
    caller: Caller,
) -> Result<(StatusCode, Json<KeyView>), Problem> {
    tracing::info!(
        event = "key.rotation_requested",
        "an administrator exchanges the cluster's key"
    );
    let before = options.api.cluster_key().taken;
    options.api.exchange_key().await?;
    caller.changed("keys", &before, &options.api.cluster_key().taken);
    Ok((StatusCode::ACCEPTED, Json(options.api.cluster_key().into())))
}

/// Which of the cluster's keys are good at the node that answers.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct KeyView {
    /// The key by which the node proves who it is.
    pub active: String,
    /// All that are good: more than one while a key is exchanged.
    pub accepted: Vec<String>,
    /// Members for which an exchange waits.
    pub pending_nodes: Vec<u64>,
}

impl From<KeyFacts> for KeyView {
    fn from(facts: KeyFacts) -> Self {
        Self {
            active: facts.spoken,
            accepted: facts.taken.into_iter().collect(),
            pending_nodes: facts.pending_nodes.into_iter().map(|node| node.0).collect(),
        }
    }
}
