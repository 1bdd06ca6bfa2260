//! The metrics of figures. `by` is a dimension, `name` its value; at most 1,024 values for each dimension.

use super::{HistogramBuckets, Metric, MetricKind, metric};

pub(super) const METRICS: &[Metric] = &[
    metric(
        "figures",
        MetricKind::Counter,
        "holdline_figures_attempts_total",
        &["by", "name", "outcome", "status"],
        "Attempts whose calls have ended, by trunk, source, tenant, destination and pop: answered, reached or failed. \
         Every node counts the whole cluster's, here and below: do not add nodes up.",
    ),
    metric(
        "figures",
        MetricKind::Counter,
        "holdline_figures_completed_total",
        &["by", "name"],
        "Answered calls that caller or callee hung up (SDC).",
    ),
    metric(
        "figures",
        MetricKind::Counter,
        "holdline_figures_talk_milliseconds_total",
        &["by", "name"],
        "Durations of answered calls.",
    ),
    metric(
        "figures",
        MetricKind::Histogram(HistogramBuckets::Setup),
        "holdline_figures_pdd_seconds",
        &["by", "name"],
        "Post-dial delay, by trunk and pop.",
    ),
    metric(
        "figures",
        MetricKind::Gauge,
        "holdline_figures_breakaways",
        &[],
        "Trunks and destinations whose figures have broken away.",
    ),
    metric(
        "figures",
        MetricKind::Gauge,
        "holdline_figures_catching_up",
        &[],
        "1 while this node's figures lack records.",
    ),
    metric(
        "figures",
        MetricKind::Counter,
        "holdline_figures_records_total",
        &[],
        "Call detail records that this node has read for its figures.",
    ),
];
