//! Call statistics. They contain no personal data, so reading them is not audited.

use holdline_derive::{TenantQuery, View, endpoints};
use holdline_model::Name;
use holdline_stats::{
    Anomaly, AnomalyMetric, CallStats, Coverage, Dimension, StatsReport, StatsRow, Subject,
};
use serde::{Deserialize, Serialize};
use utoipa::{IntoParams, ToSchema};

use super::StirOutcome;
use crate::operation::status;
use crate::schema;
use crate::time::{self, Timestamp};

endpoints! {
    handler: StatsApi,
    tag: "calls",

    /// Show call statistics: ASR, NER, ACD, PDD and more
    fn show_stats(query: StatsParams) -> StatsView {
        route: GET "/v1/stats",
        roles: ANY,
        scope: OwnTenant,
        audit: Never,
        responses: [status(200, "The statistics")],
        operation_id: "stats",
    }

    /// Show the concurrent calls and the CPU usage of each node, minute by minute
    ///
    /// The responding node keeps the last 24 hours in memory, so the series start when it did.
    fn show_node_load(query: NodeLoadParams) -> NodeLoadView {
        route: GET "/v1/stats/nodes",
        roles: VIEWER,
        audit: Never,
        consistency: Local,
        responses: [status(200, "The series")],
    }

    /// List anomalies: trunks and destinations whose ASR, NER, PDD or MOS has degraded
    fn compare_stats(query: CompareParams) -> StatsComparisonView {
        route: GET "/v1/stats/compare",
        roles: ANY,
        scope: OwnTenant,
        audit: Never,
        responses: [status(200, "The anomalies")],
    }
}

/// The values of `by` that a tenant may use. Grouping by `trunk` would reveal the carriers.
pub(super) const TENANT_GROUPS: [&str; 9] =
    ["tenant", "trunk_in", "destination", "prefix", "user", "pop", "day", "hour", "minute"];

/// Statistics for the calls that started in a period.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, ToSchema, View)]
pub struct StatsView {
    /// The start of the period, rounded down to the stored resolution: a minute, an hour or a day.
    #[view(tenant)]
    pub from: Timestamp,
    /// The end of the period (exclusive), rounded up.
    #[view(tenant)]
    pub to: Timestamp,
    /// Why some calls are missing; `null` if the statistics are complete.
    #[view(tenant)]
    pub incomplete: Option<String>,
    /// All matching calls, each counted once with the result that its caller saw. With the `trunk`
    /// filter, the attempts on that trunk.
    #[view(tenant)]
    pub total: StatsRowView,
    /// One row per value of `by`, most attempts first.
    #[view(tenant)]
    pub rows: Vec<StatsRowView>,
    /// The number of rows omitted because of `limit`.
    #[view(tenant)]
    pub omitted: usize,
    /// The rejected calls among `total`, by tenant, inbound trunk and reason, most frequent first.
    /// At most `limit` are listed.
    #[view(tenant)]
    pub rejections: Vec<RejectedCallsView>,
}

/// The calls from one inbound trunk that Holdline rejected for one reason.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema, View)]
pub struct RejectedCallsView {
    /// The caller's tenant.
    #[view(tenant, column = "Tenant")]
    #[schema(value_type = schema::Name)]
    pub tenant: Name,
    /// The inbound trunk, or `users`.
    #[view(tenant(own_trunk), column = "Inbound trunk")]
    #[schema(value_type = schema::Name)]
    pub trunk_in: Name,
    /// The reason, such as `limited` or `no_route`.
    #[view(tenant, column = "Reason")]
    pub reason: String,
    /// The SIP status that the callers received.
    #[view(tenant, column = "Status")]
    pub status: u16,
    #[view(tenant, column = "Calls")]
    pub count: u64,
}

/// What a row of statistics is about. Dimensions that it is not grouped by are `null`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema, View)]
pub struct StatsSubjectView {
    /// A label made from all dimensions, such as `+33 via carrier-b`.
    #[view(tenant, column = "Name")]
    pub name: String,
    /// The outbound trunk.
    #[view(tenant(own_trunk))]
    #[schema(value_type = Option<schema::Name>)]
    pub trunk: Option<Name>,
    #[view(tenant(own_trunk))]
    #[schema(value_type = Option<schema::Name>)]
    pub trunk_in: Option<Name>,
    #[view(tenant)]
    #[schema(value_type = Option<schema::Name>)]
    pub tenant: Option<Name>,
    /// The prefix of the called numbers.
    #[view(tenant)]
    pub destination: Option<String>,
    /// The PoP where the calls arrived.
    #[view(tenant)]
    #[schema(value_type = Option<schema::Name>)]
    pub pop: Option<Name>,
}

