//! Tells a sudden rise of the load from the backlog of a stall.
//!
//! Overload control gives a backlog time to drain, and most of a call's cost follows its admission. A
//! step to several times the capacity would therefore be admitted for seconds, and delay all calls for
//! longer still. A stall adds no calls, however. So while a node is behind, it admits only about twice
//! the rate that it has recently served without delay.

use std::time::Duration;

use holdline_guard::{Meter, MeterRate};

/// The new calls of a node.
#[derive(Debug, Default)]
pub(super) struct Surge {
    /// The delay that the distance between sites explains.
    pub(super) distance: Duration,
    /// The recent rate of calls that were admitted without delay, in CPS.
    usual: f64,
    updated_ns: u64,
    offered: Meter,
    until_ns: u64,
}

impl Surge {
    /// Counts a new call, and returns whether it must be rejected. `delay` is how far the shard is behind.
    pub(super) fn rejects(&mut self, now_ns: u64, delay: Duration) -> bool {
        let elapsed = Duration::from_nanos(now_ns.saturating_sub(self.updated_ns));
        self.usual *= (-elapsed.as_secs_f64() / MEMORY_S).exp();
        self.updated_ns = self.updated_ns.max(now_ns);
        // A takeover doubles the load, and starts with the calls of almost three seconds.
        let rate = MeterRate::new(
            (LEAST_RATE + 2.0 * self.usual) as u32,
            (LEAST_BURST + 3.0 * self.usual) as u32,
        );
        if self.offered.take(now_ns, rate) {
            return false;
        }
        self.until_ns = now_ns.saturating_add(CALM_NS);
        delay >= self.distance + BEHIND
    }

    /// Notes that the call was admitted.
    pub(super) fn admitted(&mut self, delay: Duration) {
        if delay < self.distance + ON_TIME {
            self.usual += 1.0 / MEMORY_S;
        }
    }

    /// Returns whether the load has exceeded the usual one within the last second.
    pub(super) const fn is_active(&self, now_ns: u64) -> bool {
        now_ns < self.until_ns
    }
}

/// The CPS and the burst that are no surge even on a quiet node.
const LEAST_RATE: f64 = 50.0;
const LEAST_BURST: f64 = 150.0;

/// The time constant of the usual rate, in seconds.
const MEMORY_S: f64 = 10.0;

const ON_TIME: Duration = Duration::from_millis(200);
const BEHIND: Duration = Duration::from_millis(500);
const CALM_NS: u64 = 1_000_000_000;

#[cfg(test)]
mod tests {
    use std::ops::Range;

    use super::*;

    /// Offers calls at an even rate during `span_ms`, and returns how many are rejected.
    fn offer(surge: &mut Surge, span_ms: Range<u64>, calls: u64, delay_ms: u64) -> u64 {
        let delay = Duration::from_millis(delay_ms);
        let apart_ns = (span_ms.end - span_ms.start) * 1_000_000 / calls;
        let mut rejected = 0;
        for call in 0..calls {
            if surge.rejects(span_ms.start * 1_000_000 + call * apart_ns, delay) {
                rejected += 1;
            } else {
                surge.admitted(delay);
            }
        }
        rejected
    }

    #[test]
    fn a_step_is_limited_only_on_a_node_that_it_delays() {
        assert_eq!(offer(&mut Surge::default(), 0..3_000, 900, 400), 0);
        let rejected = offer(&mut Surge::default(), 0..3_000, 900, 600);
        assert!((590..=610).contains(&rejected), "{rejected}");
        let mut far = Surge { distance: Duration::from_millis(450), ..Surge::default() };
        assert_eq!(offer(&mut far, 0..3_000, 900, 600), 0);
    }

    #[test]
    fn the_backlog_of_a_stall_and_the_load_of_a_failed_node_are_no_surge() {
        let mut surge = Surge::default();
        offer(&mut surge, 0..30_000, 9_000, 0);
        assert_eq!(offer(&mut surge, 31_000..31_100, 330, 1_000), 0);
        offer(&mut surge, 31_100..40_000, 2_670, 0);
        assert_eq!(offer(&mut surge, 40_000..42_000, 1_800, 1_000), 0);
    }
}
