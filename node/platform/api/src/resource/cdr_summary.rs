//! Totals of CDRs.

use holdline_derive::{TenantQuery, View, endpoints};
use holdline_model::{Currency, Money, Name};
use holdline_stats::{CdrDimension, Summary, SummaryRow};
use serde::{Deserialize, Serialize};
use utoipa::{IntoParams, ToSchema};

use super::stats::{TENANT_GROUPS, incomplete};
use crate::operation::status;
use crate::schema;
use crate::time::{self, Timestamp};

endpoints! {
    handler: CdrSummaryApi,
    tag: "cdrs",

    /// Sum the calls, minutes, price, cost and margin of CDRs by tenant, trunk, destination or day
    fn summarize_cdrs(query: SummaryParams) -> SummaryView {
        route: GET "/v1/cdrs/summary",
        roles: RECORDS,
        scope: OwnTenant,
        audit: Read,
        responses: [status(200, "The totals")],
    }
}

/// The totals of the calls that ended in a period. Amounts are exact.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, ToSchema, View)]
pub struct SummaryView {
    /// The start of the period.
    #[view(tenant)]
    pub from: Timestamp,
    /// The end of the period (exclusive).
    #[view(tenant)]
    pub to: Timestamp,
    /// The time zone of billing days, and of dates in the query.
    #[view(tenant)]
    pub time_zone: String,
    /// Why some calls are missing or are not in their own row; `null` if the totals are complete.
    #[view(tenant)]
    pub incomplete: Option<String>,
    /// All matching calls, one row per currency.
    #[view(tenant)]
    pub totals: Vec<SummaryRowView>,
    /// One row per value of `by` and currency, ordered by time and then by name. A value without
    /// calls has no row.
    #[view(tenant)]
    pub rows: Vec<SummaryRowView>,
}

/// The totals of one group of calls. Dimensions that it is not grouped by are `null`.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, ToSchema, View)]
pub struct SummaryRowView {
    /// The billing day, such as `2026-11-23`, if the rows are grouped by day, hour or minute.
    #[view(tenant, detail = "Day")]
    pub day: Option<String>,
    /// The start of the day, hour or minute, or of the period if that is later.
    #[view(tenant, detail = "From")]
    pub from: Option<Timestamp>,
    /// Its end (exclusive). With `from`, it selects the row's CDRs in `GET /v1/cdrs`.
    #[view(tenant)]
    pub to: Option<Timestamp>,
    #[view(tenant, detail = "Tenant")]
    #[schema(value_type = Option<schema::Name>)]
    pub tenant: Option<Name>,
    #[view(tenant(own_trunk), detail = "Inbound trunk")]
    #[schema(value_type = Option<schema::Name>)]
    pub trunk_in: Option<Name>,
    /// The outbound trunk that answered or was tried last; also `null` for calls without one.
    #[view(tenant(own_trunk), detail = "Trunk")]
    #[schema(value_type = Option<schema::Name>)]
    pub trunk: Option<Name>,
    /// The country code of the called numbers, or their route's prefix if that is longer.
    #[view(tenant, detail = "Destination")]
    pub destination: Option<String>,
    /// The prefix that matched in the sell deck; also `null` for calls without one.
    #[view(tenant, detail = "Prefix")]
    pub prefix: Option<String>,
    /// The calling user; also `null` for calls from a trunk.
    #[view(tenant, detail = "User")]
    pub user: Option<String>,
    /// The number of CDRs, without side charges and surplus answers.
    #[view(tenant)]
    pub calls: u64,
    /// The CDRs of the kinds `inbound` and `caller`. They add only to `billed_seconds` and to the
    /// amounts, because another CDR counts their call.
    #[view(tenant, detail = "Side charges")]
    pub side_charges: u64,
    /// The CDRs of answered calls.
    #[view(tenant, column = "Answered")]
    pub answered: u64,
    /// The calls that Holdline rejected before it dialed anybody. Most of them have no CDR.
    #[view(tenant, column = "Rejected")]
    pub rejected: u64,
    /// All calls: the CDRs, and the rejected calls that have none.
    #[view(tenant, column = "Attempts")]
    pub attempts: u64,
    /// `answered` as a percentage of `attempts`.
    #[view(tenant, column = "ASR")]
    pub asr_percent: Option<f64>,
    /// The average post-dial delay of the calls that rang or were answered.
    #[view(tenant, column = "PDD")]
    pub pdd_avg_ms: Option<u64>,
    /// The sum of the CDRs' `duration_ms`.
    #[view(tenant, column = "Minutes", cell = Self::minutes)]
    pub duration_ms: u64,
    /// The sum of their `billed_seconds`.
    #[view(tenant, column = "Billed seconds")]
    pub billed_seconds: u64,
    /// The answered calls for which the tenant's sell deck had no rate.
    #[view(tenant, column = "Unpriced")]
    pub unpriced: u64,
    /// The answered calls whose caller never sent an ACK.
    #[view(tenant, column = "No ACK")]
    pub ack_missing: u64,
    /// The currency of the amounts; `null` if no call was rated.
    #[view(tenant, column = "Currency")]
    #[schema(value_type = Option<schema::Currency>)]
    pub currency: Option<Currency>,
    /// The sum of the CDRs' `price`, as a decimal.
    #[view(tenant, column = "Price")]
    #[schema(value_type = schema::Money)]
    pub price: Money,
    /// The sum of their `cost`; `null` for a tenant's token.
    #[view(column = "Cost")]
    #[schema(value_type = Option<schema::Money>)]
    pub cost: Option<Money>,
    /// `price` minus `cost`; `null` for a tenant's token.
    #[view(column = "Margin")]
    #[schema(value_type = Option<schema::Money>)]
    pub margin: Option<Money>,
}

