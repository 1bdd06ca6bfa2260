//! The part of [`super::ClusterApi`] for the cluster key.

use std::collections::BTreeSet;
use std::io;

use async_trait::async_trait;
use holdline_api::KeyView;
use holdline_model::NodeId;

use super::ClusterApiError;

/// The cluster keys known to a node, by key id. It never contains key material.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct KeyStatus {
    /// The key that the node authenticates with.
    pub active: String,
    /// The keys that the node accepts; more than one during a rotation.
    pub accepted: BTreeSet<String>,
    /// Members that a rotation is waiting for.
    pub pending_nodes: BTreeSet<NodeId>,
}

/// Why a key rotation could not start.
#[derive(Debug, thiserror::Error)]
pub enum KeyError {
    /// A rotation is already in progress.
    #[error("a key rotation is already in progress")]
    Changing,
    /// The new key could not be made or kept.
    #[error("cannot store the new key: {0}")]
    Io(io::Error),
}

/// Reads and rotates the cluster key.
#[async_trait]
pub trait KeyApi: Send + Sync + 'static {
    /// Returns this node's keys.
    fn cluster_key(&self) -> KeyStatus;

    /// Starts a rotation. Returns once the new key is stored on this node, which then distributes
    /// it.
    async fn rotate_key(&self) -> Result<(), ClusterApiError>;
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
