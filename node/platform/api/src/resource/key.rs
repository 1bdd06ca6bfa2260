//! The cluster key, with which the nodes authenticate each other. Only key ids are returned.

use holdline_derive::endpoints;
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use crate::operation::status;

endpoints! {
    handler: KeyApi,
    tag: "cluster",

    /// Show the ids of the active and accepted cluster keys
    fn show_key() -> KeyView {
        route: GET "/v1/key",
        roles: VIEWER,
        audit: Never,
        consistency: Local,
        responses: [status(200, "The keys")],
    }

    /// Rotate the cluster key without interrupting calls
    fn rotate_key() -> KeyView {
        route: POST "/v1/key/rotate",
        roles: ADMIN,
        audit: Change,
        consistency: Local,
        responses: [status(202, "The new key is being distributed to all members")],
        problems: [KeyRotationFailed],
    }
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