impl From<&Summary> for SummaryView {
    fn from(summary: &Summary) -> Self {
        let views = |rows: Vec<SummaryRow>| {
            rows.iter().map(|row| SummaryRowView::new(row, summary)).collect()
        };
        Self {
            from: time::format(summary.period.start),
            to: time::format(summary.period.end),
            time_zone: summary.query.calendar.zone.to_string(),
            incomplete: incomplete(summary.coverage),
            totals: views(summary.totals()),
            rows: views(summary.rows()),
        }
    }
}

impl SummaryRowView {
    fn new(SummaryRow { at, group, totals }: &SummaryRow, summary: &Summary) -> Self {
        let of = |dimension| group.value(dimension).cloned();
        let text = |dimension| group.value(dimension).map(ToString::to_string);
        let period = &summary.period;
        let step = at.and_then(|at| summary.query.step_at(at));
        Self {
            day: at.map(|at| format!("{:.10}", time::format(summary.query.calendar.local(at)))),
            from: at.map(|at| time::format(at.max(period.start))),
            to: step.map(|step| time::format(step.end.min(period.end))),
            tenant: of(CdrDimension::Tenant),
            trunk_in: of(CdrDimension::TrunkIn),
            trunk: of(CdrDimension::Trunk),
            destination: text(CdrDimension::Destination),
            prefix: text(CdrDimension::Prefix),
            user: text(CdrDimension::User),
            calls: totals.calls,
            side_charges: totals.side_charges,
            answered: totals.answered,
            rejected: totals.rejected,
            attempts: totals.asr().whole,
            asr_percent: totals.asr().percent(),
            pdd_avg_ms: totals.pdd_avg_ms(),
            duration_ms: totals.duration_ms,
            billed_seconds: totals.billed_seconds,
            unpriced: totals.unpriced,
            ack_missing: totals.ack_missing,
            currency: group.currency,
            price: totals.price,
            cost: Some(totals.cost),
            margin: Some(totals.price - totals.cost),
        }
    }

    fn minutes(&self) -> f64 {
        self.duration_ms as f64 / 60_000.0
    }
}

#[derive(Clone, Debug, Default, Serialize, Deserialize, IntoParams, TenantQuery)]
#[serde(deny_unknown_fields)]
#[into_params(parameter_in = Query)]
pub struct SummaryParams {
    /// Comma-separated dimensions to group by: tenant, trunk, trunk_in, destination, prefix, user,
    /// and one of day, hour and minute. `carrier` replaces both trunks: `trunk` is then the carrier that
    /// took the calls, or else the one that delivered them
    #[view(tenant(only = TENANT_GROUPS))]
    pub by: Option<String>,
    /// Length of the period, such as 36h or 7d, extended back to a whole minute, hour or day; cannot
    /// be combined with `from` or `to`
    #[view(tenant)]
    #[param(default = "30d")]
    pub since: Option<String>,
    /// Only calls that ended at or after this time: RFC 3339, a date, or Unix milliseconds
    #[view(tenant)]
    pub from: Option<String>,
    /// Only calls that ended before this time
    #[view(tenant)]
    pub to: Option<String>,
    /// Only this tenant's calls
    #[view(tenant)]
    pub tenant: Option<String>,
    /// Only calls on this outbound trunk
    #[view(tenant(own_trunk))]
    pub trunk: Option<String>,
    /// Only calls from this inbound trunk
    #[view(tenant(own_trunk))]
    pub trunk_in: Option<String>,
    /// Only destinations with this prefix; encode + as %2B
    #[view(tenant)]
    pub destination: Option<String>,
}
