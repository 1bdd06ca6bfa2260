//! `GET /v1/stats` and `GET /v1/stats/compare`: figures of calls, and which have broken away.

use axum::Json;
use axum::extract::State;
use holdline_model::Name;
use holdline_stats::{Dimension, RECENT_MS, Resolution, StatsQuery, Subject};
use serde::Deserialize;
use utoipa::{IntoParams, ToSchema};

use crate::params::{self, QueryParams};
use crate::problem::kind::{BadRequest, RoleNeeded};
use crate::view::{StatsComparisonView, StatsView};
use crate::{AdminOptions, Caller, Problem};

#[derive(Debug, Deserialize, IntoParams)]
#[serde(deny_unknown_fields)]
#[into_params(parameter_in = Query)]
pub(crate) struct StatsParams {
    /// A row for each trunk, source, tenant, destination or pop; several with commas
    by: Option<String>,
    /// How long the period is, in place of `from`: 30m, 36h, 90d
    #[param(default = "1h")]
    since: Option<String>,
    /// Only calls that began then or later: RFC 3339, or milliseconds since 1970
    from: Option<String>,
    /// Only calls that began before
    to: Option<String>,
    /// Each row with a series
    #[param(inline)]
    step: Option<StatsStep>,
    /// Only the attempts at this trunk
    trunk: Option<String>,
    /// Only calls from this trunk
    trunk_in: Option<String>,
    /// Only this tenant's calls
    tenant: Option<String>,
    /// Only destinations that begin so; a + is written %2B
    destination: Option<String>,
    /// Only calls that came in at this site
    pop: Option<String>,
    /// Rows, at most
    #[param(minimum = 1, maximum = 1000, default = 100)]
    limit: Option<usize>,
}

#[derive(Clone, Copy, Debug, Deserialize, ToSchema)]
#[serde(rename_all = "lowercase")]
enum StatsStep {
    Minute,
    Hour,
    Day,
}

#[derive(Debug, Deserialize, IntoParams)]
#[serde(deny_unknown_fields)]
#[into_params(parameter_in = Query)]
pub(crate) struct CompareParams {
    /// How far to look back: 30m, 36h, 90d
    #[param(default = "2h")]
    since: Option<String>,
    /// Only this tenant's destinations
    tenant: Option<String>,
}

/// Figures of calls: ASR, NER, ACD, PDD and more
#[utoipa::path(
    get, path = "/v1/stats", operation_id = "stats", tag = "calls", params(StatsParams),
    responses((status = 200, description = "The figures", body = StatsView), BadRequest),
)]
pub(crate) async fn show(
    State(options): State<AdminOptions>,
    caller: Caller,
    QueryParams(params): QueryParams<StatsParams>,
) -> Result<Json<StatsView>, Problem> {
    let query = params.read(&caller)?;
    if caller.tenant.is_some() && query.names(Dimension::Trunk) {
        let detail = format!("the figures of trunks need a token for all tenants; {caller}");
        return Err(RoleNeeded::problem(detail, "ask by destination, source or pop"));
    }
    match options.api.stats(query).await? {
        Ok(report) => Ok(Json((&report).into())),
        Err(error) => Err(BadRequest::problem(error.to_string(), error.next_step())),
    }
}

/// Trunks and destinations whose figures have broken away
#[utoipa::path(
    get, path = "/v1/stats/compare", operation_id = "compareStats", tag = "calls", params(CompareParams),
    responses((status = 200, description = "What is worse than before", body = StatsComparisonView), BadRequest),
)]
pub(crate) async fn compare(
    State(options): State<AdminOptions>,
    caller: Caller,
    QueryParams(params): QueryParams<CompareParams>,
) -> Result<Json<StatsComparisonView>, Problem> {
    let before_ms = params.since.map_or(Ok(RECENT_MS), |text| params::duration_ms("since", &text))?;
    let tenant = caller.narrow(params.tenant.map(Name::from))?;
    Ok(Json((&options.api.compare_stats(before_ms, tenant).await?).into()))
}

impl StatsParams {
    fn read(self, caller: &Caller) -> Result<StatsQuery, Problem> {
        let (from, to) = params::period(self.from.as_deref(), self.to.as_deref())?;
        if from.is_some() && self.since.is_some() {
            return Err(BadRequest::problem(
                "from and last both say when the period begins",
                "leave one out",
            ));
        }
        let words = self.by.iter().flat_map(|by| by.split(','));
        let mut by = words.map(dimension).collect::<Result<Vec<_>, _>>()?;
        by.sort_unstable();
        by.dedup();
        let filter = Subject::default()
            .with(Dimension::Trunk, self.trunk.map(Name::from))
            .with(Dimension::Source, self.trunk_in.map(Name::from))
            .with(Dimension::Tenant, caller.narrow(self.tenant.map(Name::from))?)
            // A + that was not encoded arrives as a space.
            .with(Dimension::Destination, self.destination.map(|it| it.replace(' ', "+").into()))
            .with(Dimension::Pop, self.pop.map(Name::from));
        let step = self.step.map(|step| match step {
            StatsStep::Minute => Resolution::Minute,
            StatsStep::Hour => Resolution::Hour,
            StatsStep::Day => Resolution::Day,
        });
        let last_ms = params::duration_ms("since", self.since.as_deref().unwrap_or("1h"))?;
        Ok(StatsQuery { from, to, last_ms, by, filter, step, limit: params::limit(self.limit)? })
    }
}

fn dimension(word: &str) -> Result<Dimension, Problem> {
    Dimension::ALL.into_iter().find(|it| it.as_str() == word).ok_or_else(|| {
        let detail = format!("figures are not kept by \"{}\"", params::shortened(word));
        BadRequest::problem(detail, "ask by trunk, source, tenant, destination or pop")
    })
}
