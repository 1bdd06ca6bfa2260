//! When something that has failed is attempted again. These types read no clock.

use std::ops::Add;
use std::time::Duration;

/// Exponential backoff: the delay doubles with each consecutive failure, up to a maximum.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Backoff {
    pub first_delay: Duration,
    pub max_delay: Duration,
}

impl Backoff {
    #[must_use]
    pub const fn new(first_delay: Duration, max_delay: Duration) -> Self {
        Self { first_delay, max_delay }
    }

    /// Returns the delay after this many consecutive failures, of which there is at least one.
    #[must_use]
    pub fn delay(self, failures: u32) -> Duration {
        let factor = 2_u32.saturating_pow(failures.saturating_sub(1));
        self.first_delay.saturating_mul(factor).min(self.max_delay)
    }
}

/// Opens after a number of consecutive failures. While it is open, its destination gets one probe at
/// a time, and the first success closes it. `T` is the time.
#[derive(Debug)]
pub struct CircuitBreaker<T> {
    open_after: u32,
    failures: u32,
    probe_at: Option<T>,
}

impl<T: Copy + Add<Duration, Output = T>> CircuitBreaker<T> {
    pub const fn new(open_after: u32) -> Self {
        Self { open_after, failures: 0, probe_at: None }
    }

    pub const fn is_open(&self) -> bool {
        self.probe_at.is_some()
    }

    /// Returns the earliest time of the next request, or `None` while the breaker is closed.
    pub const fn probe_at(&self) -> Option<T> {
        self.probe_at
    }

    /// Counts a failure. From the one that opens the breaker, `probes` spaces the requests.
    pub fn record_failure(&mut self, probes: Backoff, now: T) {
        self.failures = self.failures.saturating_add(1);
        let failed_probes = self.failures.checked_sub(self.open_after);
        self.probe_at = failed_probes.map(|count| now + probes.delay(count.saturating_add(1)));
    }

    /// Lets no further probe through before `until`, if the breaker is open.
    pub fn postpone(&mut self, until: T) {
        self.probe_at = self.probe_at.and(Some(until));
    }

    pub const fn record_success(&mut self) {
        *self = Self::new(self.open_after);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Millis;

    const SECOND: Duration = Duration::from_secs(1);
    const POLICY: Backoff = Backoff { first_delay: SECOND, max_delay: Duration::from_secs(30) };

    #[test]
    fn the_delay_doubles_up_to_its_maximum_however_long_the_outage_lasts() {
        let delays = [1, 2, 3, 5, 6, 33, u32::MAX].map(|failures| POLICY.delay(failures).as_secs());
        assert_eq!(delays, [1, 2, 4, 16, 30, 30, 30]);
    }

    #[test]
    fn a_breaker_opens_only_after_consecutive_failures_and_one_success_closes_it() {
        let now = Millis(0);
        let mut breaker = CircuitBreaker::new(2);
        breaker.record_failure(POLICY, now);
        breaker.record_success();
        breaker.record_failure(POLICY, now);
        assert!(!breaker.is_open());
        breaker.record_failure(POLICY, now);
        assert_eq!(breaker.probe_at(), Some(now + SECOND));
        breaker.record_failure(POLICY, now);
        assert_eq!(breaker.probe_at(), Some(now + 2 * SECOND));
        breaker.record_success();
        assert_eq!(breaker.probe_at(), None);
    }
}
