//! Figures of calls. `docs/figures.md` says how each is counted.

use holdline_stats::{Breakaway, Coverage, Dimension, FigureRow, Figures, StatsReport, Subject};
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use super::time::{self, Timestamp};

/// The figures of the calls that began in a period.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct StatsView {
    /// The period's begin, rounded down to what is kept: a minute, an hour or a day.
    pub from: Timestamp,
    /// Its end, not included, rounded up.
    pub to: Timestamp,
    /// Why calls are missing, in a sentence; `null` if none are.
    pub incomplete: Option<String>,
    /// All calls that the filters let through, each once, as their callers saw them. With the filter `trunk`: the
    /// attempts at that trunk.
    pub total: StatsRowView,
    /// A row for each value of `by`, that with most attempts first.
    pub rows: Vec<StatsRowView>,
    /// Rows that `limit` has left out.
    pub omitted: usize,
}

/// Whose figures. What they are not grouped by is `null`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct StatsSubjectView {
    /// All of it in words: `+33 by carrier-b`.
    pub name: String,
    /// The trunk that was tried.
    pub trunk: Option<String>,
    /// The trunk that the calls came from.
    pub trunk_in: Option<String>,
    /// Whose calls.
    pub tenant: Option<String>,
    /// What the dialled numbers begin with.
    pub destination: Option<String>,
    /// The site that the calls came in at.
    pub pop: Option<String>,
}

/// The figures of one subject.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct StatsRowView {
    /// Whose.
    pub subject: StatsSubjectView,
    /// Over the whole period.
    pub stats: CallStatsView,
    /// Calls that are up or being set up now, whatever the period.
    pub active_calls: u64,
    /// Calls begun per second over the last ten seconds; `null` where the peaks are.
    pub current_cps: Option<f64>,
    /// One for each `step` of the period, the oldest first; empty without `step`.
    pub series: Vec<StatsPointView>,
}

/// The figures of one minute, hour or day.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct StatsPointView {
    /// Its begin.
    pub at: Timestamp,
    /// Of the calls that began in it.
    pub stats: CallStatsView,
}

/// Counts, and what follows from them. A ratio or a mean of nothing is `null`.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct CallStatsView {
    /// Attempts that have their final status.
    pub attempts: u64,
    /// Those that have none yet. They are in no ratio.
    pub pending: u64,
    /// Attempts that got a 2xx.
    pub answered: u64,
    /// Answer-seizure ratio (ITU-T E.425), 0 to 100.
    pub asr_percent: Option<f64>,
    /// Network effectiveness ratio (ITU-T E.425), 0 to 100.
    pub ner_percent: Option<f64>,
    /// Session establishment effectiveness ratio (RFC 6076 section 4.7), 0 to 100.
    pub seer_percent: Option<f64>,
    /// Ineffective session attempts (RFC 6076 section 4.8), 0 to 100.
    pub isa_percent: Option<f64>,
    /// Completed sessions: answered, and hung up by caller or callee.
    pub sdc: u64,
    /// Average duration of the answered calls that have ended.
    pub acd_ms: Option<u64>,
    /// Their durations added up.
    pub duration_ms: u64,
    /// The same in minutes.
    pub minutes: f64,
    /// Post-dial delay, the median; within 7 %.
    pub pdd_p50_ms: Option<u64>,
    /// Its 95th percentile.
    pub pdd_p95_ms: Option<u64>,
    /// Its 99th percentile.
    pub pdd_p99_ms: Option<u64>,
    /// Most calls begun in one second; `null` if `by` and filters name more than one dimension.
    pub cps_peak: Option<u32>,
    /// Most calls at once, looked at each second; `null` likewise.
    pub calls_peak: Option<u32>,
    /// Attempts by final status, the most frequent first.
    pub statuses: Vec<StatusCountView>,
}

/// How many attempts ended with a status.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct StatusCountView {
    /// The SIP status.
    pub status: u16,
    /// How many.
    pub count: u64,
}