/// The statistics of one subject.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, ToSchema, View)]
pub struct StatsRowView {
    /// What the row is about.
    #[view(tenant, columns)]
    pub subject: StatsSubjectView,
    /// The statistics over the whole period.
    #[view(tenant, columns)]
    pub stats: CallStatsView,
    /// Calls that are currently active or being set up, regardless of the period.
    #[view(tenant, column = "Active")]
    pub active_calls: u64,
    /// The CPS over the last ten seconds; `null` when `cps_peak` is.
    #[view(tenant, detail = "CPS")]
    pub current_cps: Option<f64>,
    /// One point per `step`, oldest first; empty without `step`.
    #[view(tenant)]
    pub series: Vec<StatsPointView>,
}

/// The statistics of one minute, hour or day.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, ToSchema, View)]
pub struct StatsPointView {
    /// The start of the interval.
    #[view(tenant)]
    pub at: Timestamp,
    /// The statistics of the calls that started in it.
    #[view(tenant)]
    pub stats: CallStatsView,
}

/// Call counts and the values derived from them. A ratio or average over no calls is `null`.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, ToSchema, View)]
pub struct CallStatsView {
    /// Attempts that have a final status.
    #[view(tenant, column = "Attempts")]
    pub attempts: u64,
    /// Attempts without a final status yet. They are not included in any ratio.
    #[view(tenant)]
    pub pending: u64,
    /// Attempts that Holdline rejected before it dialed anybody. They are included in every ratio.
    #[view(tenant)]
    pub rejected: u64,
    /// Attempts that received a 2xx.
    #[view(tenant)]
    pub answered: u64,
    /// Answer-seizure ratio (ITU-T E.425), 0 to 100.
    #[view(tenant, column = "ASR")]
    pub asr_percent: Option<f64>,
    /// Network effectiveness ratio (ITU-T E.425), 0 to 100.
    #[view(tenant, column = "NER")]
    pub ner_percent: Option<f64>,
    /// Session establishment effectiveness ratio (RFC 6076 section 4.7), 0 to 100.
    #[view(tenant, detail = "SEER")]
    pub seer_percent: Option<f64>,
    /// Ineffective session attempts (RFC 6076 section 4.8), 0 to 100.
    #[view(tenant, detail = "ISA")]
    pub isa_percent: Option<f64>,
    /// Completed sessions: answered, then hung up by the caller or the callee.
    #[view(tenant, detail = "SDC")]
    pub sdc: u64,
    /// Average duration of the answered calls that have ended.
    #[view(tenant, column = "ACD")]
    pub acd_ms: Option<u64>,
    /// The total duration of those calls.
    #[view(tenant)]
    pub duration_ms: u64,
    /// The total duration in minutes.
    #[view(tenant, detail = "Minutes")]
    pub minutes: f64,
    /// The median post-dial delay, accurate to 7 %.
    #[view(tenant, detail = "PDD")]
    pub pdd_p50_ms: Option<u64>,
    /// The 95th percentile of post-dial delay.
    #[view(tenant, column = "PDD p95")]
    pub pdd_p95_ms: Option<u64>,
    /// The 99th percentile of post-dial delay.
    #[view(tenant, detail = "PDD p99")]
    pub pdd_p99_ms: Option<u64>,
    /// The mean MOS of the relayed calls that have ended: of the audio from the outbound trunk if the
    /// subject has one, and otherwise from the caller.
    #[view(tenant, detail = "MOS")]
    pub mos: Option<f64>,
    /// The lost share of the RTP packets of that audio, 0 to 100.
    #[view(tenant, detail = "Loss")]
    pub loss_percent: Option<f64>,
    /// The peak CPS; `null` if `by` and the filters together use more than one dimension, and for a
    /// customer if hundreds had calls in one minute.
    #[view(tenant, detail = "CPS peak")]
    pub cps_peak: Option<u32>,
    /// The peak of concurrent calls, sampled every second; `null` when `cps_peak` is.
    #[view(tenant, detail = "Peak")]
    pub calls_peak: Option<u32>,
    /// Attempts by final status, most frequent first.
    #[view(tenant, column = "Failures", cell = Self::top_failures)]
    #[view(detail = "All failures", cell = Self::all_failures)]
    pub statuses: Vec<StatusCountView>,
    /// Ended attempts by the result of STIR/SHAKEN verification. Unverified calls are not listed.
    #[view(tenant, detail = "STIR", cell = Self::stir_counts)]
    pub stir_results: Vec<StirCountView>,
}

