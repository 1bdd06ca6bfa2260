//! UDP socket metrics. The handles are created once, so the hot path only increments them.

use holdline_metrics::Counter;

/// Datagram counters, summed over all sockets.
pub(crate) struct DatagramCounters {
    pub(crate) received: Counter,
    pub(crate) dropped_by_kernel: Counter,
    pub(crate) dropped_queue_full: Counter,
    pub(crate) dropped_truncated: Counter,
    pub(crate) dropped_empty: Counter,
    pub(crate) sent: Counter,
    pub(crate) unsent_unknown_from: Counter,
    pub(crate) unsent_buffer_full: Counter,
    pub(crate) unsent_too_long: Counter,
    pub(crate) unsent_unreachable: Counter,
    pub(crate) unsent_failed: Counter,
}

impl DatagramCounters {
    pub(crate) fn new() -> Self {
        let dropped = |reason| holdline_metrics::udp_receive_dropped_total(reason);
        let unsent = |reason| holdline_metrics::sip_send_dropped_total(reason);
        Self {
            received: holdline_metrics::udp_received_total(),
            dropped_by_kernel: dropped("kernel"),
            dropped_queue_full: dropped("queue_full"),
            dropped_truncated: dropped("truncated"),
            dropped_empty: dropped("empty"),
            sent: holdline_metrics::udp_sent_total(),
            unsent_unknown_from: unsent("unknown_from"),
            unsent_buffer_full: unsent("buffer_full"),
            unsent_too_long: unsent("too_long"),
            unsent_unreachable: unsent("unreachable"),
            unsent_failed: unsent("other"),
        }
    }
}
