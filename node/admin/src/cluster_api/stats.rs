//! The part of [`super::ClusterApi`] for call statistics.

use async_trait::async_trait;
use holdline_model::Name;
use holdline_stats::{Anomaly, Comparison, StatsQuery, StatsQueryError, StatsReport};

use super::ClusterApiError;

/// Cluster-wide call statistics, as aggregated by this node.
#[async_trait]
pub trait StatsApi: Send + Sync + 'static {
    /// Runs a statistics query. The inner error means that the query is invalid.
    async fn stats(
        &self,
        query: StatsQuery,
    ) -> Result<Result<StatsReport, StatsQueryError>, ClusterApiError>;

    /// Returns the anomalies of the last `before_ms`. For a tenant, only its destinations are
    /// considered.
    async fn compare_stats(
        &self,
        before_ms: u64,
        tenant: Option<Name>,
    ) -> Result<Comparison, ClusterApiError>;

    /// Returns the anomalies found by this node's last periodic check (at most 30 s ago), or `None`
    /// if unknown.
    fn anomalies(&self) -> Option<Vec<Anomaly>>;
}