impl CallStatsView {
    fn top_failures(&self) -> String {
        self.failures().take(3).collect::<Vec<_>>().join(" ")
    }

    fn all_failures(&self) -> String {
        self.failures().collect::<Vec<_>>().join(" ")
    }

    /// Returns the failure statuses with their counts, such as `12×486`, most frequent first.
    fn failures(&self) -> impl Iterator<Item = String> {
        let failures = self.statuses.iter().filter(|counted| counted.status >= 300);
        failures.map(|StatusCountView { status, count }| format!("{count}×{status}"))
    }

    fn stir_counts(&self) -> String {
        let text = |StirCountView { result, count }: &StirCountView| format!("{count}×{result}");
        self.stir_results.iter().map(text).collect::<Vec<_>>().join(" ")
    }
}

/// The number of attempts with one result of STIR/SHAKEN verification.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema, View)]
pub struct StirCountView {
    #[view(tenant)]
    pub result: StirOutcome,
    /// The number of attempts.
    #[view(tenant)]
    pub count: u64,
}

/// The number of attempts that ended with one status.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema, View)]
pub struct StatusCountView {
    /// The SIP status.
    #[view(tenant)]
    pub status: u16,
    /// The number of attempts.
    #[view(tenant)]
    pub count: u64,
}

/// The load of the nodes over time.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct NodeLoadView {
    /// The nodes that were up in the period, ordered by id.
    pub nodes: Vec<NodeSeriesView>,
}

/// The load of one node over time.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct NodeSeriesView {
    pub node: u64,
    /// One point for each minute in which the node was up, oldest first.
    pub series: Vec<LoadPointView>,
}

/// The load of one node in one minute, from a sample every five seconds.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct LoadPointView {
    /// The start of the minute.
    pub at: Timestamp,
    /// The highest number of active calls that the node owned.
    pub calls: u64,
    /// The mean share of its CPUs that the node's process used, 0 to 100; `null` if not measured.
    pub cpu_percent: Option<u8>,
}

/// Anomalies in the statistics of trunks and destinations.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, ToSchema, View)]
pub struct StatsComparisonView {
    /// The start of the examined period.
    #[view(tenant)]
    pub from: Timestamp,
    /// Why some calls are missing; `null` if the statistics are complete.
    #[view(tenant)]
    pub incomplete: Option<String>,
    /// The number of trunks, destinations and combinations of the two that had enough calls to be
    /// evaluated.
    #[view(tenant)]
    pub evaluated: usize,
    /// The anomalies, ordered by the number of calls affected.
    #[view(tenant)]
    pub anomalies: Vec<AnomalyView>,
}

/// A metric that has degraded by a statistically significant amount and has not recovered.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, ToSchema, View)]
pub struct AnomalyView {
    /// The affected trunk or destination.
    #[view(tenant)]
    pub subject: StatsSubjectView,
    #[view(tenant)]
    pub metric: StatsMetric,
    /// When the anomaly started.
    #[view(tenant)]
    pub since: Timestamp,
    /// The failure status that increased most; `null` for PDD and MOS.
    #[view(tenant)]
    pub status: Option<u16>,
    /// A summary, such as `+33 via carrier-b: ASR fell from 61% to 12% since 14:02 UTC, with more 503 responses`.
    #[view(tenant)]
    pub summary: String,
    /// The statistics before the anomaly.
    #[view(tenant)]
    pub before: CallStatsView,
    /// The statistics since it started.
    #[view(tenant)]
    pub after: CallStatsView,
}

