//! Exact totals of CDRs. They come from the rollups, and from single CDRs where no rollup fits.

use std::sync::Arc;

use holdline_api::kind::BadRequest;
use holdline_api::{CdrSummaryApi, Problem, SummaryParams, SummaryView};
use holdline_control::Control;
use holdline_history::stats::StatsService;
use holdline_model::{Calendar, Name};
use holdline_runtime::active_config::ActiveConfig;
use holdline_runtime::{Replica, ReplicaError};
use holdline_stats::{
    CdrDimension, CdrGroup, Coverage, MAX_SCANNED_CDRS, Resolution, Summary, SummaryError,
    SummaryQuery,
};
use holdline_storage::CdrQuery;
use tokio::sync::watch;

use super::retention::lost_between;
use super::stats::destination;
use crate::dispatch::Context;
use crate::{Caller, params};

/// The number of CDRs that a summary reads at once.
const PAGE_CDRS: usize = 1_000;

/// The dimension that stands for both trunks.
const CARRIER: &str = "carrier";

pub(super) struct CdrSummaries {
    config: watch::Receiver<Arc<ActiveConfig>>,
    replica: Replica,
    stats: Arc<StatsService>,
}

impl CdrSummaryApi<Context> for CdrSummaries {
    async fn summarize_cdrs(
        &self,
        Context { caller, .. }: &Context,
        query: SummaryParams,
    ) -> Result<SummaryView, Problem> {
        let has_carrier = query.by.iter().flat_map(|by| by.split(',')).any(|word| word == CARRIER);
        let query = summary_query(query, caller, params::billing_days(&self.replica)?)?;
        let summary = self.stats.read(move |reader| reader.summary(query)).await;
        let mut summary = summary.map_err(ReplicaError::from)?.map_err(too_large)?;
        self.fill_gaps(&mut summary).await?;
        if has_carrier {
            let routing = Arc::clone(&self.config.borrow().routing);
            // A trunk that has been removed may have been a carrier.
            let is_customer =
                |name: &Name| routing.trunk(name).is_some() && !routing.is_carrier(name);
            summary
                .join_carriers(|name| name.as_str() != holdline_model::USERS && !is_customer(name));
        }
        let retention = self.replica.state.cdr_retention();
        if let Some(gap_start) = summary.gaps.first().map(|gap| gap.start)
            && retention.purged > 0
        {
            let first = CdrQuery { limit: 1, scan_limit: PAGE_CDRS, ..CdrQuery::default() };
            let oldest = self.replica.cdrs(&first).await?.items.pop();
            let oldest = oldest.map_or(self.replica.clock.utc(), |cdr| cdr.ended_at);
            if gap_start < oldest {
                summary.coverage = Coverage::TooOld(oldest);
            }
        }
        let mut view = SummaryView::from(&summary);
        if !lost_between(&retention, None, None, Some(summary.period.start)).is_empty() {
            let why =
                "some CDRs are lost, and may be missing here: see `holdline cdr retention show`";
            view.incomplete.get_or_insert_with(|| why.to_owned());
        }
        Ok(view)
    }
}

impl CdrSummaries {
    pub(super) fn new(control: &Control) -> Self {
        Self {
            config: control.services.config.clone(),
            replica: control.replica.clone(),
            stats: Arc::clone(&control.services.stats),
        }
    }

    /// Adds the CDRs of the periods that no rollup covers. Dropping the future stops the work after
    /// the current page.
    async fn fill_gaps(&self, summary: &mut Summary) -> Result<(), Problem> {
        let mut pages = 0..MAX_SCANNED_CDRS / PAGE_CDRS;
        for gap in summary.gaps.clone() {
            let mut query = CdrQuery {
                ended_from: Some(gap.start),
                ended_before: Some(gap.end),
                tenant: summary.query.filter.value(CdrDimension::Tenant).cloned(),
                limit: PAGE_CDRS,
                scan_limit: PAGE_CDRS,
                ..CdrQuery::default()
            };
            loop {
                pages.next().ok_or_else(|| too_large(SummaryError::TooManyCdrs))?;
                let page = self.replica.cdrs(&query).await?;
                page.items.iter().try_for_each(|cdr| summary.add_cdr(cdr)).map_err(too_large)?;
                let Some(next) = page.next else { break };
                query.after = Some(next);
            }
        }
        Ok(())
    }
}

fn too_large(error: SummaryError) -> Problem {
    BadRequest::problem(error.to_string(), error.next_step())
}

fn summary_query(
    query: SummaryParams,
    caller: &Caller,
    calendar: Calendar,
) -> Result<SummaryQuery, Problem> {
    let (from, to) = params::period_in(&calendar, query.from.as_deref(), query.to.as_deref())?;
    if query.since.is_some() && from.or(to).is_some() {
        let detail = "since cannot be combined with from or to";
        return Err(BadRequest::problem(detail, "use either since, or from and to"));
    }
    let mut by = Vec::new();
    let mut step = None::<Resolution>;
    for word in query.by.iter().flat_map(|by| by.split(',')) {
        let mut steps = ["minute", "hour", "day"].into_iter().zip(Resolution::ALL);
        if let Some((_, resolution)) = steps.find(|(name, _)| *name == word) {
            step = Some(step.map_or(resolution, |other| other.min(resolution)));
        } else if word == CARRIER {
            by.extend([CdrDimension::Trunk, CdrDimension::TrunkIn]);
        } else {
            by.push(dimension(word)?);
        }
    }
    by.sort_unstable();
    by.dedup();
    let filter = CdrGroup::default()
        .with(CdrDimension::Tenant, caller.resolve_tenant(query.tenant.map(Name::from))?)
        .with(CdrDimension::TrunkIn, query.trunk_in.map(Name::from))
        .with(CdrDimension::Trunk, query.trunk.map(Name::from))
        .with(CdrDimension::Destination, query.destination.as_deref().map(destination));
    let last_ms = params::duration_ms("since", query.since.as_deref().unwrap_or("30d"))?;
    Ok(SummaryQuery { from, to, last_ms, by, step, filter, calendar })
}

fn dimension(word: &str) -> Result<CdrDimension, Problem> {
    CdrDimension::ALL.into_iter().find(|dimension| dimension.as_str() == word).ok_or_else(|| {
        BadRequest::problem(
            format!("unknown dimension \"{}\"", params::shortened(word)),
            "group by tenant, carrier, trunk, trunk_in, destination, prefix, user, day, hour or minute",
        )
    })
}
