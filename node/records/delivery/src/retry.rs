//! When a failed delivery is attempted again. Every destination uses these two types, each with its
//! own parameters. They read no clock.

use std::time::Duration;

use tokio::time::Instant;

/// Exponential backoff: the delay doubles with each consecutive failure, up to a maximum.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct RetryPolicy {
    pub(crate) first_delay: Duration,
    pub(crate) max_delay: Duration,
}

impl RetryPolicy {
    /// Returns the delay after this many consecutive failures, of which there is at least one.
    pub(crate) fn delay(self, failures: u32) -> Duration {
        let factor = 2_u32.saturating_pow(failures.saturating_sub(1));
        self.first_delay.saturating_mul(factor).min(self.max_delay)
    }
}

/// Opens after a number of consecutive failures. While it is open, its destination gets one probe at
/// a time, and the first success closes it.
#[derive(Debug)]
pub(crate) struct CircuitBreaker {
    open_after: u32,
    failures: u32,
    probe_at: Option<Instant>,
}

impl CircuitBreaker {
    pub(crate) const fn new(open_after: u32) -> Self {
        Self { open_after, failures: 0, probe_at: None }
    }

    pub(crate) const fn is_open(&self) -> bool {
        self.probe_at.is_some()
    }

    /// Returns the earliest time of the next request, or `None` while the breaker is closed.
    pub(crate) const fn probe_at(&self) -> Option<Instant> {
        self.probe_at
    }

    /// Counts a failure. From the one that opens the breaker, `probes` spaces the requests.
    pub(crate) fn record_failure(&mut self, probes: RetryPolicy, now: Instant) {
        self.failures = self.failures.saturating_add(1);
        let failed_probes = self.failures.checked_sub(self.open_after);
        self.probe_at = failed_probes.map(|count| now + probes.delay(count.saturating_add(1)));
    }

    pub(crate) const fn record_success(&mut self) {
        *self = Self::new(self.open_after);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECOND: Duration = Duration::from_secs(1);
    const POLICY: RetryPolicy =
        RetryPolicy { first_delay: SECOND, max_delay: Duration::from_secs(30) };

    #[test]
    fn the_delay_doubles_up_to_its_maximum_however_long_the_outage_lasts() {
        let delays = [1, 2, 3, 5, 6, 33, u32::MAX].map(|failures| POLICY.delay(failures).as_secs());
        assert_eq!(delays, [1, 2, 4, 16, 30, 30, 30]);
    }

    #[test]
    fn a_breaker_opens_only_after_consecutive_failures_and_one_success_closes_it() {
        let now = Instant::now();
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
