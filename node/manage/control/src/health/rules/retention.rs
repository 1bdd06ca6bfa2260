//! The alarms about the CDR retention.

use holdline_api::CdrRetentionView;
use holdline_model::alarm::Finding;
use holdline_model::{CdrRetention, ClockReading};

use super::AlarmKind::{RetentionPaused, RetentionPending};

/// Returns a finding if the configured retention is not in effect.
#[must_use]
pub(crate) fn of_retention(retention: &CdrRetention, clock: ClockReading) -> Option<Finding> {
    let (cause, next_step) = CdrRetentionView::new(retention, clock).warning()?;
    // An alarm keeps its text, so each pending retention gets its own.
    Some(match retention.pending.filter(|_| !retention.is_paused) {
        Some(pending) => {
            RetentionPending.finding(&format!("{}s", pending.keep_ms / 1_000), &cause, next_step)
        }
        None => RetentionPaused.finding("cluster", &cause, next_step),
    })
}