/// A metric that is monitored for anomalies.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema, View)]
#[serde(rename_all = "snake_case")]
pub enum StatsMetric {
    #[serde(rename = "ASR")]
    Asr,
    #[serde(rename = "NER")]
    Ner,
    #[serde(rename = "PDD")]
    Pdd,
    #[serde(rename = "MOS")]
    Mos,
}

impl From<&StatsReport> for StatsView {
    fn from(report: &StatsReport) -> Self {
        Self {
            from: time::format(report.period.start),
            to: time::format(report.period.end),
            incomplete: incomplete(report.coverage),
            total: (&report.total).into(),
            rows: report.rows.iter().map(Into::into).collect(),
            omitted: report.omitted,
            rejections: report.rejections.iter().map(Into::into).collect(),
        }
    }
}

impl From<&holdline_stats::Comparison> for StatsComparisonView {
    fn from(comparison: &holdline_stats::Comparison) -> Self {
        Self {
            from: time::format(comparison.from),
            incomplete: incomplete(comparison.coverage),
            evaluated: comparison.evaluated,
            anomalies: comparison.anomalies.iter().map(Into::into).collect(),
        }
    }
}

impl From<&holdline_stats::RejectedCalls> for RejectedCallsView {
    fn from(calls: &holdline_stats::RejectedCalls) -> Self {
        Self {
            tenant: calls.tenant.clone(),
            trunk_in: calls.trunk_in.clone(),
            reason: calls.reason.to_string(),
            status: calls.status,
            count: calls.count,
        }
    }
}

impl From<&Subject> for StatsSubjectView {
    fn from(subject: &Subject) -> Self {
        let of = |dimension| subject.value(dimension).cloned();
        Self {
            name: subject.to_string(),
            trunk: of(Dimension::Trunk),
            trunk_in: of(Dimension::TrunkIn),
            tenant: of(Dimension::Tenant),
            destination: subject.value(Dimension::Destination).map(ToString::to_string),
            pop: of(Dimension::Pop),
        }
    }
}

impl From<&StatsRow> for StatsRowView {
    fn from(row: &StatsRow) -> Self {
        let series = row
            .series
            .iter()
            .map(|(at, stats)| StatsPointView { at: time::format(*at), stats: stats.into() });
        Self {
            subject: (&row.subject).into(),
            stats: (&row.stats).into(),
            active_calls: row.active_calls,
            current_cps: row.current_cps,
            series: series.collect(),
        }
    }
}

impl From<&CallStats> for CallStatsView {
    fn from(CallStats { tally, peak }: &CallStats) -> Self {
        let mut statuses: Vec<_> =
            tally.statuses().map(|(status, count)| StatusCountView { status, count }).collect();
        statuses.sort_by_key(|counted| std::cmp::Reverse(counted.count));
        Self {
            attempts: tally.attempts(),
            pending: tally.pending,
            rejected: tally.rejected,
            answered: tally.answered(),
            asr_percent: tally.asr().percent(),
            ner_percent: tally.ner().percent(),
            seer_percent: tally.seer().percent(),
            isa_percent: tally.isa().percent(),
            sdc: tally.completed,
            acd_ms: tally.acd_ms(),
            duration_ms: tally.duration_ms,
            minutes: (tally.duration_ms as f64 / 600.0).round() / 100.0,
            pdd_p50_ms: tally.pdd_ms(50),
            pdd_p95_ms: tally.pdd_ms(95),
            pdd_p99_ms: tally.pdd_ms(99),
            mos: tally.mos(),
            loss_percent: tally.loss().percent(),
            cps_peak: peak.map(|peak| peak.cps),
            calls_peak: peak.map(|peak| peak.calls),
            statuses,
            stir_results: tally
                .stir_results()
                .map(|(result, count)| StirCountView { result: result.into(), count })
                .collect(),
        }
    }
}

impl From<&Anomaly> for AnomalyView {
    fn from(anomaly: &Anomaly) -> Self {
        Self {
            subject: (&anomaly.subject).into(),
            metric: match anomaly.metric {
                AnomalyMetric::Asr => StatsMetric::Asr,
                AnomalyMetric::Ner => StatsMetric::Ner,
                AnomalyMetric::Pdd(_) => StatsMetric::Pdd,
                AnomalyMetric::Mos => StatsMetric::Mos,
            },
            since: time::format(anomaly.since),
            status: anomaly.status,
            summary: anomaly.to_string(),
            before: (&anomaly.before).into(),
            after: (&anomaly.after).into(),
        }
    }
}

