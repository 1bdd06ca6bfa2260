//! Billing days: the days of the time zone in `[billing]`.
//!
//! The proposer of a configuration version resolves the zone's name to its offsets from UTC. Apply
//! uses only those, so releases with different time zone databases reach the same state.

use std::sync::Arc;

use serde::{Deserialize, Serialize};

use crate::{Millis, Name};

const DAY_MS: u64 = 86_400_000;

/// The days of a time zone. The default is UTC.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Calendar {
    /// The IANA name of the zone.
    pub zone: Name,
    /// Each offset from UTC in seconds, with the time from which it applies, oldest first. The
    /// offset before the first is 0.
    pub offsets: Arc<[(Millis, i32)]>,
}

impl Default for Calendar {
    fn default() -> Self {
        Self { zone: "UTC".into(), offsets: Arc::from([]) }
    }
}

impl Calendar {
    /// Returns the time that a clock in the zone shows at `utc`, as if it were UTC.
    #[must_use]
    pub fn local(&self, utc: Millis) -> Millis {
        Millis(utc.0.saturating_add_signed(self.offset_ms(self.passed(utc))))
    }

    /// Returns the first moment at which a clock in the zone shows `local`, or has skipped it.
    #[must_use]
    pub fn utc(&self, local: Millis) -> Millis {
        let mut since = Millis(local.0.saturating_sub(DAY_MS));
        let mut passed = self.passed(since);
        loop {
            let utc = Millis(local.0.saturating_sub_signed(self.offset_ms(passed))).max(since);
            match self.offsets.get(passed) {
                Some((change, _)) if *change <= utc => since = *change,
                Some(_) | None => return utc,
            }
            passed += 1;
        }
    }

    /// Returns the start of the day that contains `utc`.
    #[must_use]
    pub fn midnight(&self, utc: Millis) -> Millis {
        self.utc(self.date(utc))
    }

    /// Returns the end of the day that contains `utc`.
    #[must_use]
    pub fn next_midnight(&self, utc: Millis) -> Millis {
        self.utc(self.date(utc).plus_ms(DAY_MS))
    }

    fn date(&self, utc: Millis) -> Millis {
        let local = self.local(utc).0;
        Millis(local - local % DAY_MS)
    }

    /// Returns the number of offsets that have taken effect by `utc`.
    fn passed(&self, utc: Millis) -> usize {
        self.offsets.partition_point(|(since, _)| *since <= utc)
    }

    fn offset_ms(&self, passed: usize) -> i64 {
        let offset = passed.checked_sub(1).and_then(|last| self.offsets.get(last));
        offset.map_or(0, |(_, seconds)| i64::from(*seconds) * 1_000)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn hours(count: u64) -> Millis {
        Millis(count * 3_600_000)
    }

    #[test]
    fn a_day_on_which_the_clocks_change_has_23_or_25_hours() {
        // The clocks skip the hour from midnight on day 10, and repeat one from 02:00 on day 20.
        let offsets = [(Millis(0), 3_600), (hours(239), 7_200), (hours(481), 3_600)];
        let calendar = Calendar { zone: "test".into(), offsets: Arc::from(offsets) };
        for (at, start, end) in [(238, 215, 239), (239, 239, 262), (480, 478, 503), (503, 503, 527)]
        {
            assert_eq!(calendar.midnight(hours(at)), hours(start), "{at}");
            assert_eq!(calendar.next_midnight(hours(at)), hours(end), "{at}");
        }
        assert_eq!(Calendar::default().next_midnight(hours(24)), hours(48));
    }
}
