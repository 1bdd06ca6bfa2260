//! The metrics of alarms.

use super::{Metric, MetricKind, metric};

pub(super) const METRICS: &[Metric] = &[
    metric(
        "alarms",
        MetricKind::Gauge,
        "holdline_alarms",
        &["kind", "severity"],
        "Alarms that last and are not silenced. The same at every node: do not add nodes up.",
    ),
    metric(
        "alarms",
        MetricKind::Gauge,
        "holdline_alarms_without_room",
        &[],
        "What this leader finds wrong and cannot record, because 50 alarms of that kind last.",
    ),
    metric(
        "alarms",
        MetricKind::Counter,
        "holdline_alarm_notifications_total",
        &["receiver", "outcome"],
        "Notifications that this node has posted: `delivered`, `failed`, or `given_up` for good.",
    ),
    metric(
        "alarms",
        MetricKind::Gauge,
        "holdline_alarm_events_pending",
        &[],
        "Events of alarms that wait for a receiver. The same at every node.",
    ),
    metric(
        "alarms",
        MetricKind::Counter,
        "holdline_alarm_events_dropped_total",
        &[],
        "Events that left the history while they waited for a receiver. The same at every node.",
    ),
];
