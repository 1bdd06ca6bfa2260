//! The metrics of membership.

use super::{Metric, MetricKind, metric};

pub(super) const METRICS: &[Metric] = &[
    metric(
        "membership",
        MetricKind::Gauge,
        "holdline_config_version",
        &[],
        "The version of the cluster's configuration by which this node acts; 0: there is none, and its file counts.",
    ),
    metric(
        "membership",
        MetricKind::Gauge,
        "holdline_deck_prefixes",
        &[],
        "Prefixes of the rate decks by which this node routes.",
    ),
    metric(
        "membership",
        MetricKind::Gauge,
        "holdline_deck_memory_bytes",
        &[],
        "Memory that their rates take.",
    ),
    metric(
        "membership",
        MetricKind::Counter,
        "holdline_deck_files_refused_total",
        &[],
        "Files that were refused as rate decks.",
    ),
    metric(
        "membership",
        MetricKind::Gauge,
        "holdline_format",
        &[],
        "The cluster's format as this node has applied it; docs/upgrade.md.",
    ),
    metric(
        "membership",
        MetricKind::Counter,
        "holdline_joins_total",
        &["outcome"],
        "Nodes that asked this leader to be let in: `welcome`, or why they were turned away.",
    ),
    metric(
        "membership",
        MetricKind::Counter,
        "holdline_member_changes_total",
        &["outcome"],
        "Changes of the members that this leader was asked for, `made` and `refused`.",
    ),
    metric(
        "membership",
        MetricKind::Counter,
        "holdline_peer_refused_total",
        &["reason"],
        "Connections refused between nodes: no certificate of the cluster, or one of a removed node.",
    ),
    metric(
        "membership",
        MetricKind::Gauge,
        "holdline_cluster_keys",
        &[],
        "Keys of the cluster that are good: 2 while the key is exchanged; for long if a member is down.",
    ),
    metric(
        "membership",
        MetricKind::Gauge,
        "holdline_cluster_certificate_expiry_seconds",
        &["trunk"],
        "When this node's configured certificate for other nodes expires, in seconds since 1970.",
    ),
];
