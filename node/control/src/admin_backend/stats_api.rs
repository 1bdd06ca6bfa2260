//! Admin API backend: call statistics.

use holdline_model::Name;
use holdline_stats::{Anomaly, Comparison, StatsQuery, StatsQueryError, StatsReport};
use holdline_switch::stats::StatsError;

use super::api::NodeApi;
use crate::error::ClusterApiError;

impl NodeApi {
    /// Runs a statistics query. The inner error means that the query is invalid.
    pub async fn stats(
        &self,
        query: StatsQuery,
    ) -> Result<Result<StatsReport, StatsQueryError>, ClusterApiError> {
        self.stats.read(move |reader| reader.report(&query)).await.map_err(to_api_error)
    }

    /// Returns the anomalies of the last `before_ms`. For a tenant, only its destinations are
    /// considered.
    pub async fn compare_stats(
        &self,
        before_ms: u64,
        tenant: Option<Name>,
    ) -> Result<Comparison, ClusterApiError> {
        let known = self.anomalies().filter(|_| tenant.is_none()).unwrap_or_default();
        self.stats
            .read(move |reader| reader.compare(before_ms, tenant, &known))
            .await
            .map_err(to_api_error)
    }

    /// Returns the anomalies found by this node's last periodic check (at most 30 s ago), or `None`
    /// if unknown.
    pub fn anomalies(&self) -> Option<Vec<Anomaly>> {
        self.stats.anomalies()
    }
}

fn to_api_error(error: StatsError) -> ClusterApiError {
    match error {
        StatsError::Stopping => ClusterApiError::Stopping,
        StatsError::Unreadable(cause) => ClusterApiError::Unreadable(Box::new(cause)),
    }
}
