//! Totals of CDRs.

use serde::{Deserialize, Serialize};
use utoipa::{IntoParams, ToSchema};

use crate::endpoint::declare;
use crate::time::Timestamp;

declare! {
    // Totals contain no personal data.
    summarize_cdrs() ?SummaryParams -> SummaryView: GET "/v1/cdrs/summary", RECORDS, OwnTenant, Never;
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
    /// The start of the day, hour or minute.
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
    /// The number of CDRs.
    pub calls: u64,
    /// The CDRs of answered calls.
    pub answered: u64,
    /// The calls that Holdline rejected before it dialed anybody. Most of them have no CDR.
    pub rejected: u64,
    /// The answered calls as a percentage of all calls, including those that were rejected.
    pub asr_percent: Option<f64>,
    /// The average post-dial delay of the calls that rang or were answered.
    pub pdd_avg_ms: Option<u64>,
    /// The sum of the CDRs' `duration_ms`.
    pub duration_ms: u64,
    /// The sum of their `billed_seconds`.
    pub billed_seconds: u64,
    /// The answered calls that have no price.
    pub unpriced: u64,
    /// The currency of the amounts; `null` if no call was rated.
    pub currency: Option<String>,
    /// The sum of the CDRs' `price`, as a decimal.
    pub price: String,
    /// The sum of their `cost`; `null` for a tenant's token.
    pub cost: Option<String>,
    /// `price` minus `cost`; `null` for a tenant's token.
    pub margin: Option<String>,
}

#[derive(Clone, Debug, Default, Serialize, Deserialize, IntoParams)]
#[serde(deny_unknown_fields)]
#[into_params(parameter_in = Query)]
pub struct SummaryParams {
    /// Comma-separated dimensions to group by: tenant, trunk, trunk_in, destination, prefix, and
    /// one of day, hour and minute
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
