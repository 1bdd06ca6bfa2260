//! Figures of calls, as the API asks for them.

use async_trait::async_trait;
use holdline_model::Name;
use holdline_stats::{Breakaway, Comparison, StatsQuery, StatsQueryError, StatsReport};

use super::ClusterApiError;

/// Figures of all calls of the cluster, as this node has counted them.
#[async_trait]
pub trait StatsApi: Send + Sync + 'static {
    /// The answer to a query, or what is wrong with it.
    async fn stats(
        &self,
        query: StatsQuery,
    ) -> Result<Result<StatsReport, StatsQueryError>, ClusterApiError>;

    /// What has broken away in the last `before_ms`; for a tenant, of its destinations.
    async fn compare_stats(
        &self,
        before_ms: u64,
        tenant: Option<Name>,
    ) -> Result<Comparison, ClusterApiError>;

    /// What was broken away when this node last looked, 30 s ago at most; from memory. `None` if it cannot tell.
    fn breakaways(&self) -> Option<Vec<Breakaway>>;
}
