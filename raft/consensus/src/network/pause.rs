//! Pauses the heartbeats and appends of a leader that cannot lead, so that the followers hold an
//! election. Each message that arrives makes a follower reject votes for an election timeout.
//!
//! There are two cases:
//! - A leadership transfer is overdue. The leader accepts no writes and sends no heartbeats until
//!   the term changes, but it still retries failed appends. Over a path that loses most packets,
//!   that can prevent an election for ever.
//! - The leader has lost its quorum, but still reaches a follower whose vote the others need.
//!   openraft's own pause for this would also begin after a short stall, and prolong it.
//!
//! The pause is periodic rather than final, because a follower may need the missing entries to win
//! this node's vote.
//!
//! openraft lets the leader campaign again one election timeout after a transfer. It would usually
//! win, although it may have resigned because it is impaired, so its pre-votes are withheld at first.

use std::time::{Duration, Instant};

use parking_lot::Mutex;

/// The length of a cycle, in election timeouts. Replication runs during the first. A follower starts
/// an election after two without an append, which leaves one for the votes.
const CYCLE: u32 = 4;

/// For how many cycles only the other voters may campaign after a transfer.
const YIELD_CYCLES: u32 = 2;

/// The reasons to pause, each with its term and its start.
#[derive(Debug)]
pub(crate) struct ReplicationPause {
    election_max: Duration,
    transfer: Mutex<Option<(u64, Instant)>>,
    quorum_loss: Mutex<Option<(u64, Instant)>>,
}

impl ReplicationPause {
    pub(crate) fn new(election_max: Duration) -> Self {
        Self { election_max, transfer: Mutex::default(), quorum_loss: Mutex::default() }
    }

    /// Records the start of a transfer. A further attempt in the same term does not restart the cycle.
    pub(crate) fn begin_transfer(&self, term: u64, now: Instant) {
        let mut transfer = self.transfer.lock();
        *transfer = Some((term, began(*transfer, term).unwrap_or(now)));
    }

    pub(crate) fn set_quorum_lost(&self, term: u64, is_lost: bool, now: Instant) {
        let mut loss = self.quorum_loss.lock();
        *loss = is_lost.then(|| (term, began(*loss, term).unwrap_or(now)));
    }

    pub(crate) fn is_transferring(&self, term: u64) -> bool {
        began(*self.transfer.lock(), term).is_some()
    }

    /// Returns whether this node must not yet campaign for the term after `term`.
    pub(crate) fn yields(&self, term: u64, now: Instant) -> bool {
        let limit = self.election_max * CYCLE * YIELD_CYCLES;
        began(*self.transfer.lock(), term).is_some_and(|began| now < began + limit)
    }

    /// Returns whether a message of `term` must not be sent now.
    pub(crate) fn is_paused(&self, term: u64, now: Instant) -> bool {
        let transfer = began(*self.transfer.lock(), term);
        let since = transfer.or_else(|| began(*self.quorum_loss.lock(), term));
        let elapsed = now.saturating_duration_since(since.unwrap_or(now));
        let timeouts = elapsed.as_nanos().checked_div(self.election_max.as_nanos());
        timeouts.is_some_and(|timeouts| timeouts % u128::from(CYCLE) > 0)
    }
}

fn began(reason: Option<(u64, Instant)>, term: u64) -> Option<Instant> {
    reason.filter(|(known, _)| *known == term).map(|(_, began)| began)
}

#[cfg(test)]
mod tests {
    use super::*;

    const MS: Duration = Duration::from_millis(1);

    #[test]
    fn after_a_transfer_replication_pauses_periodically_until_the_term_changes() {
        let pause = ReplicationPause::new(MS * 200);
        let began = crate::clock::now();
        let is_paused = |term, after: u32| pause.is_paused(term, began + MS * after);
        assert!(!is_paused(2, 300));
        pause.begin_transfer(2, began);
        pause.begin_transfer(2, began + MS * 150);
        let expected = [false, true, true, false, true];
        assert_eq!([199, 200, 799, 800, 1_000].map(|after| is_paused(2, after)), expected);
        assert!(!is_paused(3, 300));
    }

    #[test]
    fn the_pause_of_a_leader_without_a_quorum_ends_when_the_quorum_returns() {
        let pause = ReplicationPause::new(MS * 200);
        let began = crate::clock::now();
        for (after, is_lost, expected) in [(0, true, false), (300, true, true), (301, false, false)]
        {
            pause.set_quorum_lost(2, is_lost, began + MS * after);
            assert_eq!(pause.is_paused(2, began + MS * after), expected, "after {after} ms");
        }
    }

    #[test]
    fn the_leader_campaigns_again_only_after_two_cycles_or_in_a_later_term() {
        let pause = ReplicationPause::new(MS * 200);
        let began = crate::clock::now();
        let yields = |term, after: u32| pause.yields(term, began + MS * after);
        assert!(!yields(2, 0));
        pause.begin_transfer(2, began);
        assert!(yields(2, 1_599));
        assert!(!yields(2, 1_600));
        assert!(!yields(3, 0));
    }
}