pub(super) fn incomplete(coverage: Coverage) -> Option<String> {
    Some(match coverage {
        Coverage::Complete => return None,
        Coverage::CatchingUp(None) => {
            "this node is still copying CDRs: try another node".to_owned()
        }
        Coverage::CatchingUp(Some(at)) => format!(
            "this node is catching up, and has counted only the calls that ended by {}: try another node",
            time::format(at)
        ),
        Coverage::PurgedUntil(at) => format!(
            "calls before {} were purged before this node counted them: only a node that has \
             run since then has their statistics, and a restored cluster has none",
            time::format(at)
        ),
        Coverage::Restoring(at) => format!(
            "calls that ended before {} are from before the restore, and are counted after \
             `holdline snapshot load-cdrs` has loaded their CDRs",
            time::format(at)
        ),
        Coverage::TooOld(at) => format!(
            "the CDRs before {} were purged, and this query needs single CDRs: start and end the \
             period at midnight UTC, and do not group by prefix or user",
            time::format(at)
        ),
        Coverage::Unreadable => {
            "this node cannot read some of its rollups: try another node".to_owned()
        }
        Coverage::Overflowed => {
            "there were too many combinations of trunk, tenant and destination, so some \
             calls are counted under (other): select one tenant or trunk, or use a step of an hour"
                .to_owned()
        }
    })
}

#[derive(Clone, Debug, Default, Serialize, Deserialize, IntoParams, TenantQuery)]
#[serde(deny_unknown_fields)]
#[into_params(parameter_in = Query)]
pub struct StatsParams {
    /// Comma-separated dimensions to group by: trunk, trunk_in, tenant, destination or pop
    #[view(tenant(only = TENANT_GROUPS))]
    pub by: Option<String>,
    /// Length of the period, such as 30m, 36h or 90d; cannot be combined with `from`
    #[view(tenant)]
    #[param(default = "1h")]
    pub since: Option<String>,
    /// Only calls that started at or after this time: RFC 3339, a date, or Unix milliseconds
    #[view(tenant)]
    pub from: Option<String>,
    /// Only calls that started before this time
    #[view(tenant)]
    pub to: Option<String>,
    /// Add a time series with this interval to each row
    #[view(tenant)]
    #[param(inline)]
    pub step: Option<StatsStep>,
    /// Only attempts on this outbound trunk
    #[view(tenant(own_trunk))]
    pub trunk: Option<String>,
    /// Only calls from this inbound trunk
    #[view(tenant(own_trunk))]
    pub trunk_in: Option<String>,
    /// Only this tenant's calls
    #[view(tenant)]
    pub tenant: Option<String>,
    /// Only destinations with this prefix; encode + as %2B
    #[view(tenant)]
    pub destination: Option<String>,
    /// Only calls that arrived at this PoP
    #[view(tenant)]
    pub pop: Option<String>,
    /// Maximum number of rows
    #[view(tenant)]
    #[param(minimum = 1, maximum = 1000, default = 100)]
    pub limit: Option<usize>,
}

#[derive(Clone, Copy, Debug, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "lowercase")]
pub enum StatsStep {
    Minute,
    Hour,
    Day,
}

#[derive(Clone, Debug, Default, Serialize, Deserialize, IntoParams, TenantQuery)]
#[serde(deny_unknown_fields)]
#[into_params(parameter_in = Query)]
pub struct CompareParams {
    /// Length of the period to examine, such as 30m, 36h or 90d
    #[view(tenant)]
    #[param(default = "2h")]
    pub since: Option<String>,
    /// Only this tenant's destinations
    #[view(tenant)]
    pub tenant: Option<String>,
}

#[derive(Clone, Debug, Default, Serialize, Deserialize, IntoParams)]
#[serde(deny_unknown_fields)]
#[into_params(parameter_in = Query)]
pub struct NodeLoadParams {
    /// Length of the period, such as 30m or 24h
    #[param(default = "1h")]
    pub since: Option<String>,
}
