//! `GET /v1/stats` and `GET /v1/stats/compare`: call statistics and anomalies.

use axum::Json;
use axum::extract::State;
use holdline_api as api;
use holdline_api::kind::BadRequest;
use holdline_api::{
    CompareParams, Problem, StatsComparisonView, StatsParams, StatsStep, StatsView,
};
use holdline_model::Name;
use holdline_stats::{Dimension, RECENT_MS, Resolution, StatsQuery, Subject};

use crate::params::{self, QueryParams};
use crate::view::View;
use crate::{AdminOptions, Caller};

/// Show call statistics: ASR, NER, ACD, PDD and more
#[utoipa::path(
    get, path = api::show_stats::PATH, operation_id = "stats", tag = "calls", params(StatsParams),
    responses((status = 200, description = "The statistics", body = StatsView), BadRequest),
)]
pub(crate) async fn show(
    State(options): State<AdminOptions>,
    caller: Caller,
    view: View,
    QueryParams(params): QueryParams<StatsParams>,
) -> Result<Json<StatsView>, Problem> {
    let query = read(params, &caller)?;
    match options.api.stats(query).await? {
        Ok(report) => Ok(Json((&view.stats(report)).into())),
        Err(error) => Err(BadRequest::problem(error.to_string(), error.next_step())),
    }
}

/// List anomalies: trunks and destinations whose ASR, NER, PDD or MOS has degraded
#[utoipa::path(
    get, path = api::compare_stats::PATH, operation_id = "compareStats", tag = "calls", params(CompareParams),
    responses((status = 200, description = "The anomalies", body = StatsComparisonView), BadRequest),
)]
pub(crate) async fn compare(
    State(options): State<AdminOptions>,
    caller: Caller,
    QueryParams(params): QueryParams<CompareParams>,
) -> Result<Json<StatsComparisonView>, Problem> {
    let before_ms =
        params.since.map_or(Ok(RECENT_MS), |text| params::duration_ms("since", &text))?;
    let tenant = caller.resolve_tenant(params.tenant.map(Name::from))?;
    Ok(Json((&options.api.compare_stats(before_ms, tenant).await?).into()))
}

fn read(query: StatsParams, caller: &Caller) -> Result<StatsQuery, Problem> {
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
        // A + that was not percent-encoded arrives as a space.
        .with(Dimension::Destination, query.destination.map(|it| it.replace(' ', "+").into()))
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
    Dimension::ALL.into_iter().find(|it| it.as_str() == word).ok_or_else(|| {
        let detail = format!("unknown dimension \"{}\"", params::shortened(word));
        BadRequest::problem(detail, "group by trunk, trunk_in, tenant, destination or pop")
    })
}
