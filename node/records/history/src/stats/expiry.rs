//! The date by which statistics expire. Rollups are stored by date, so system clocks that are wrongly
//! ahead would delete them all.

use holdline_model::{ClockReading, Millis, UtcOffset};
use serde::{Deserialize, Serialize};

/// Follows UTC, but a forward step only after it has lasted for a day.
#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize)]
pub(super) struct ExpiryClock {
    trusted: Option<UtcOffset>,
    /// Since when the offset has been larger than the trusted one, on the cluster clock.
    ahead_since: Option<Millis>,
}

impl ExpiryClock {
    pub(super) fn date(&mut self, clock: ClockReading) -> Millis {
        if let Some(trusted) = self.trusted.filter(|trusted| *trusted < clock.offset)
            && clock.now.since(*self.ahead_since.get_or_insert(clock.now)) < TRUSTED_AFTER_MS
        {
            return trusted.to_utc(clock.now);
        }
        *self = Self { trusted: Some(clock.offset), ahead_since: None };
        clock.utc()
    }
}

const TRUSTED_AFTER_MS: u64 = 86_400_000;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_forward_step_counts_after_a_day_and_a_backward_step_at_once() {
        let mut expiry = ExpiryClock::default();
        let mut date = |now, offset| {
            expiry.date(ClockReading { now: Millis(now), offset: UtcOffset(offset) }).0
        };
        assert_eq!([date(100, 5), date(200, 900), date(300, -5)], [105, 205, 295]);
        assert_eq!(date(400, 900), 395);
        assert_eq!(date(399 + TRUSTED_AFTER_MS, 900), 394 + TRUSTED_AFTER_MS);
        assert_eq!(date(400 + TRUSTED_AFTER_MS, 900), 1_300 + TRUSTED_AFTER_MS);
    }

    #[test]
    fn golden_file_is_current() {
        let mut golden = holdline_golden::Golden::new("statistics");
        golden.binary::<holdline_stats::Rollup>("rollup");
        golden.binary::<holdline_stats::FoldProgress>("progress");
        golden.binary::<Vec<holdline_stats::Anomaly>>("anomalies");
        golden.binary::<ExpiryClock>("expiry");
        golden.check();
    }
}
