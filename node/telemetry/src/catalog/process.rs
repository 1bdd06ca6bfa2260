//! The metrics of the process.

use super::{Metric, MetricKind, metric};

pub(super) const METRICS: &[Metric] = &[
    metric("process", MetricKind::Gauge, "process_resident_memory_bytes", &[], "Memory in use."),
    metric(
        "process",
        MetricKind::Counter,
        "process_cpu_seconds_total",
        &[],
        "User and system time used.",
    ),
    metric("process", MetricKind::Gauge, "process_open_fds", &[], "File descriptors open."),
    metric(
        "process",
        MetricKind::Gauge,
        "process_max_fds",
        &[],
        "File descriptors that may be open.",
    ),
    metric(
        "log",
        MetricKind::Counter,
        "holdline_otlp_dropped_total",
        &[],
        "Lines of the log that the collector of log.otlp did not get.",
    ),
];
