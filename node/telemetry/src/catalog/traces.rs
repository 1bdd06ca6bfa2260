//! The metrics of traces and their collectors.

use super::{Metric, MetricKind, metric};

pub(super) const METRICS: &[Metric] = &[
    metric("traces", MetricKind::Gauge, "holdline_trace_bytes", &[], "Length of the ring's files."),
    metric(
        "traces",
        MetricKind::Counter,
        "holdline_trace_dropped_total",
        &["reason"],
        "Rows of traces that had no room (queue, memory, disk), and calls of strangers.",
    ),
    metric(
        "traces",
        MetricKind::Counter,
        "holdline_hep_sent_total",
        &["collector"],
        "Messages sent to a collector.",
    ),
    metric(
        "traces",
        MetricKind::Counter,
        "holdline_hep_dropped_total",
        &["collector"],
        "Messages dropped because a collector was slow or away.",
    ),
    metric(
        "traces",
        MetricKind::Counter,
        "holdline_calls_unlogged_total",
        &[],
        "Failed calls without a line in the log, because there were too many.",
    ),
];
