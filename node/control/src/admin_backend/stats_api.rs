//! Admin API backend: call statistics.

use async_trait::async_trait;
use holdline_admin::cluster_api::{ClusterApiError, StatsApi};
use holdline_model::Name;
use holdline_stats::{Anomaly, Comparison, StatsQuery, StatsQueryError, StatsReport};
use holdline_switch::stats::StatsError;

use super::api::NodeApi;

#[async_trait]
impl StatsApi for NodeApi {
    async fn stats(
        &self,
        query: StatsQuery,
    ) -> Result<Result<StatsReport, StatsQueryError>, ClusterApiError> {
        self.stats.read(move |reader| reader.report(&query)).await.map_err(to_api_error)
    }

    async fn compare_stats(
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

    fn anomalies(&self) -> Option<Vec<Anomaly>> {
        self.stats.anomalies()
    }
}

fn to_api_error(error: StatsError) -> ClusterApiError {
    match error {
        StatsError::Stopping => ClusterApiError::Stopping,
        StatsError::Unreadable(cause) => ClusterApiError::Unreadable(Box::new(cause)),
    }
}
