//! `GET /v1/stats` and `GET /v1/stats/compare`: call statistics and anomalies.

use axum::Json;
use axum::extract::State;
use holdline_model::Name;
use holdline_stats::{Dimension, RECENT_MS, Resolution, StatsQuery, Subject};
use serde::Deserialize;
use utoipa::{IntoParams, ToSchema};

use crate::params::{self, QueryParams};
use crate::problem::kind::{BadRequest, Forbidden};
use crate::view::{StatsComparisonView, StatsView};
use crate::{AdminOptions, Caller, Problem};

#[derive(Debug, Deserialize, IntoParams)]
#[serde(deny_unknown_fields)]
#[into_params(parameter_in = Query)]
pub(crate) struct StatsParams {
    /// Comma-separated dimensions to group by: trunk, trunk_in, tenant, destination or pop
    by: Option<String>,
    /// Length of the period, such as 30m, 36h or 90d; cannot be combined with `from`
    #[param(default = "1h")]
    since: Option<String>,
    /// Only calls that started at or after this time: RFC 3339, a date, or Unix milliseconds
    from: Option<String>,
    /// Only calls that started before this time
    to: Option<String>,
    /// Add a time series with this interval to each row
    #[param(inline)]
    step: Option<StatsStep>,
    /// Only attempts on this outbound trunk
    trunk: Option<String>,
    /// Only calls from this inbound trunk
    trunk_in: Option<String>,
    /// Only this tenant's calls
    tenant: Option<String>,
    /// Only destinations with this prefix; encode + as %2B
    destination: Option<String>,
    /// Only calls that arrived at this PoP
    pop: Option<String>,
    /// Maximum number of rows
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
    /// Length of the period to examine, such as 30m, 36h or 90d
    #[param(default = "2h")]
    since: Option<String>,
    /// Only this tenant's destinations
    tenant: Option<String>,
}

/// Show call statistics: ASR, NER, ACD, PDD and more
#[utoipa::path(
    get, path = "/v1/stats", operation_id = "stats", tag = "calls", params(StatsParams),
    responses((status = 200, description = "The statistics", body = StatsView), BadRequest),
)]
pub(crate) async fn show(
    State(options): State<AdminOptions>,
    caller: Caller,
    QueryParams(params): QueryParams<StatsParams>,
) -> Result<Json<StatsView>, Problem> {
    let query = params.read(&caller)?;
    if caller.tenant.is_some() && query.names(Dimension::Trunk) {
        let detail =
            format!("statistics by outbound trunk require a token for all tenants; {caller}");
        return Err(Forbidden::problem(detail, "group by destination, trunk_in or pop"));
    }
    match options.api.stats(query).await? {
        Ok(report) => Ok(Json((&report).into())),
        Err(error) => Err(BadRequest::problem(error.to_string(), error.next_step())),
    }
}

/// List anomalies: trunks and destinations whose ASR, NER or PDD has degraded
#[utoipa::path(
    get, path = "/v1/stats/compare", operation_id = "compareStats", tag = "calls", params(CompareParams),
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

impl StatsParams {
    fn read(self, caller: &Caller) -> Result<StatsQuery, Problem> {
        let (from, to) = params::period(self.from.as_deref(), self.to.as_deref())?;
        if from.is_some() && self.since.is_some() {
            return Err(BadRequest::problem(
                "since cannot be combined with from",
                "use only one of them",
            ));
        }
        let words = self.by.iter().flat_map(|by| by.split(','));
        let mut by = words.map(dimension).collect::<Result<Vec<_>, _>>()?;
        by.sort_unstable();
        by.dedup();
        let filter = Subject::default()
            .with(Dimension::Trunk, self.trunk.map(Name::from))
            .with(Dimension::TrunkIn, self.trunk_in.map(Name::from))
            .with(Dimension::Tenant, caller.resolve_tenant(self.tenant.map(Name::from))?)
            // A + that was not percent-encoded arrives as a space.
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
        let detail = format!("unknown dimension \"{}\"", params::shortened(word));
        BadRequest::problem(detail, "group by trunk, trunk_in, tenant, destination or pop")
    })
}
