//! Commands that assign slots to nodes.

use holdline_limit::LimitState;
use holdline_model::{
    Epoch, Millis, NodeId, OwnerSpan, Rejection, Reply, SetPreferredOwners, SlotRecord, State,
    TransferReason, TransferSlots, limits, mutant,
};

use crate::outcome::out_of_bounds;
use crate::{Action, ApplyOutcome, outage};

/// Moves slots to new owners, each in a new epoch. A move is skipped if its slot is no longer in
/// the epoch that the leader saw, so a duplicate or late command is harmless.
pub(crate) fn transfer_slots<S: LimitState>(
    state: &mut S,
    transfer: &TransferSlots,
    actions: &mut Vec<Action>,
) -> Result<ApplyOutcome, S::Error> {
    if transfer.moves.len() > usize::from(limits::MAX_SLOTS) {
        return Ok(Err(out_of_bounds("number of moves")));
    }
    for slot_move in &transfer.moves {
        match state.node(slot_move.to)? {
            None => return Ok(Err(Rejection::UnknownNode { node: slot_move.to })),
            Some(node) if node.removed.is_some() => {
                return Ok(Err(Rejection::NodeRemoved { node: slot_move.to }));
            }
            Some(_) => {}
        }
    }
    let mut moved = 0;
    for slot_move in &transfer.moves {
        let Some(mut slot) = state.slot(slot_move.slot)? else { continue };
        if slot.epoch != slot_move.expected {
            continue;
        }
        let from = slot.owner;
        actions.push(assign_owner(&mut slot, slot_move.to, transfer.reason, transfer.at));
        state.put_slot(&slot)?;
        if transfer.reason == TransferReason::Failure {
            outage::taken_over(state, &slot, from, transfer.at, actions)?;
        }
        moved += 1;
    }
    if mutant::is("bucket-refilled-on-takeover") {
        // Only the mutant gets here, and it ignores the result.
        let _filled = state.limits(|table| table.reset(None))?;
    }
    assert_slots(state)?;
    Ok(Ok(Reply::Count(moved)))
}

/// Assigns the slot to `to` in the next epoch, and records that in the slot's history.
pub(crate) fn assign_owner(
    slot: &mut SlotRecord,
    to: NodeId,
    reason: TransferReason,
    at: Millis,
) -> Action {
    let from = (slot.epoch > Epoch(0)).then_some(slot.owner);
    let at = at.plus_ms(u64::from(mutant::is("diverging-apply") && mutant::node() == Some(2)));
    slot.owner = to;
    slot.epoch = slot.epoch.next();
    if slot.history.len() >= limits::SLOT_HISTORY {
        slot.history.remove(0);
    }
    slot.history.push(OwnerSpan { node: to, epoch: slot.epoch, since: at, reason });
    Action::SlotMoved { slot: slot.slot, from, to, epoch: slot.epoch, reason }
}

/// Changes the preferred owners of slots, for example to give a new member its share. Ownership
/// follows later through `TransferSlots`, so no call moves yet.
pub(crate) fn set_preferred_owners<S: State>(
    state: &mut S,
    set: &SetPreferredOwners,
    actions: &mut Vec<Action>,
) -> Result<ApplyOutcome, S::Error> {
    if set.preferred_owners.len() > usize::from(limits::MAX_SLOTS) {
        return Ok(Err(out_of_bounds("number of slots")));
    }
    for to in &set.preferred_owners {
        if state.node(to.preferred_owner)?.is_none_or(|node| node.removed.is_some()) {
            return Ok(Err(Rejection::UnknownNode { node: to.preferred_owner }));
        }
    }
    let mut moved = 0;
    for to in &set.preferred_owners {
        let Some(mut slot) = state.slot(to.slot)? else { continue };
        if slot.preferred_owner != to.expected {
            continue;
        }
        slot.preferred_owner = to.preferred_owner;
        state.put_slot(&slot)?;
        moved += 1;
    }
    if moved > 0 {
        actions.push(Action::PreferredOwnersChanged);
    }
    assert_slots(state)?;
    Ok(Ok(Reply::Count(moved)))
}

/// Asserts the invariants of the slot table. Every command that changes a slot ends with this.
pub(crate) fn assert_slots<S: State>(state: &mut S) -> Result<(), S::Error> {
    if !cfg!(debug_assertions) {
        return Ok(());
    }
    let nodes = state.nodes()?;
    let is_removed =
        |node| nodes.iter().any(|record| record.node == node && record.removed.is_some());
    for slot in state.slots()? {
        let history = &slot.history;
        let latest = history.last().map(|span| (span.node, span.epoch));
        debug_assert_eq!(latest, Some((slot.owner, slot.epoch)), "{slot:?}");
        debug_assert!(history.is_sorted_by(|a, b| a.epoch.next() == b.epoch), "{slot:?}");
        debug_assert!(history.len() <= limits::SLOT_HISTORY, "{slot:?}");
        debug_assert!(!is_removed(slot.owner) && !is_removed(slot.preferred_owner), "{slot:?}");
    }
    Ok(())
}
