//! Connection metrics. The handles are created once, so the hot path only increments them.

use holdline_metrics::{Counter, Gauge};
use holdline_types::Transport;

/// Counters for connections and the messages on them.
pub(super) struct StreamCounters {
    pub(super) received: Counter,
    pub(super) received_bytes: Counter,
    pub(super) sent: Counter,
    pub(super) sent_bytes: Counter,
    pub(super) keepalives: Counter,
    pub(super) connections: Gauge,
}

impl StreamCounters {
    pub(super) fn new() -> Self {
        Self {
            received: holdline_metrics::stream_received_total(),
            received_bytes: holdline_metrics::stream_received_bytes_total(),
            sent: holdline_metrics::stream_sent_total(),
            sent_bytes: holdline_metrics::stream_sent_bytes_total(),
            keepalives: holdline_metrics::stream_keepalives_total(),
            connections: holdline_metrics::stream_connections(),
        }
    }

    pub(super) fn opened(transport: Transport, direction: &'static str) {
        holdline_metrics::stream_opened_total(transport.param(), direction).increment(1);
    }

    pub(super) fn closed(reason: &'static str) {
        holdline_metrics::stream_closed_total(reason).increment(1);
    }

    pub(super) fn rejected(reason: &'static str) {
        holdline_metrics::stream_rejected_total(reason).increment(1);
    }

    pub(super) fn unsent(reason: &'static str) {
        holdline_metrics::stream_send_dropped_total(reason).increment(1);
    }
}
