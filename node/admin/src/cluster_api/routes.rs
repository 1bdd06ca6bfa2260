//! Calls that nobody places.

use async_trait::async_trait;
use holdline_call::{RouteExplanation, TestedCall};

use super::ClusterApiError;

/// Route tests.
#[async_trait]
pub trait RouteApi: Send + Sync + 'static {
    /// Where a call would go, and why.
    async fn test_route(&self, call: TestedCall) -> Result<RouteExplanation, ClusterApiError>;
}
