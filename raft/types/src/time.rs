//! Time in the replicated state, stamped by the proposing node. Pure code receives the time as an
//! argument and never reads a clock.
//!
//! Deadlines, ages and durations use the *cluster clock*, which never steps. Dates use *UTC*, which
//! is the cluster clock plus a [`UtcOffset`] that changes when the system clocks are corrected.

use std::fmt;
use std::ops::{Add, Sub};
use std::time::Duration;

use serde::{Deserialize, Serialize};

/// A time on the cluster clock, or milliseconds since 1970-01-01T00:00:00Z. The two are equal when
/// a cluster is founded.
#[derive(
    Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize,
)]
#[serde(transparent)]
pub struct Millis(pub u64);

impl Millis {
    /// Returns the milliseconds from `earlier` to `self`, or 0 if `earlier` is later.
    #[must_use]
    pub const fn since(self, earlier: Self) -> u64 {
        self.0.saturating_sub(earlier.0)
    }

    /// Returns the time `ms` milliseconds later.
    #[must_use]
    pub const fn plus_ms(self, ms: u64) -> Self {
        Self(self.0.saturating_add(ms))
    }
}

impl From<Duration> for Millis {
    /// Truncates to whole milliseconds, and saturates on overflow.
    fn from(duration: Duration) -> Self {
        Self(u64::try_from(duration.as_millis()).unwrap_or(u64::MAX))
    }
}

impl Add<Duration> for Millis {
    type Output = Self;

    fn add(self, rhs: Duration) -> Self {
        Self(self.0.saturating_add(Self::from(rhs).0))
    }
}

impl Sub for Millis {
    type Output = Duration;

    fn sub(self, rhs: Self) -> Duration {
        Duration::from_millis(self.0.saturating_sub(rhs.0))
    }
}

impl fmt::Display for Millis {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

/// How far UTC is ahead of the cluster clock, in milliseconds.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(transparent)]
pub struct UtcOffset(pub i64);

impl UtcOffset {
    /// Returns the offset at which `at` on the cluster clock is the date `utc`.
    #[must_use]
    pub const fn between(at: Millis, utc: Millis) -> Self {
        Self(utc.0.wrapping_sub(at.0).cast_signed())
    }

    /// Converts a time on the cluster clock to UTC.
    #[must_use]
    pub const fn to_utc(self, at: Millis) -> Millis {
        Millis(at.0.saturating_add_signed(self.0))
    }

    /// Converts UTC to a time on the cluster clock.
    #[must_use]
    pub const fn to_cluster(self, utc: Millis) -> Millis {
        Millis(utc.0.saturating_sub_signed(self.0))
    }
}

/// One moment, on the cluster clock and in UTC.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct ClockReading {
    /// The time on the cluster clock.
    pub now: Millis,
    /// The offset of UTC at that time.
    pub offset: UtcOffset,
}

impl ClockReading {
    /// Returns the date.
    #[must_use]
    pub const fn utc(self) -> Millis {
        self.offset.to_utc(self.now)
    }
}
