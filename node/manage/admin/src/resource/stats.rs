//! Call statistics and their anomalies.

use std::sync::Arc;

use holdline_api::kind::BadRequest;
use holdline_api::{
    CompareParams, NodeLoadParams, NodeLoadView, Problem, StatsApi, StatsComparisonView,
    StatsParams, StatsStep, StatsView,
};
use holdline_control::{Control, LoadHistory};
use holdline_history::stats::StatsService;
use holdline_model::Name;
use holdline_runtime::ReplicaError;
use holdline_stats::{Dimension, RECENT_MS, Resolution, StatsQuery, Subject};

use crate::dispatch::Context;
use crate::{Caller, params};

pub(super) struct Statistics {
    stats: Arc<StatsService>,
    load: Arc<LoadHistory>,
}

impl StatsApi<Context> for Statistics {
    async fn show_stats(
        &self,
        Context { caller, view, .. }: &Context,
        query: StatsParams,
    ) -> Result<StatsView, Problem> {
        let query = stats_query(query, caller)?;
        let report = self.stats.read(move |reader| reader.report(&query)).await;
        match report.map_err(ReplicaError::from)? {
            Ok(report) => Ok(StatsView::from(&view.stats(report))),
            Err(error) => Err(BadRequest::problem(error.to_string(), error.next_step())),
        }
    }

    async fn show_node_load(
        &self,
        _: &Context,
        query: NodeLoadParams,
    ) -> Result<NodeLoadView, Problem> {
        let last_ms = params::duration_ms("since", query.since.as_deref().unwrap_or("1h"))?;
        Ok(self.load.since(last_ms))
    }

    async fn compare_stats(
        &self,
        Context { caller, .. }: &Context,
        query: CompareParams,
    ) -> Result<StatsComparisonView, Problem> {
        let since = query.since.as_deref();
        let before_ms = since.map_or(Ok(RECENT_MS), |text| params::duration_ms("since", text))?;
        let tenant = caller.resolve_tenant(query.tenant.map(Name::from))?;
        // The known anomalies are those of all calls, and a tenant gets only its own destinations.
        let known = self.stats.status().anomalies.filter(|_| tenant.is_none()).unwrap_or_default();
        let comparison = self.stats.read(move |reader| reader.compare(before_ms, tenant, &known));
        Ok(StatsComparisonView::from(&comparison.await.map_err(ReplicaError::from)?))
    }
}

impl Statistics {
    pub(super) fn new(control: &Control) -> Self {
        Self { stats: Arc::clone(&control.services.stats), load: Arc::clone(&control.load) }
    }
}

/// Parses the parameter `destination`. A + that was not percent-encoded arrives as a space.
pub(super) fn destination(text: &str) -> Name {
    text.replace(' ', "+").into()
}

fn stats_query(query: StatsParams, caller: &Caller) -> Result<StatsQuery, Problem> {
    let (from, to) = params::period(query.from.as_deref(), query.to.as_deref())?;
    if from.is_some() && query.since.is_some() {
        return Err(BadRequest::problem(
            "since cannot be combined with from",
            "use only one of them",
        ));
    }
    let words = query.by.iter().flat_map(|by| by.split(','));
    let mut by = words.map(dimension).collect::<Result<Vec<_>, _>>()?;
    by.sort_unstable();
    by.dedup();
    let filter = Subject::default()
        .with(Dimension::Trunk, query.trunk.map(Name::from))
        .with(Dimension::TrunkIn, query.trunk_in.map(Name::from))
        .with(Dimension::Tenant, caller.resolve_tenant(query.tenant.map(Name::from))?)
        .with(Dimension::Destination, query.destination.as_deref().map(destination))
        .with(Dimension::Pop, query.pop.map(Name::from));
    let step = query.step.map(|step| match step {
        StatsStep::Minute => Resolution::Minute,
        StatsStep::Hour => Resolution::Hour,
        StatsStep::Day => Resolution::Day,
    });
    let last_ms = params::duration_ms("since", query.since.as_deref().unwrap_or("1h"))?;
    Ok(StatsQuery { from, to, last_ms, by, filter, step, limit: params::limit(query.limit)? })
}

fn dimension(word: &str) -> Result<Dimension, Problem> {
    Dimension::ALL.into_iter().find(|dimension| dimension.as_str() == word).ok_or_else(|| {
        let detail = format!("unknown dimension \"{}\"", params::shortened(word));
        BadRequest::problem(detail, "group by trunk, trunk_in, tenant, destination or pop")
    })
}
