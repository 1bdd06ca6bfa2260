//! A rate meter on the relay's clock.

use std::time::Instant;

use holdline_guard::{Meter, MeterRate};

#[derive(Debug)]
pub(crate) struct Budget {
    meter: Meter,
    rate: MeterRate,
    began: Instant,
}

impl Budget {
    /// Returns a budget whose whole burst is available.
    pub(crate) fn new(now: Instant, per_second: u32, burst: u32) -> Self {
        Self { meter: Meter::default(), rate: MeterRate::new(per_second, burst), began: now }
    }

    /// Takes a token, and returns whether there was one.
    pub(crate) fn take(&mut self, now: Instant) -> bool {
        self.meter.take(now.saturating_duration_since(self.began).as_nanos() as u64, self.rate)
    }
}
