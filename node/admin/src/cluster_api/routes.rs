//! The part of [`super::ClusterApi`] for route tests.

use async_trait::async_trait;
use holdline_call::{RouteExplanation, TestedCall};

use super::ClusterApiError;

/// Routes a call without placing it.
#[async_trait]
pub trait RouteApi: Send + Sync + 'static {
    /// Returns where a call would be routed, and why.
    async fn test_route(&self, call: TestedCall) -> Result<RouteExplanation, ClusterApiError>;
}