/// Trunks and destinations whose figures have broken away.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct StatsComparisonView {
    /// From when on calls were looked at.
    pub from: Timestamp,
    /// Why calls are missing, in a sentence; `null` if none are.
    pub incomplete: Option<String>,
    /// Trunks, destinations and pairs of them that had calls enough to be judged.
    pub evaluated: usize,
    /// That which has harmed most calls first.
    pub anomalies: Vec<AnomalyView>,
}

/// A figure that has become worse than chance explains, and still is.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct AnomalyView {
    /// Whose.
    pub subject: StatsSubjectView,
    /// `ASR`, `NER` or `PDD`.
    pub metric: String,
    /// Since when.
    pub since: Timestamp,
    /// The failure that has grown most; `null` for PDD.
    pub status: Option<u16>,
    /// `+33 by carrier-b: ASR 61 → 12 %, 503 since 14:02 UTC`.
    pub summary: String,
    /// Until then.
    pub before: CallStatsView,
    /// From then on.
    pub after: CallStatsView,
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
        }
    }
}

impl From<&holdline_stats::Comparison> for StatsComparisonView {
    fn from(comparison: &holdline_stats::Comparison) -> Self {
        Self {
            from: time::format(comparison.from),
            incomplete: incomplete(comparison.coverage),
            evaluated: comparison.judged,
            anomalies: comparison.breakaways.iter().map(Into::into).collect(),
        }
    }
}

impl From<&Subject> for StatsSubjectView {
    fn from(subject: &Subject) -> Self {
        let of = |dimension| subject.value(dimension).map(ToString::to_string);
        Self {
            name: subject.to_string(),
            trunk: of(Dimension::Trunk),
            trunk_in: of(Dimension::Source),
            tenant: of(Dimension::Tenant),
            destination: of(Dimension::Destination),
            pop: of(Dimension::Pop),
        }
    }
}

impl From<&FigureRow> for StatsRowView {
    fn from(row: &FigureRow) -> Self {
        let series = row
            .series
            .iter()
            .map(|(at, figures)| StatsPointView { at: time::format(*at), stats: figures.into() });
        Self {
            subject: (&row.subject).into(),
            stats: (&row.figures).into(),
            active_calls: row.calls_now,
            current_cps: row.cps_now,
            series: series.collect(),
        }
    }
}

impl From<&Figures> for CallStatsView {
    fn from(Figures { tally, peak }: &Figures) -> Self {
        let mut statuses: Vec<_> =
            tally.statuses().map(|(status, count)| StatusCountView { status, count }).collect();
        statuses.sort_by_key(|it| std::cmp::Reverse(it.count));
        Self {
            attempts: tally.attempts(),
            pending: tally.pending,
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
            cps_peak: peak.map(|it| it.cps),
            calls_peak: peak.map(|it| it.calls),
            statuses,
        }
    }
}

impl From<&Breakaway> for AnomalyView {
    fn from(breakaway: &Breakaway) -> Self {
        Self {
            subject: (&breakaway.subject).into(),
            metric: breakaway.figure.as_str().to_owned(),
            since: time::format(breakaway.since),
            status: breakaway.status,
            summary: breakaway.to_string(),
            before: (&breakaway.before).into(),
            after: (&breakaway.after).into(),
        }
    }
}

fn incomplete(coverage: Coverage) -> Option<String> {
    Some(match coverage {
        Coverage::Whole => return None,
        Coverage::CatchingUp(None) => {
            "this node is still fetching call detail records: ask another node".to_owned()
        }
        Coverage::CatchingUp(Some(at)) => format!(
            "this node has counted only the calls that ended by {}, and is catching up: ask another node",
            time::format(at)
        ),
        Coverage::PurgedUntil(at) => format!(
            "calls before {} were purged before this node had counted them: ask an older node",
            time::format(at)
        ),
        Coverage::Unreadable => {
            "this node cannot read some of its rollups: ask another node".to_owned()
        }
        Coverage::Crowded => {
            "there were more combinations of trunk, tenant and destination than are \
             kept apart; some calls stand under (other): ask for a shorter period or step"
                .to_owned()
        }
    })
}
