//! Plans slot moves.
//!
//! | reason | slots | destination |
//! |---|---|---|
//! | `Failure` | the owner is dead or no longer a member | one survivor for each preferred owner |
//! | `Failback` | the owner is not the preferred owner | the preferred owner, once it is settled |
//! | `Failback` | the owner cannot hold the preferred owner's addresses | a settled node that can |
//! | `Drain` | the owner is draining or may no longer own slots | one survivor for each preferred owner |
//!
//! A node is *settled* when it may own slots, is alive, is caught up, is not draining, and has been
//! up for [`PlanOptions::failback_delay`]. Learners and witnesses never get slots.
//!
//! The slots of one preferred owner move together, because its virtual IPs move with them. They go
//! to the preferred owner if it is settled. Otherwise the survivor is chosen by these criteria, in
//! order:
//! 1. It is not draining.
//! 2. It is caught up.
//! 3. It is within the scope of the preferred owner's addresses, so that they can follow.
//! 4. It is not the preferred owner, which may be flapping.
//! 5. It already owns other slots of this preferred owner.
//! 6. Its media relay is not overloaded.
//! 7. It is in the preferred owner's PoP, close to its peers.
//! 8. It is the leader, if the owner has failed and the addresses cannot follow. Moving a call takes
//!    several commits, and no node commits faster than the leader.
//! 9. It owns the fewest slots.
//! 10. It has the lowest ID.
//!
//! Invariants:
//! - Nothing moves unless a majority of the voters is alive.
//! - One round suffices: planning again after the moves yields none, so slots do not oscillate.
//! - The result does not depend on the order of the arguments' elements.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::time::Duration;

use holdline_model::{NodeId, SlotMove, SlotRecord, TransferReason};

use super::{NodeState, Presence};

/// The options of [`plan`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct PlanOptions {
    /// How long a node must have been up before its preferred slots fail back to it.
    pub failback_delay: Duration,
}

impl Default for PlanOptions {
    fn default() -> Self {
        Self { failback_delay: Duration::from_secs(10) }
    }
}

/// Returns the moves to make now, grouped by reason. Each group is non-empty and becomes one
/// `TransferSlots` command.
///
/// `nodes` must list all members. An owner that is not listed counts as dead.
#[must_use]
pub fn plan(
    slots: &[SlotRecord],
    nodes: &[NodeState],
    options: &PlanOptions,
) -> Vec<(TransferReason, Vec<SlotMove>)> {
    let mut planner = Planner::new(slots, nodes, options);
    if !has_quorum(nodes) {
        return Vec::new();
    }
    let mut groups: BTreeMap<(MoveCause, NodeId), Vec<&SlotRecord>> = BTreeMap::new();
    let mut ordered: Vec<&SlotRecord> = slots.iter().collect();
    ordered.sort_unstable_by_key(|record| record.slot);
    for record in ordered {
        if let Some(cause) = planner.cause(record) {
            groups.entry((cause, record.preferred_owner)).or_default().push(record);
        }
    }
    let mut transfers: BTreeMap<MoveCause, Vec<SlotMove>> = BTreeMap::new();
    for ((cause, preferred_owner), group) in groups {
        let Some(to) = planner.target(cause, preferred_owner) else { continue };
        debug_assert_eq!(planner.presence(to), Presence::Alive, "node {to} would gain slots");
        for record in group {
            debug_assert_ne!(record.owner, to, "slot {} would move to its owner", record.slot);
            debug_assert_ne!(
                planner.presence(record.owner),
                Presence::Suspect,
                "the owner of slot {} may still hold its lease",
                record.slot
            );
            planner.count(record, to);
            let step = SlotMove { slot: record.slot, expected: record.epoch, to };
            transfers.entry(cause).or_default().push(step);
        }
    }
    transfers.into_iter().map(|(cause, moves)| (cause.reason(), moves)).collect()
}

/// Returns whether a majority of the voters is alive. Otherwise the leader's view of the other nodes
/// is no basis for a decision.
#[must_use]
pub fn has_quorum(nodes: &[NodeState]) -> bool {
    let voters = || nodes.iter().filter(|state| state.voter);
    let alive = voters().filter(|state| state.verdict == Presence::Alive).count();
    alive * 2 > voters().count()
}

/// The causes of a move, in planning order. Slots without a live owner come first.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum MoveCause {
    Failure,
    Failback,
    Drain,
}

impl MoveCause {
    const fn reason(self) -> TransferReason {
        match self {
            Self::Failure => TransferReason::Failure,
            Self::Failback => TransferReason::Failback,
            Self::Drain => TransferReason::Drain,
        }
    }
}

