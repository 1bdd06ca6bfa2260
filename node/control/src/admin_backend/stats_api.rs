//! Admin API backend: call statistics and summaries of CDRs.

use holdline_model::Name;
use holdline_stats::{
    CdrDimension, Comparison, Coverage, MAX_SCANNED_CDRS, StatsQuery, StatsQueryError, StatsReport,
    Summary, SummaryError, SummaryQuery,
};
use holdline_storage::CdrQuery;

use super::api::NodeApi;
use crate::error::ClusterApiError;

/// Summaries of CDRs.
#[derive(Clone, Copy, Debug)]
pub struct SummaryApi<'a>(pub &'a NodeApi);

impl SummaryApi<'_> {
    /// Sums the CDRs of a period. The inner error means that the query is too large. Dropping the
    /// future stops the work after the current page.
    pub async fn summarize_cdrs(
        self,
        query: SummaryQuery,
    ) -> Result<Result<Summary, SummaryError>, ClusterApiError> {
        let mut summary = match self.0.stats.read(move |reader| reader.summary(query)).await? {
            Ok(summary) => summary,
            Err(error) => return Ok(Err(error)),
        };
        let mut pages = 0..MAX_SCANNED_CDRS / PAGE_CDRS;
        let all = CdrQuery { limit: PAGE_CDRS, scan_limit: PAGE_CDRS, ..CdrQuery::default() };
        let tenant = summary.query.filter.value(CdrDimension::Tenant).cloned();
        for gap in summary.gaps.clone() {
            let (ended_from, ended_before, tenant) =
                (Some(gap.start), Some(gap.end), tenant.clone());
            let mut query = CdrQuery { ended_from, ended_before, tenant, ..all.clone() };
            loop {
                if pages.next().is_none() {
                    return Ok(Err(SummaryError::TooManyCdrs));
                }
                let page = self.0.cdrs(&query).await?;
                if let Err(error) = page.items.iter().try_for_each(|cdr| summary.add_cdr(cdr)) {
                    return Ok(Err(error));
                }
                let Some(next) = page.next else { break };
                query.after = Some(next);
            }
        }
        if let Some(gap) = summary.gaps.first().filter(|_| self.0.cdr_retention().purged > 0) {
            let oldest = self.0.cdrs(&CdrQuery { limit: 1, ..all }).await?.items.pop();
            let oldest = oldest.map_or(self.0.clock.utc(), |cdr| cdr.ended_at);
            if gap.start < oldest {
                summary.coverage = Coverage::TooOld(oldest);
            }
        }
        Ok(Ok(summary))
    }
}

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

/// The number of CDRs that a summary reads at once.
const PAGE_CDRS: usize = 1_000;
