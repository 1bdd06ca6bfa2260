//! The metrics of the admin API.

use super::{Metric, MetricKind, metric};

pub(super) const METRICS: &[Metric] = &[
    metric(
        "admin API",
        MetricKind::Counter,
        "holdline_admin_requests_total",
        &["class"],
        "Requests answered, by the first digit of the status.",
    ),
    metric(
        "admin API",
        MetricKind::Counter,
        "holdline_admin_errors_total",
        &["status"],
        "Requests answered with 5xx.",
    ),
    metric(
        "admin API",
        MetricKind::Counter,
        "holdline_admin_refused_total",
        &["reason"],
        "Requests refused before they were looked at.",
    ),
    metric(
        "admin API",
        MetricKind::Counter,
        "holdline_admin_idempotency_total",
        &["outcome"],
        "Requests whose Idempotency-Key was known (replayed, in_use, reused), or whose answer was not_kept.",
    ),
    metric(
        "admin API",
        MetricKind::Counter,
        "holdline_cdr_exported_total",
        &[],
        "Call detail records sent by exports.",
    ),
    metric(
        "admin API",
        MetricKind::Counter,
        "holdline_backup_bytes_total",
        &[],
        "Bytes streamed as backups.",
    ),
    metric(
        "admin API",
        MetricKind::Gauge,
        "holdline_admin_certificate_expiry_seconds",
        &["trunk"],
        "When the certificate of `[admin.tls]` expires, in seconds since 1970.",
    ),
    metric(
        "admin API",
        MetricKind::Gauge,
        "holdline_audit_spooled",
        &[],
        "Audit events of this node that are not committed yet.",
    ),
    metric(
        "admin API",
        MetricKind::Counter,
        "holdline_audit_dropped_total",
        &["kind"],
        "Audit events that the spool did not take; from format 6 on, reads and changes are refused then.",
    ),
    metric(
        "admin API",
        MetricKind::Counter,
        "holdline_audit_evicted_total",
        &["kind"],
        "Audit entries that the cluster has purged before their time, for lack of room.",
    ),
];
