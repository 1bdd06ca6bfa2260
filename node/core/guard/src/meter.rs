//! The generic cell rate algorithm (GCRA, ITU-T I.371): a rate limiter with one integer of state
//! per key, and no division or floating point on the hot path.

use serde::{Deserialize, Serialize};

/// A rate and a burst size.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct MeterRate {
    /// Interval between two events at the sustained rate.
    period_ns: u64,
    /// Burst tolerance: how far events may run ahead of the sustained rate.
    ahead_ns: u64,
}

impl MeterRate {
    /// Creates a rate per second. A `per_second` or `burst` of 0 is treated as 1.
    #[must_use]
    pub const fn new(per_second: u32, burst: u32) -> Self {
        let per_second = if per_second == 0 { 1 } else { per_second };
        let burst = if burst == 0 { 1 } else { burst };
        Self::every(SECOND_NS / per_second as u64, burst)
    }

    /// Creates a rate per minute. A `per_minute` or `burst` of 0 is treated as 1.
    #[must_use]
    pub const fn per_minute(per_minute: u32, burst: u32) -> Self {
        let per_minute = if per_minute == 0 { 1 } else { per_minute };
        let burst = if burst == 0 { 1 } else { burst };
        Self::every(60 * SECOND_NS / per_minute as u64, burst)
    }

    const fn every(period_ns: u64, burst: u32) -> Self {
        let period_ns = if period_ns == 0 { 1 } else { period_ns };
        Self { period_ns, ahead_ns: period_ns.saturating_mul((burst - 1) as u64) }
    }
}

/// The theoretical arrival time of the next event. The default value is idle.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Meter {
    due_ns: u64,
}

impl Meter {
    /// Admits one event if the rate allows it at `now_ns`.
    pub const fn take(&mut self, now_ns: u64, rate: MeterRate) -> bool {
        if self.wait_ns(now_ns, rate) > 0 {
            return false;
        }
        let due_ns = if self.due_ns > now_ns { self.due_ns } else { now_ns };
        self.due_ns = due_ns.saturating_add(rate.period_ns);
        true
    }

    /// Returns how long the next event has to wait.
    #[must_use]
    pub const fn wait_ns(&self, now_ns: u64, rate: MeterRate) -> u64 {
        self.due_ns.saturating_sub(now_ns).saturating_sub(rate.ahead_ns)
    }

    /// Returns true if the full burst is available, as in a new meter.
    #[must_use]
    pub const fn is_idle(&self, now_ns: u64) -> bool {
        self.due_ns <= now_ns
    }
}

const SECOND_NS: u64 = 1_000_000_000;

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn allows_a_burst_and_then_the_sustained_rate() {
        let rate = MeterRate::new(10, 3);
        let mut meter = Meter::default();
        let taken: Vec<bool> = (0..5).map(|_| meter.take(SECOND_NS, rate)).collect();
        assert_eq!(taken, [true, true, true, false, false]);
        assert!(!meter.take(SECOND_NS + 99_999_999, rate));
        assert!(meter.take(SECOND_NS + 100_000_000, rate));
        assert!(!meter.is_idle(SECOND_NS + 300_000_000));
        assert!(meter.is_idle(SECOND_NS + 400_000_000));
    }

    proptest! {
        #[test]
        fn no_window_exceeds_rate_plus_burst(
            per_second in 1_u32..2_000,
            burst in 1_u32..50,
            steps in prop::collection::vec(0_u64..20_000_000, 1..400),
        ) {
            let rate = MeterRate::new(per_second, burst);
            let mut meter = Meter::default();
            let mut now = 0;
            let mut taken = Vec::new();
            for step in steps {
                now += step;
                if meter.take(now, rate) {
                    taken.push(now);
                }
            }
            let period = SECOND_NS / u64::from(per_second);
            for (first, from) in taken.iter().enumerate() {
                for (last, to) in taken.iter().enumerate().skip(first) {
                    let count = (last - first + 1) as u64;
                    prop_assert!(count <= (to - from) / period + u64::from(burst) + 1);
                }
            }
        }
    }
}
