//! `[probe]` and `[circuit_breaker]`: health checks for all trunks.

use holdline_routing::{BreakerOptions, ProbeOptions};

use crate::reader::{Table, keys, ty};

pub(super) fn read_probe(table: &Table<'_>) -> Option<ProbeOptions> {
    let mut probe = ProbeOptions::default();
    keys! { table:
        /// The interval between pings to a reachable trunk, with 10 % jitter.
        interval_ms: ty::timeout() => probe.interval;
        /// The interval between pings to a trunk that has missed a ping or has started to respond
        /// again.
        suspect_interval_ms: ty::timeout() => probe.doubt_interval;
        /// How long to wait for the response to a ping.
        timeout_ms: ty::timeout() => probe.timeout;
        /// The number of consecutive failed pings after which the trunk is down.
        down_after: ty::int(1..=1_000) => probe.down_after;
        /// The number of consecutive successful pings after which the trunk is up again.
        up_after: ty::int(1..=1_000) => probe.up_after;
        /// The response codes that count as a failed ping.
        down_statuses: ty::list(ty::int(300..=699)) => probe.down_statuses;
    }
    table.ordered("suspect_interval_ms", probe.doubt_interval, "interval_ms", probe.interval);
    Some(probe)
}

pub(super) fn read_breaker(table: &Table<'_>) -> Option<BreakerOptions> {
    let mut breaker = BreakerOptions::default();
    keys! { table:
        /// Enables the circuit breaker for all trunks.
        enabled: ty::boolean() => breaker.is_on;
        /// The number of consecutive failed calls that opens the breaker.
        failures: ty::int(1..=1_000) => breaker.failures;
        /// The response codes that count as failures, in addition to timeouts and transport errors.
        /// Such a response with Retry-After opens the breaker immediately for that time.
        statuses: ty::list(ty::int(300..=699)) => breaker.statuses;
        /// How long the breaker stays open the first time. The time doubles on each repeat.
        open_ms: ty::timeout() => breaker.open;
        /// The maximum time that the breaker stays open. It also limits Retry-After.
        open_max_ms: ty::timeout() => breaker.open_max;
    }
    table.ordered("open_ms", breaker.open, "open_max_ms", breaker.open_max);
    Some(breaker)
}
