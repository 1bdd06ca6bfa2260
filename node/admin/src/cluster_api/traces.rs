//! Traces of calls.

use async_trait::async_trait;
use holdline_model::NodeId;
use holdline_trace::{GatheredTraces, TraceQuestion};

/// Traces lie with the nodes that saw them, so reading them needs no majority.
#[async_trait]
pub trait TraceApi: Send + Sync + 'static {
    /// Asks all nodes at once, for 3 s at most; not those that were `silent` a moment ago.
    async fn traces(&self, question: &TraceQuestion, silent: &[NodeId]) -> GatheredTraces;
}
