//! The intervals in which calls are counted.

use std::ops::Range;

use crate::Millis;

/// The length of an interval. Intervals are aligned to UTC.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Resolution {
    /// Retained for 25 hours.
    Minute,
    /// Retained for 35 days.
    Hour,
    /// Retained for 400 days.
    Day,
}

impl Resolution {
    /// All resolutions, finest first.
    pub const ALL: [Self; 3] = [Self::Minute, Self::Hour, Self::Day];

    /// Returns the length of one interval.
    #[must_use]
    pub const fn ms(self) -> u64 {
        [60_000, 3_600_000, 86_400_000][self as usize]
    }

    /// Returns the number of intervals that are retained before the current one.
    #[must_use]
    pub const fn retained(self) -> u64 {
        [25 * 60, 35 * 24, 400][self as usize]
    }

    /// Returns the start of the oldest interval that is retained.
    #[must_use]
    pub const fn oldest(self, now: Millis) -> Millis {
        self.floor(Millis(now.0.saturating_sub(self.retained() * self.ms())))
    }

    /// Returns the start of the interval that contains `at`.
    #[must_use]
    pub const fn floor(self, at: Millis) -> Millis {
        Millis(at.0 - at.0 % self.ms())
    }

    /// Returns the start time of each interval that overlaps `period`.
    pub fn within(self, period: Range<Millis>) -> impl Iterator<Item = Millis> {
        (period.start.0 / self.ms()..period.end.0.div_ceil(self.ms()))
            .map(move |n| Millis(n * self.ms()))
    }
}
