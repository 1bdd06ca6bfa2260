//! Reports planned slot moves that the state machine keeps rejecting.
//!
//! A single rejection is a race, which the next plan accounts for. Persistent rejection leaves
//! slots on the wrong node and needs an operator.

use std::time::{Duration, Instant};

use holdline_model::Rejection;
use tokio::sync::watch;

/// Publishes the reason for the rejection once it has persisted.
#[derive(Debug)]
pub(crate) struct RejectedMoves {
    since: Option<Instant>,
    reason: watch::Sender<Option<String>>,
}

impl RejectedMoves {
    pub(crate) const fn new(reason: watch::Sender<Option<String>>) -> Self {
        Self { since: None, reason }
    }

    /// Records the outcome of the moves that were planned at `now`.
    pub(super) fn follow(&mut self, now: Instant, rejection: Option<&Rejection>) {
        let since = rejection.map(|_| self.since.unwrap_or(now));
        self.since = since;
        let lasts = since.is_some_and(|since| now.saturating_duration_since(since) >= REPORT_AFTER);
        let why = rejection.filter(|_| lasts).map(ToString::to_string);
        self.reason.send_if_modified(|reason| {
            let has_changed = *reason != why;
            *reason = why;
            has_changed
        });
    }
}

/// A race resolves in less time than this.
const REPORT_AFTER: Duration = Duration::from_secs(2);

#[cfg(test)]
mod tests {
    use holdline_model::SlotId;

    use super::*;

    #[test]
    fn reports_a_rejection_only_while_it_persists() {
        let (publish, reason) = watch::channel(None);
        let mut rejected = RejectedMoves::new(publish);
        let begin = holdline_runtime::clock::Clock::start().monotonic();
        let rejection = Rejection::UnknownSlot { slot: SlotId(7) };
        let mut at = |ms, rejection| {
            rejected.follow(begin + Duration::from_millis(ms), rejection);
            reason.borrow().clone()
        };
        assert_eq!(at(0, Some(&rejection)), None);
        assert_eq!(at(20, None), None);
        assert_eq!(at(1_000, Some(&rejection)), None);
        assert_eq!(at(2_990, Some(&rejection)), None);
        assert_eq!(at(3_000, Some(&rejection)), Some(rejection.to_string()));
        assert_eq!(at(3_020, None), None);
    }
}
