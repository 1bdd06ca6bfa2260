//! The cluster's key, and its exchange.

use std::collections::BTreeSet;
use std::io;

use async_trait::async_trait;
use holdline_model::NodeId;

use super::ClusterApiError;

/// Which of the cluster's keys are good. Names of keys, never keys.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct KeyFacts {
    /// The one by which the node proves who it is.
    pub spoken: String,
    /// All that are good at the node: more than one while a key is exchanged.
    pub taken: BTreeSet<String>,
    /// Members for which an exchange waits.
    pub pending_nodes: BTreeSet<NodeId>,
}

/// The exchange of the key was not begun.
#[derive(Debug, thiserror::Error)]
pub enum KeyError {
    /// One is under way.
    #[error("the cluster's key is being exchanged already")]
    Changing,
    /// The new key could not be made or kept.
    #[error("the new key cannot be kept: {0}")]
    Io(io::Error),
}

/// Exchanging the cluster's key.
#[async_trait]
pub trait KeyApi: Send + Sync + 'static {
    /// The keys, as this node has them.
    fn cluster_key(&self) -> KeyFacts;

    /// Begins an exchange; returns when the new key is kept here, from where it goes to all members.
    async fn exchange_key(&self) -> Result<(), ClusterApiError>;
}
