//! Tells a sudden rise of the load from the backlog of a stall.
//!
//! Overload control gives a backlog time to drain, and most of a call's cost follows its admission. A
//! step to several times the capacity would therefore be admitted for seconds, and delay all calls for
//! longer still. A stall adds no calls, however. So a node that is behind, and is offered clearly more
//! calls than it has recently served without delay, admits none until it has caught up.

use std::time::Duration;

use super::NodeSize;
use crate::{Meter, MeterRate};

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
    /// Until this time, all calls are rejected.
    closed_until_ns: u64,
}

#[expect(clippy::float_arithmetic, reason = "no other node must agree with the usual rate")]
impl Surge {
    /// Counts a new call that arrived at `arrived_ns`.
    pub(super) fn count(&mut self, now_ns: u64, arrived_ns: u64, size: NodeSize) {
        // The burst covers a connection's calls during a stall of one second, which have no arrival time.
        let rate = MeterRate::new(
            (size.scale(LEAST_RATE) + GROWTH * self.usual) as u32,
            (size.scale(LEAST_BURST) + self.usual) as u32,
        );
        if !self.offered.take(arrived_ns, rate) {
            self.until_ns = now_ns.saturating_add(CALM_NS);
        }
    }

    /// Returns whether a new call must be rejected. `delay` is how far the shard is behind.
    pub(super) fn rejects(&mut self, now_ns: u64, delay: Duration) -> bool {
        let elapsed = Duration::from_nanos(now_ns.saturating_sub(self.updated_ns));
        self.updated_ns = self.updated_ns.max(now_ns);
        let behind = delay.saturating_sub(self.distance);
        // Late calls are not counted, so the usual rate must outlast a stall and its backlog.
        if behind < ON_TIME {
            self.usual *= (-elapsed.as_secs_f64() / MEMORY_S).exp();
        }
        if self.is_active(now_ns) && behind >= BEHIND {
            // Commits come in bursts, so the next call may see no delay although the backlog remains.
            let pause_ns = u64::try_from(behind.as_nanos()).unwrap_or(u64::MAX).min(CALM_NS);
            self.closed_until_ns = self.closed_until_ns.max(now_ns.saturating_add(pause_ns));
        }
        now_ns < self.closed_until_ns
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

/// The multiple of the usual rate that is no surge either.
const GROWTH: f64 = 1.25;

/// The time constant of the usual rate, in seconds.
const MEMORY_S: f64 = 10.0;

const ON_TIME: Duration = Duration::from_millis(200);
const BEHIND: Duration = Duration::from_millis(300);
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
            let now_ns = span_ms.start * 1_000_000 + call * apart_ns;
            surge.count(now_ns, now_ns, NodeSize::default());
            if surge.rejects(now_ns, delay) {
                rejected += 1;
            } else {
                surge.admitted(delay);
            }
        }
        rejected
    }

    #[test]
    fn a_step_is_limited_only_on_a_node_that_it_delays() {
        assert_eq!(offer(&mut Surge::default(), 0..3_000, 900, 250), 0);
        let rejected = offer(&mut Surge::default(), 0..3_000, 900, 600);
        assert!((710..=730).contains(&rejected), "{rejected}");
        let mut far = Surge { distance: Duration::from_millis(450), ..Surge::default() };
        assert_eq!(offer(&mut far, 0..3_000, 900, 600), 0);
    }

    #[test]
    fn a_busy_node_notices_a_step_within_a_second_and_pauses_for_as_long_as_it_is_behind() {
        let mut surge = Surge::default();
        offer(&mut surge, 0..30_000, 1_500, 0);
        assert_eq!(offer(&mut surge, 30_000..31_000, 330, 250), 0);
        assert_eq!(offer(&mut surge, 31_000..31_100, 33, 400), 33);
        assert_eq!(offer(&mut surge, 31_100..31_400, 100, 0), 100);
        assert_eq!(offer(&mut surge, 31_500..31_600, 33, 0), 0);
    }

    #[test]
    fn a_small_burst_and_the_backlog_of_a_stall_are_no_surge() {
        assert_eq!(offer(&mut Surge::default(), 0..10, 150, 1_500), 0);
        let mut surge = Surge::default();
        offer(&mut surge, 0..30_000, 9_000, 0);
        assert_eq!(offer(&mut surge, 31_000..31_100, 330, 1_000), 0);
        assert_eq!(offer(&mut surge, 31_100..34_100, 900, 500), 0);
    }
}
