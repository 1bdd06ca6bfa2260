//! Replay protection. Gossip responses are larger than requests, so an attacker who captured a
//! datagram could use it for an amplification attack by resending it with a spoofed source address.
//! Pure.
//!
//! The history is bounded. Once a datagram has been forgotten, it is accepted one more time.

use std::collections::{HashSet, VecDeque};

/// The most recent datagrams, identified by part of their random nonces.
#[derive(Debug, Default)]
pub(super) struct GossipReplays {
    known: HashSet<u64>,
    order: VecDeque<u64>,
}

impl GossipReplays {
    /// Records a datagram. Returns false if it is a replay.
    pub(super) fn record(&mut self, mark: u64) -> bool {
        if !self.known.insert(mark) {
            return false;
        }
        self.order.push_back(mark);
        if self.order.len() > REMEMBERED
            && let Some(oldest) = self.order.pop_front()
        {
            self.known.remove(&oldest);
        }
        true
    }
}

/// Covers about an hour of gossip, in less than 1 MiB.
const REMEMBERED: usize = 32_768;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_datagram_is_a_replay_until_it_is_forgotten() {
        let mut replays = GossipReplays::default();
        assert!(replays.record(0) && !replays.record(0));
        assert!((1..REMEMBERED as u64).all(|mark| replays.record(mark)));
        assert!(!replays.record(0));
        assert!(replays.record(u64::MAX) && replays.record(0));
        assert_eq!((replays.known.len(), replays.order.len()), (REMEMBERED, REMEMBERED));
    }
}
