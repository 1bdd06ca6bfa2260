//! Rebalances the preferred owners of slots, so that every eligible member has an equal share.
//! Pure.
//!
//! A new member gets slots from the members that have most. A failed member keeps its own, because
//! it may return. A slot with a new preferred owner is then moved by failback ([`super::plan`]).
//!
//! Invariants:
//! - Afterwards, no two participating members differ by more than one slot, and balancing again
//!   changes nothing.
//! - A preferred owner keeps its lowest slots, because its virtual IPs follow the lowest one.

use std::collections::BTreeMap;

use holdline_model::{NodeId, PreferredOwnerChange, SlotRecord};

use super::{NodeState, PlanOptions, Presence};

/// Returns the slots that should get a new preferred owner.
#[must_use]
pub fn balance(
    slots: &[SlotRecord],
    nodes: &[NodeState],
    options: &PlanOptions,
) -> Vec<PreferredOwnerChange> {
    let settled = |state: &NodeState| {
        state.verdict == Presence::Alive
            && state.caught_up
            && u128::from(state.up_for_ms) >= options.failback_delay.as_millis()
    };
    let may = nodes.iter().filter(|state| state.may_own && !state.draining);
    let mut shares: BTreeMap<NodeId, Share<'_>> = may
        .map(|state| (state.node, Share { slots: Vec::new(), may_take: settled(state) }))
        .collect();
    let mut all: Vec<&SlotRecord> = slots.iter().collect();
    all.sort_unstable_by_key(|record| record.slot);
    for record in all {
        if let Some(share) = shares.get_mut(&record.preferred_owner) {
            share.slots.push(record);
        }
    }
    let mut moves = Vec::new();
    while let Some((from, to)) = pair(&shares) {
        let Some(record) = shares.get_mut(&from).and_then(|share| share.slots.pop()) else { break };
        moves.push(PreferredOwnerChange {
            slot: record.slot,
            expected: record.preferred_owner,
            preferred_owner: to,
        });
        if let Some(share) = shares.get_mut(&to) {
            share.slots.push(record);
        }
    }
    moves.sort_unstable_by_key(|step| step.slot);
    // A second move of one slot would expect a preferred owner that the first has replaced.
    debug_assert!(moves.is_sorted_by(|a, b| a.slot < b.slot), "a slot moves twice: {moves:?}");
    moves
}

struct Share<'a> {
    slots: Vec<&'a SlotRecord>,
    /// The node has been healthy for long enough to be given more slots.
    may_take: bool,
}

/// Returns the next donor and recipient, or `None` if no move would improve the balance.
fn pair(shares: &BTreeMap<NodeId, Share<'_>>) -> Option<(NodeId, NodeId)> {
    let takers = shares.iter().filter(|(_, share)| share.may_take);
    let (to, least) = takers.min_by_key(|(node, share)| (share.slots.len(), **node))?;
    let (from, most) = shares.iter().max_by_key(|(node, share)| (share.slots.len(), **node))?;
    (most.slots.len() > least.slots.len() + 1).then_some((*from, *to))
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use holdline_model::{Epoch, Name, SlotId};

    use super::*;

    const OPTIONS: PlanOptions = PlanOptions { failback_delay: Duration::from_millis(1000) };

    fn slots(shares: &[u64]) -> Vec<SlotRecord> {
        let record = |(slot, preferred_owner): (u16, &u64)| SlotRecord {
            slot: SlotId(slot),
            preferred_owner: NodeId(*preferred_owner),
            owner: NodeId(*preferred_owner),
            epoch: Epoch(1),
            history: Vec::new(),
            origin: NodeId(*preferred_owner),
        };
        (0_u16..).zip(shares).map(record).collect()
    }

    fn up(node: u64) -> NodeState {
        NodeState {
            node: NodeId(node),
            pop: Name::from("a"),
            address_scope: holdline_model::AddressScope::Pop,
            verdict: Presence::Alive,
            caught_up: true,
            up_for_ms: 1000,
            draining: false,
            media_overloaded: false,
            is_leader: false,
            voter: true,
            may_own: true,
        }
    }

    fn moved(slots: &[SlotRecord], nodes: &[NodeState]) -> Vec<(u16, u64, u64)> {
        let moves = balance(slots, nodes, &OPTIONS);
        moves.iter().map(|step| (step.slot.0, step.expected.0, step.preferred_owner.0)).collect()
    }

    #[test]
    fn a_new_member_gets_its_share_from_the_members_with_most_slots() {
        let before = slots(&[1, 2, 3, 1, 2, 3, 1, 2, 3]);
        assert_eq!(moved(&before, &[up(1), up(2), up(3)]), []);
        let nodes = [up(1), up(2), up(3), up(4)];
        assert_eq!(moved(&before, &nodes), [(7, 2, 4), (8, 3, 4)]);
        let mut after = before;
        for step in balance(&after.clone(), &nodes, &OPTIONS) {
            after[usize::from(step.slot.0)].preferred_owner = step.preferred_owner;
        }
        assert_eq!(moved(&after, &nodes), []);
    }

    #[test]
    fn an_unsettled_node_gains_nothing_and_a_dead_node_loses_nothing() {
        let before = slots(&[1, 1, 1, 2, 2, 2]);
        for unsettled in [
            NodeState { up_for_ms: 999, ..up(3) },
            NodeState { caught_up: false, ..up(3) },
            NodeState { draining: true, ..up(3) },
            NodeState { verdict: Presence::Suspect, ..up(3) },
            NodeState { may_own: false, ..up(3) },
        ] {
            assert_eq!(moved(&before, &[up(1), up(2), unsettled]), []);
        }
        let lost = NodeState { verdict: Presence::Dead, ..up(3) };
        assert_eq!(moved(&slots(&[1, 1, 2, 2, 3, 3]), &[up(1), up(2), lost]), []);
    }

    #[test]
    fn slots_inherited_from_a_removed_node_are_rebalanced() {
        let before = slots(&[1, 2, 2, 1, 2, 2]);
        assert_eq!(moved(&before, &[up(1), up(2)]), [(5, 2, 1)]);
    }
}
