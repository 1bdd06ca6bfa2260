//! A token bucket that is cheap enough to use for every packet.

use std::time::{Duration, Instant};

#[derive(Debug)]
pub(crate) struct Budget {
    interval: Duration,
    /// The time that an empty bucket takes to fill.
    depth: Duration,
    full_at: Instant,
}

impl Budget {
    /// Returns a full bucket. `per_second` must not be zero.
    pub(crate) fn new(now: Instant, per_second: u32, burst: u32) -> Self {
        let interval = Duration::from_secs(1) / per_second;
        Self { interval, depth: interval * burst, full_at: now }
    }

    /// Takes a token, and returns whether there was one.
    pub(crate) fn take(&mut self, now: Instant) -> bool {
        let full_at = self.full_at.max(now) + self.interval;
        let is_allowed = full_at <= now + self.depth;
        if is_allowed {
            self.full_at = full_at;
        }
        is_allowed
    }
}
