//! Selects the calls that are traced and logged among those that overload control rejects.
//!
//! Tracing a rejected call costs more CPU time than rejecting it, on a node that has none to spare.

use holdline_guard::{Meter, MeterRate};
use holdline_model::Millis;

/// The sample of one shard.
#[derive(Debug, Default)]
pub(super) struct ShedSample {
    traced: Meter,
    skips_until: Millis,
}

impl ShedSample {
    /// Returns whether a rejection is traced.
    pub(super) fn takes(&mut self, now: Millis) -> bool {
        let is_taken = self.traced.take(now.0.saturating_mul(1_000_000), TRACED);
        if !is_taken {
            self.skips_until = now.plus_ms(ACK_WITHIN_MS);
        }
        is_taken
    }

    /// Returns whether the ACK of a rejection probably belongs to no trace.
    pub(super) fn skips_acks(&self, now: Millis) -> bool {
        now < self.skips_until
    }
}

const TRACED: MeterRate = MeterRate::new(5, 50);
const ACK_WITHIN_MS: u64 = 500;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_few_rejections_are_all_traced_and_a_flood_is_sampled() {
        let mut sample = ShedSample::default();
        assert!((0..50).all(|_| sample.takes(Millis(1_000))));
        assert!(!sample.skips_acks(Millis(1_000)));
        assert_eq!((1_001..=3_000).filter(|ms| sample.takes(Millis(*ms))).count(), 10);
        assert!(sample.skips_acks(Millis(3_000)) && !sample.skips_acks(Millis(3_500)));
    }
}
