//! Pauses replication while a leadership transfer is overdue, so that the followers hold an election.
//!
//! During a transfer, the leader accepts no writes and sends no heartbeats until the term
//! changes. It still retries failed appends, though, and each one that arrives resets the
//! follower's election timer. Over a path that loses most packets, that can prevent an election for
//! ever.
//!
//! The pause is periodic rather than final, because a follower may need the missing entries to win
//! this node's vote.
//!
//! openraft lets the leader campaign again after one election timeout. It would usually win, although
//! it may have resigned because it is impaired, so its pre-votes are withheld at first.

use std::time::{Duration, Instant};

use parking_lot::Mutex;

/// The length of a cycle, in election timeouts. Replication runs during the first. A follower starts
/// an election after two without an append, which leaves one for the votes.
const CYCLE: u32 = 4;

/// For how many cycles only the other voters may campaign.
const YIELD_CYCLES: u32 = 2;

/// The term in which this node last began a transfer, and when.
#[derive(Debug, Default)]
pub(crate) struct TransferPause(Mutex<Option<(u64, Instant)>>);

impl TransferPause {
    /// Records the start of a transfer. A further attempt in the same term does not restart the cycle.
    pub(crate) fn begin(&self, term: u64, now: Instant) {
        let mut began = self.0.lock();
        *began = began.filter(|(known, _)| *known == term).or(Some((term, now)));
    }

    /// Returns whether this node must not yet campaign for the term after `term`.
    pub(crate) fn yields(&self, term: u64, now: Instant, election_max: Duration) -> bool {
        let limit = election_max * CYCLE * YIELD_CYCLES;
        self.0.lock().is_some_and(|(known, began)| known == term && now < began + limit)
    }

    /// Returns how long an append of `term` must wait, or `None` if it may be sent now.
    pub(crate) fn left(&self, term: u64, now: Instant, election_max: Duration) -> Option<Duration> {
        let (_, began) = self.0.lock().filter(|(known, _)| *known == term)?;
        let cycle = election_max * CYCLE;
        let elapsed =
            now.saturating_duration_since(began).as_nanos().checked_rem(cycle.as_nanos())?;
        let elapsed = Duration::from_nanos(u64::try_from(elapsed).ok()?);
        (elapsed >= election_max).then(|| cycle.saturating_sub(elapsed))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn replication_pauses_periodically_until_the_term_changes() {
        let (pause, began, ms) =
            (TransferPause::default(), crate::clock::now(), Duration::from_millis);
        let left = |term, after| pause.left(term, began + ms(after), ms(200));
        assert_eq!(left(2, 300), None);
        pause.begin(2, began);
        pause.begin(2, began + ms(150));
        let expected = [None, Some(ms(600)), Some(ms(1)), None, Some(ms(600))];
        assert_eq!([199, 200, 799, 800, 1_000].map(|after| left(2, after)), expected);
        assert_eq!(left(3, 300), None);
    }

    #[test]
    fn the_leader_campaigns_again_only_after_two_cycles_or_in_a_later_term() {
        let pause = TransferPause::default();
        let began = crate::clock::now();
        let ms = Duration::from_millis;
        let yields = |term, after| pause.yields(term, began + ms(after), ms(200));
        assert!(!yields(2, 0));
        pause.begin(2, began);
        assert!(yields(2, 1_599));
        assert!(!yields(2, 1_600));
        assert!(!yields(3, 0));
    }
}
