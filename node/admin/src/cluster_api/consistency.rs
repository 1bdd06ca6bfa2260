//! The part of [`super::ClusterApi`] for read consistency.

use async_trait::async_trait;

use super::ClusterApiError;

/// Controls and reports the freshness of this node's state.
#[async_trait]
pub trait ConsistencyApi: Send + Sync + 'static {
    /// Waits, with a timeout, until this node has applied everything committed before the call.
    async fn linearize(&self) -> Result<(), ClusterApiError>;

    /// Returns the maximum age of this node's state in milliseconds, or `None` if it has never
    /// caught up.
    fn state_age_ms(&self) -> Option<u64>;
}
