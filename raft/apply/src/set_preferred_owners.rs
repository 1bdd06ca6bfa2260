//! `SetPreferredOwners`: changes the preferred owners of slots, for example to give a new member its share.
//! Ownership follows later through `TransferSlots`, so no call moves yet.

use holdline_model::{Rejection, Reply, SetPreferredOwners, State, limits};

use crate::transfer_slots::assert_slots;
use crate::{Action, ApplyOutcome};

pub(crate) fn apply<S: State>(
    state: &mut S,
    set: &SetPreferredOwners,
    actions: &mut Vec<Action>,
) -> Result<ApplyOutcome, S::Error> {
    if set.preferred_owners.len() > usize::from(limits::MAX_SLOTS) {
        return Ok(Err(Rejection::OutOfBounds { what: "number of slots".to_owned() }));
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
