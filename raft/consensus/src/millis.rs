//! Durations as whole milliseconds.

use std::time::Duration;

use holdline_model::Millis;

/// Returns whole milliseconds, saturating at `u64::MAX`.
pub(crate) fn whole(value: Duration) -> u64 {
    Millis::from(value).0
}
