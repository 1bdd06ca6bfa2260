//! `GET /v1/cdrs/summary`: exact totals of CDRs.

use axum::Json;
use axum::extract::State;
use holdline_api as api;
use holdline_api::kind::BadRequest;
use holdline_api::{Problem, SummaryParams, SummaryView};
use holdline_control::SummaryApi;
use holdline_model::Name;
use holdline_stats::{CdrDimension, CdrGroup, Resolution, SummaryQuery};

use super::cdr_loss;
use crate::params::{self, QueryParams};
use crate::{AdminOptions, Caller};

/// Sum the calls, minutes, price, cost and margin of CDRs by tenant, trunk, destination or day
#[utoipa::path(
    get, path = api::summarize_cdrs::PATH, operation_id = "summarizeCdrs", tag = "cdrs",
    params(SummaryParams),
    responses((status = 200, description = "The totals", body = SummaryView), BadRequest),
)]
pub(crate) async fn show(
    State(options): State<AdminOptions>,
    caller: Caller,
    QueryParams(params): QueryParams<SummaryParams>,
) -> Result<Json<SummaryView>, Problem> {
    let query = read(params, &caller)?;
    let summary = SummaryApi(&options.api).summarize_cdrs(query).await?;
    let summary = summary.map_err(|it| BadRequest::problem(it.to_string(), it.next_step()))?;
    let mut view = SummaryView::from(&summary);
    let retention = options.api.cdr_retention();
    if !cdr_loss::between(&retention, (None, None), Some(summary.period.start)).is_empty() {
        let why = "some CDRs are lost, and may be missing here: see `holdline cdr retention show`";
        view.incomplete.get_or_insert_with(|| why.to_owned());
    }
    Ok(Json(view))
}

fn read(query: SummaryParams, caller: &Caller) -> Result<SummaryQuery, Problem> {
    let (from, to) = params::period(query.from.as_deref(), query.to.as_deref())?;
    if query.since.is_some() && from.or(to).is_some() {
        let detail = "since cannot be combined with from or to";
        return Err(BadRequest::problem(detail, "use either since, or from and to"));
    }
    let (mut by, mut step) = (Vec::new(), None::<Resolution>);
    for word in query.by.iter().flat_map(|by| by.split(',')) {
        let mut steps = ["minute", "hour", "day"].into_iter().zip(Resolution::ALL);
        if let Some((_, resolution)) = steps.find(|(name, _)| *name == word) {
            step = Some(step.map_or(resolution, |other| other.min(resolution)));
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
        // A + that was not percent-encoded arrives as a space.
        .with(CdrDimension::Destination, query.destination.map(|it| it.replace(' ', "+").into()));
    let last_ms = params::duration_ms("since", query.since.as_deref().unwrap_or("30d"))?;
    Ok(SummaryQuery { from, to, last_ms, by, step, filter })
}

fn dimension(word: &str) -> Result<CdrDimension, Problem> {
    CdrDimension::ALL.into_iter().find(|it| it.as_str() == word).ok_or_else(|| {
        BadRequest::problem(
            format!("unknown dimension \"{}\"", params::shortened(word)),
            "group by tenant, trunk, trunk_in, destination, prefix, user, day, hour or minute",
        )
    })
}
