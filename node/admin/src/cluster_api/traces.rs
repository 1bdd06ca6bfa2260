//! The part of [`super::ClusterApi`] for call traces.

use async_trait::async_trait;
use holdline_model::NodeId;
use holdline_trace::{GatheredTraces, TraceRequest};

/// Reads call traces. Each node stores the messages it handled, so no quorum is needed.
#[async_trait]
pub trait TraceApi: Send + Sync + 'static {
    /// Queries all nodes in parallel for up to 3 s, except the `silent` ones that have just failed
    /// to respond.
    async fn traces(&self, question: &TraceRequest, silent: &[NodeId]) -> GatheredTraces;
}
