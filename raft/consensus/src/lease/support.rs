//! When this node last did something that may have extended another member's lease, or its hold on
//! its addresses. Pure.
//!
//! A new leader collects these times from the voters, so that it need not wait out a whole lease for
//! a member that fell silent before the election. The `lease` module has the argument.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use holdline_model::NodeId;

/// The support that this node has given. It has at most two entries for each member.
#[derive(Debug)]
pub(super) struct Support {
    /// What an earlier run of this node did is unknown, so it counts as done at startup.
    started: Instant,
    /// When each leader last sent entries, a heartbeat or a snapshot. Our acknowledgment lets it grant
    /// a lease to any member.
    leaders: BTreeMap<NodeId, Instant>,
    /// When each member last probed this node. The response lets only that member hold its addresses.
    probers: BTreeMap<NodeId, Instant>,
}

impl Support {
    pub(super) const fn new(started: Instant) -> Self {
        Self { started, leaders: BTreeMap::new(), probers: BTreeMap::new() }
    }

    pub(super) fn acknowledged(&mut self, leader: NodeId, now: Instant) {
        self.leaders.insert(leader, now);
    }

    pub(super) fn probed_by(&mut self, member: NodeId, now: Instant) {
        self.probers.insert(member, now);
    }

    /// Returns for how long this node has not supported `member`, other than through `leader`.
    ///
    /// Returns `None` if this run has had no message from the member. It has then not fallen silent,
    /// but may still be starting, or waiting for a leader to tell it who the members are.
    pub(super) fn withheld_for(
        &self,
        member: NodeId,
        leader: NodeId,
        now: Instant,
    ) -> Option<Duration> {
        if !self.probers.contains_key(&member) && !self.leaders.contains_key(&member) {
            return None;
        }
        let acks = self.leaders.iter().filter(|(node, _)| **node != leader).map(|(_, at)| at);
        let last = acks.chain(self.probers.get(&member)).fold(self.started, |a, b| a.max(*b));
        Some(now.saturating_duration_since(last))
    }
}
