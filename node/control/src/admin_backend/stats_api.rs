//! Admin API backend: call statistics.

use holdline_model::Name;
use holdline_stats::{Comparison, StatsQuery, StatsQueryError, StatsReport};

use super::api::NodeApi;
use crate::error::ClusterApiError;

impl NodeApi {
    /// Runs a statistics query. The inner error means that the query is invalid.
    pub async fn stats(
        &self,
        query: StatsQuery,
    ) -> Result<Result<StatsReport, StatsQueryError>, ClusterApiError> {
        Ok(self.stats.read(move |reader| reader.report(&query)).await?)
    }

    /// Returns the anomalies of the last `before_ms`. For a tenant, only its destinations are
    /// considered.
    pub async fn compare_stats(
        &self,
        before_ms: u64,
        tenant: Option<Name>,
    ) -> Result<Comparison, ClusterApiError> {
        let known = self.stats.anomalies().filter(|_| tenant.is_none()).unwrap_or_default();
        Ok(self.stats.read(move |reader| reader.compare(before_ms, tenant, &known)).await?)
    }
}
