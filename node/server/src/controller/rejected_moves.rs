//! Moves of slots that the state refuses although the leader has planned them: whoever operates the cluster is told.
//!
//! Once is a race, which the next plan knows of. Again and again means that slots stay where they must not, and that
//! only a person can help.

use std::time::{Duration, Instant};

use holdline_model::Rejection;
use tokio::sync::watch;

/// Why moves are refused, if they are again and again.
#[derive(Debug)]
pub(crate) struct RejectedMoves {
    since: Option<Instant>,
    reason: watch::Sender<Option<String>>,
}

impl RejectedMoves {
    pub(crate) const fn new(reason: watch::Sender<Option<String>>) -> Self {
        Self { since: None, reason }
    }

    /// What became of the moves that were planned at `now`.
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

/// A race is over sooner.
const REPORT_AFTER: Duration = Duration::from_secs(2);

#[cfg(test)]
mod tests {
    use holdline_model::SlotId;

    use super::*;

    #[test]
    fn only_a_refusal_that_lasts_is_told_and_no_longer_than_it_does() {
        let (publish, reason) = watch::channel(None);
        let mut rejected = RejectedMoves::new(publish);
        let begin = crate::clock::Clock::start().monotonic();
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
