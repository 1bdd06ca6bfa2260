//! The metrics of the console.

use super::{Metric, MetricKind, metric};

pub(super) const METRICS: &[Metric] = &[
    metric("console", MetricKind::Gauge, "holdline_console_streams", &[], "Pages that are live."),
    metric(
        "console",
        MetricKind::Counter,
        "holdline_console_renders_total",
        &["lane"],
        "Pages made: opened by somebody, live, or polled for lack of a stream.",
    ),
    metric(
        "console",
        MetricKind::Counter,
        "holdline_console_busy_total",
        &["lane"],
        "Pages, actions and sign-ins that were put off for lack of room.",
    ),
];
