//! Leader placement: moves leadership to the node that proposes most commands.
//!
//! The leader commits its own commands in one round trip to the nearest quorum. A follower's
//! commands take a round trip to the leader, which may be farther away. Unless they are committed
//! early, which needs exactly three voters, the leader's round trip comes on top. A leader far from
//! the calls can thus double the setup delay. Each node therefore reports its number of
//! proposals and its round-trip time in its lease requests, and the leader transfers leadership to
//! a distant node that has proposed most commands for a while.
//!
//! Leadership does not move between nearby nodes. Their round trip is negligible, and failover is
//! slowest when the failed node is both the leader and the owner of the calls.
//!
//! Invariant: placement does not affect safety. It uses openraft's leadership transfer, and only to
//! a voter.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use holdline_model::NodeId;
use parking_lot::Mutex;
use tokio::time::{MissedTickBehavior, interval};
use tokio_util::sync::CancellationToken;

use crate::clock;
use crate::handle::RaftHandle;
use crate::proposal::ProposalCount;

/// The recent reports of one follower.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
struct ProposalOrigin {
    commands: u64,
    round_trip: Duration,
}

/// The followers' reports since the last tick. Clones share state.
#[derive(Clone, Debug, Default)]
pub(crate) struct ProposalOrigins(Arc<Mutex<BTreeMap<NodeId, ProposalOrigin>>>);

impl ProposalOrigins {
    /// Records a member's number of proposals since its last report, and its round-trip time to
    /// this node.
    pub(crate) fn record_proposals(&self, node: NodeId, commands: u64, round_trip: Duration) {
        let mut origins = self.0.lock();
        let origin = origins.entry(node).or_default();
        origin.commands = origin.commands.saturating_add(commands);
        origin.round_trip = round_trip;
    }

    fn take(&self) -> BTreeMap<NodeId, ProposalOrigin> {
        std::mem::take(&mut self.0.lock())
    }
}

/// The thresholds for moving leadership: the minimum round-trip time, and how long a node must have
/// proposed most commands.
#[derive(Clone, Copy, Debug)]
pub(crate) struct HandoverRule {
    pub(crate) above: Duration,
    pub(crate) after: Duration,
    /// The interval between reports. A tick is at least twice as long, so that it includes a report
    /// from every follower.
    pub(crate) report_interval: Duration,
}

/// Decides, tick by tick, when to transfer leadership.
#[derive(Debug)]
struct LeaderPlacement {
    /// The minimum round-trip time that justifies a transfer.
    above: Duration,
    /// The number of ticks until a transfer is allowed.
    cooldown: u32,
    /// The node that proposed most commands, and for how many consecutive ticks.
    candidate: Option<(NodeId, u32)>,
}

impl LeaderPlacement {
    /// Returns the state for a node that has just become leader.
    const fn new(above: Duration) -> Self {
        Self { above, cooldown: TENURE, candidate: None }
    }

    /// Processes the proposal counts of one tick, and returns the node to transfer leadership to,
    /// if any.
    fn tick(&mut self, own: u64, others: &BTreeMap<NodeId, ProposalOrigin>) -> Option<NodeId> {
        self.cooldown = self.cooldown.saturating_sub(1);
        let sum = others.values().fold(own, |sum, other| sum.saturating_add(other.commands));
        let most = others.iter().max_by_key(|(_, origin)| origin.commands);
        let far = most.filter(|(_, origin)| {
            let most_of_all = origin.commands.saturating_mul(3) >= sum.saturating_mul(2);
            sum >= MIN_COMMANDS && most_of_all && origin.round_trip >= self.above
        });
        self.candidate = match (far, self.candidate) {
            (Some((node, _)), Some((same, ticks))) if *node == same => Some((same, ticks + 1)),
            (Some((node, _)), _) => Some((*node, 1)),
            (None, _) => None,
        };
        let (node, ticks) = self.candidate?;
        if ticks < STREAK_TICKS || self.cooldown > 0 {
            return None;
        }
        // Start over, so that a failed transfer is not retried immediately.
        *self = Self::new(self.above);
        Some(node)
    }
}