struct Planner<'a> {
    nodes: BTreeMap<NodeId, &'a NodeState>,
    /// The number of slots by preferred owner and owner, including the moves planned so far.
    owned: BTreeMap<(NodeId, NodeId), usize>,
    failback_delay_ms: u128,
}

impl<'a> Planner<'a> {
    fn new(slots: &[SlotRecord], nodes: &'a [NodeState], options: &PlanOptions) -> Self {
        let mut owned = BTreeMap::new();
        for record in slots {
            *owned.entry((record.preferred_owner, record.owner)).or_default() += 1;
        }
        let nodes = nodes.iter().map(|state| (state.node, state)).collect();
        Self { nodes, owned, failback_delay_ms: options.failback_delay.as_millis() }
    }

    fn presence(&self, node: NodeId) -> Presence {
        self.nodes.get(&node).map_or(Presence::Dead, |state| state.verdict)
    }

    /// Returns the reason why a slot should move, if any.
    fn cause(&self, record: &SlotRecord) -> Option<MoveCause> {
        let Some(owner) = self.nodes.get(&record.owner) else { return Some(MoveCause::Failure) };
        match owner.verdict {
            Presence::Dead => Some(MoveCause::Failure),
            // The owner's lease may still be valid, and it might not learn of the move.
            Presence::Suspect => None,
            Presence::Alive if self.may_fail_back(record.preferred_owner, owner) => {
                Some(MoveCause::Failback)
            }
            Presence::Alive => (owner.draining || !owner.may_own).then_some(MoveCause::Drain),
        }
    }

    /// Returns whether a settled node is a better place than `owner` for a preferred owner's slots.
    fn may_fail_back(&self, preferred_owner: NodeId, owner: &NodeState) -> bool {
        let can_hold = |state: &NodeState| self.is_in_scope(preferred_owner, state);
        owner.node != preferred_owner
            && (self.is_settled(preferred_owner)
                || (!can_hold(owner)
                    && self
                        .nodes
                        .values()
                        .any(|node| can_hold(node) && self.is_settled(node.node))))
    }

    /// Returns whether `other` can hold the addresses of `home`.
    fn is_in_scope(&self, home: NodeId, other: &NodeState) -> bool {
        self.nodes.get(&home).is_none_or(|home| {
            home.address_scope.includes(home.node, &home.pop, other.node, &other.pop)
        })
    }

    fn is_settled(&self, node: NodeId) -> bool {
        self.nodes.get(&node).is_some_and(|state| {
            state.may_own
                && state.verdict == Presence::Alive
                && state.caught_up
                && !state.draining
                && self.is_up_long_enough(state)
        })
    }

    fn is_up_long_enough(&self, state: &NodeState) -> bool {
        u128::from(state.up_for_ms) >= self.failback_delay_ms
    }

    /// Returns the destination for the slots of one preferred owner, if there is one.
    fn target(&self, cause: MoveCause, preferred_owner: NodeId) -> Option<NodeId> {
        if self.is_settled(preferred_owner) {
            return Some(preferred_owner);
        }
        let may = |state: &&&NodeState| {
            state.may_own
                && state.verdict == Presence::Alive
                && match cause {
                    // The slots have no owner, so any live node will do.
                    MoveCause::Failure => true,
                    MoveCause::Failback => self.is_settled(state.node),
                    // The owner still serves its slots, so they can wait for a healthy node.
                    MoveCause::Drain => {
                        !state.draining && state.caught_up && state.node != preferred_owner
                    }
                }
        };
        let pop = self.nodes.get(&preferred_owner).map(|state| &state.pop);
        let rank = |state: &&&NodeState| {
            let holds_part =
                self.owned.get(&(preferred_owner, state.node)).is_some_and(|count| *count > 0);
            let must_move_calls = !self.is_in_scope(preferred_owner, state);
            (
                state.draining,
                !state.caught_up,
                must_move_calls,
                state.node == preferred_owner,
                Reverse(holds_part),
                state.media_overloaded,
                Reverse(pop == Some(&state.pop)),
                Reverse(state.is_leader && must_move_calls && cause == MoveCause::Failure),
                self.load(state.node),
                state.node,
            )
        };
        self.nodes.values().filter(may).min_by_key(rank).map(|state| state.node)
    }

    fn load(&self, node: NodeId) -> usize {
        self.owned.iter().filter(|((_, owner), _)| *owner == node).map(|(_, count)| count).sum()
    }

    fn count(&mut self, record: &SlotRecord, to: NodeId) {
        if let Some(count) = self.owned.get_mut(&(record.preferred_owner, record.owner)) {
            *count = count.saturating_sub(1);
        }
        *self.owned.entry((record.preferred_owner, to)).or_default() += 1;
    }
}

#[cfg(test)]
mod tests;
