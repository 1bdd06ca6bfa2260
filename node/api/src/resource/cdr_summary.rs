//! Totals of CDRs.

use holdline_stats::{CdrDimension, Resolution, Summary, SummaryRow};
use serde::{Deserialize, Serialize};
use utoipa::{IntoParams, ToSchema};

use crate::endpoint::declare;
use crate::time::{self, Timestamp};

declare! {
    summarize_cdrs() ?SummaryParams -> SummaryView: GET "/v1/cdrs/summary", RECORDS, OwnTenant, Read;
}

/// The totals of the calls that ended in a period. Amounts are exact.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct SummaryView {
    /// The start of the period.
    pub from: Timestamp,
    /// The end of the period (exclusive).
    pub to: Timestamp,
    /// Why some calls are missing or are not in their own row; `null` if the totals are complete.
    pub incomplete: Option<String>,
    /// All matching calls, one row per currency.
    pub totals: Vec<SummaryRowView>,
    /// One row per value of `by` and currency, ordered by time and then by name. A value without
    /// calls has no row.
    pub rows: Vec<SummaryRowView>,
}

/// The totals of one group of calls. Dimensions that it is not grouped by are `null`.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct SummaryRowView {
    /// The day (UTC), such as `2026-11-23`, if the rows are grouped by day, hour or minute.
    pub day: Option<String>,
    /// The start of the day, hour or minute, or of the period if that is later.
    pub from: Option<Timestamp>,
    /// Its end (exclusive). With `from`, it selects the row's CDRs in `GET /v1/cdrs`.
    pub to: Option<Timestamp>,
    /// The tenant.
    pub tenant: Option<String>,
    /// The inbound trunk.
    pub trunk_in: Option<String>,
    /// The outbound trunk that answered or was tried last; also `null` for calls without one.
    pub trunk: Option<String>,
    /// The country code of the called numbers, or their route's prefix if that is longer.
    pub destination: Option<String>,
    /// The prefix that matched in the sell deck; also `null` for calls without one.
    pub prefix: Option<String>,
    /// The calling user; also `null` for calls from a trunk.
    pub user: Option<String>,
    /// The number of CDRs.
    pub calls: u64,
    /// The CDRs of answered calls.
    pub answered: u64,
    /// The calls that Holdline rejected before it dialed anybody. Most of them have no CDR.
    pub rejected: u64,
    /// All calls: the CDRs, and the rejected calls that have none.
    pub attempts: u64,
    /// `answered` as a percentage of `attempts`.
    pub asr_percent: Option<f64>,
    /// The average post-dial delay of the calls that rang or were answered.
    pub pdd_avg_ms: Option<u64>,
    /// The sum of the CDRs' `duration_ms`.
    pub duration_ms: u64,
    /// The sum of their `billed_seconds`.
    pub billed_seconds: u64,
    /// The answered calls for which the tenant's sell deck had no rate.
    pub unpriced: u64,
    /// The answered calls whose caller never sent an ACK.
    pub ack_missing: u64,
    /// The currency of the amounts; `null` if no call was rated.
    pub currency: Option<String>,
    /// The sum of the CDRs' `price`, as a decimal.
    pub price: String,
    /// The sum of their `cost`; `null` for a tenant's token.
    pub cost: Option<String>,
    /// `price` minus `cost`; `null` for a tenant's token.
    pub margin: Option<String>,
}

impl From<&Summary> for SummaryView {
    fn from(summary: &Summary) -> Self {
        let views = |rows: Vec<SummaryRow>| {
            rows.iter().map(|row| SummaryRowView::new(row, summary)).collect()
        };
        Self {
            from: time::format(summary.period.start),
            to: time::format(summary.period.end),
            incomplete: super::stats::incomplete(summary.coverage),
            totals: views(summary.totals()),
            rows: views(summary.rows()),
        }
    }
}

impl SummaryRowView {
    fn new(SummaryRow { at, group, totals }: &SummaryRow, summary: &Summary) -> Self {
        let of = |dimension| group.value(dimension).map(ToString::to_string);
        let (period, step_ms) = (&summary.period, summary.query.step.map_or(0, Resolution::ms));
        Self {
            day: at.map(|at| time::format(at).chars().take_while(|c| *c != 'T').collect()),
            from: at.map(|at| time::format(at.max(period.start))),
            to: at.map(|at| time::format(at.plus_ms(step_ms).min(period.end))),
            tenant: of(CdrDimension::Tenant),
            trunk_in: of(CdrDimension::TrunkIn),
            trunk: of(CdrDimension::Trunk),
            destination: of(CdrDimension::Destination),
            prefix: of(CdrDimension::Prefix),
            user: of(CdrDimension::User),
            calls: totals.calls,
            answered: totals.answered,
            rejected: totals.rejected,
            attempts: totals.asr().whole,
            asr_percent: totals.asr().percent(),
            pdd_avg_ms: totals.pdd_avg_ms(),
            duration_ms: totals.duration_ms,
            billed_seconds: totals.billed_seconds,
            unpriced: totals.unpriced,
            ack_missing: totals.ack_missing,
            currency: group.currency.map(|it| it.to_string()),
            price: totals.price.to_string(),
            cost: Some(totals.cost.to_string()),
            margin: Some((totals.price - totals.cost).to_string()),
        }
    }
}

#[derive(Clone, Debug, Default, Serialize, Deserialize, IntoParams)]
#[serde(deny_unknown_fields)]
#[into_params(parameter_in = Query)]
pub struct SummaryParams {
    /// Comma-separated dimensions to group by: tenant, trunk, trunk_in, destination, prefix, user,
    /// and one of day, hour and minute
    pub by: Option<String>,
    /// Length of the period, such as 36h or 7d, extended back to a whole minute, hour or day; cannot
    /// be combined with `from` or `to`
    #[param(default = "30d")]
    pub since: Option<String>,
    /// Only calls that ended at or after this time: RFC 3339, a date, or Unix milliseconds
    pub from: Option<String>,
    /// Only calls that ended before this time
    pub to: Option<String>,
    /// Only this tenant's calls
    pub tenant: Option<String>,
    /// Only calls on this outbound trunk
    pub trunk: Option<String>,
    /// Only calls from this inbound trunk
    pub trunk_in: Option<String>,
    /// Only destinations with this prefix; encode + as %2B
    pub destination: Option<String>,
}