/// Moves leadership to where the commands originate, until `cancel` is triggered.
pub(crate) async fn leader_affinity(
    handle: RaftHandle,
    proposed: ProposalCount,
    origins: ProposalOrigins,
    far: HandoverRule,
    cancel: CancellationToken,
) {
    let mut leadership = handle.leadership();
    let mut tick = interval((far.after / STREAK_TICKS).max(far.report_interval * 2));
    tick.set_missed_tick_behavior(MissedTickBehavior::Delay);
    let mut placement = None;
    let is_well_connected =
        |node| handle.shared.peers.reachability().is_well_connected(node, clock::now());
    loop {
        tokio::select! {
            _ = tick.tick() => {}
            () = cancel.cancelled() => return,
        }
        let seen = leadership.borrow_and_update().clone();
        if !seen.is_me {
            placement = None;
            continue;
        }
        let mut others = origins.take();
        others.retain(|node, _| seen.voters.contains(node));
        let placement = placement.get_or_insert_with(|| LeaderPlacement::new(far.above));
        let busiest = placement.tick(proposed.take(), &others);
        let Some(node) = busiest.filter(|node| is_well_connected(*node)) else { continue };
        tracing::info!(
            event = "leader.transferring", %node,
            "transferring leadership to the node that proposes most commands"
        );
        if let Err(error) = handle.transfer_leader(node).await {
            tracing::warn!(
                event = "leader.transfer_failed", %node, %error,
                "failed to transfer leadership to the busiest node"
            );
        }
    }
}

/// The number of consecutive ticks in which a node must have proposed most commands. A tick lasts
/// [`HandoverRule::after`] divided by this.
const STREAK_TICKS: u32 = 10;

/// The minimum number of ticks after an election, and between two attempts.
const TENURE: u32 = 30;

/// With fewer commands per tick than this, the leader's location does not matter.
const MIN_COMMANDS: u64 = 10;

#[cfg(test)]
mod tests {
    use super::*;

    const FAR: Duration = Duration::from_millis(20);
    const ABOVE: Duration = Duration::from_millis(5);

    fn others(one: u64, two: u64, round_trip: Duration) -> BTreeMap<NodeId, ProposalOrigin> {
        let origin = |commands| ProposalOrigin { commands, round_trip };
        BTreeMap::from([(NodeId(1), origin(one)), (NodeId(2), origin(two))])
    }

    /// Returns the tick in which leadership is transferred, and the target.
    fn hands_over(own: u64, others: &BTreeMap<NodeId, ProposalOrigin>) -> Option<(u32, NodeId)> {
        let mut placement = LeaderPlacement::new(ABOVE);
        (1..=100).find_map(|tick| Some((tick, placement.tick(own, others)?)))
    }

    #[test]
    fn leadership_moves_to_the_busiest_node_after_the_minimum_tenure() {
        assert_eq!(hands_over(10, &others(0, 90, FAR)), Some((TENURE, NodeId(2))));
        assert_eq!(hands_over(0, &others(600, 300, FAR)), Some((TENURE, NodeId(1))));
    }

    #[test]
    fn leadership_stays_when_calls_are_spread_few_nearby_or_local() {
        assert_eq!(hands_over(300, &others(300, 300, FAR)), None);
        assert_eq!(hands_over(40, &others(0, 60, FAR)), None);
        assert_eq!(hands_over(0, &others(0, MIN_COMMANDS - 1, FAR)), None);
        assert_eq!(hands_over(0, &others(0, 900, Duration::from_millis(1))), None);
        assert_eq!(hands_over(900, &others(1, 2, FAR)), None);
        assert_eq!(hands_over(0, &BTreeMap::new()), None);
    }

    #[test]
    fn a_burst_does_not_move_leadership() {
        let mut placement = LeaderPlacement::new(ABOVE);
        for tick in 0..200 {
            let burst = tick % 10 < 9;
            let seen = if burst { others(0, 90, FAR) } else { others(90, 0, FAR) };
            assert_eq!(placement.tick(0, &seen), None, "{tick}");
        }
    }

    #[test]
    fn a_failed_transfer_is_not_retried_immediately() {
        let mut placement = LeaderPlacement::new(ABOVE);
        let seen = others(0, 90, FAR);
        let ticks: Vec<_> = (1..=100).filter(|_| placement.tick(0, &seen).is_some()).collect();
        assert_eq!(ticks, [TENURE, 2 * TENURE, 3 * TENURE]);
    }
}
