//! Commands that concern the cluster as a whole.

use holdline_model::{
    ClusterRecord, DisabledTrunk, Epoch, FormCluster, NodeId, Rejection, Reply, Roster, SetFormat,
    SetTrunk, SlotId, SlotRecord, State, TransferReason, limits, mutant,
};

use crate::outcome::{out_of_bounds, over_limit};
use crate::slots::{assert_slots, assign_owner};
use crate::{Action, ApplyOutcome, LogPosition};

/// Creates the cluster record and assigns the slots to the initial members round-robin. A second
/// such command changes nothing.
pub(crate) fn form_cluster<S: State>(
    state: &mut S,
    form: &FormCluster,
    actions: &mut Vec<Action>,
) -> Result<ApplyOutcome, S::Error> {
    if let Some(formed) = state.cluster()? {
        let same = formed.cluster == form.cluster;
        return Ok(if same { Ok(Reply::Done) } else { Err(Rejection::AlreadyFormed) });
    }
    if form.slots > limits::MAX_SLOTS {
        return Ok(Err(over_limit(usize::from(limits::MAX_SLOTS), "slots")));
    }
    if form.slots == 0 {
        return Ok(Err(out_of_bounds("number of slots")));
    }
    if form.members.is_empty() {
        return Ok(Err(out_of_bounds("number of members")));
    }
    let known = state.nodes()?.into_iter().map(|record| record.node);
    let highest = known.chain(form.members.iter().copied()).max().unwrap_or_default();
    state.put_cluster(&ClusterRecord {
        cluster: form.cluster,
        slots: form.slots,
        formed_at: form.at,
        identifier_key: form.identifier_key,
        roster: Roster { highest, entries: Vec::new() },
    })?;
    actions.push(Action::Formed);
    for (slot, preferred_owner) in (0..form.slots).zip(form.members.iter().cycle()) {
        let mut record = unowned(SlotId(slot), *preferred_owner);
        actions.push(assign_owner(&mut record, *preferred_owner, TransferReason::Formed, form.at));
        state.put_slot(&record)?;
    }
    assert_slots(state)?;
    Ok(Ok(Reply::Done))
}

const fn unowned(slot: SlotId, preferred_owner: NodeId) -> SlotRecord {
    SlotRecord {
        slot,
        preferred_owner,
        owner: preferred_owner,
        epoch: Epoch(0),
        history: Vec::new(),
        origin: preferred_owner,
    }
}

/// Upgrades the cluster's format. It is never downgraded, because the tables may already contain
/// records in the newer format.
///
/// A format that this binary does not support is stored anyway, so that all replicas have the same
/// state. A node that finds such a format in its state stops.
pub(crate) fn set_format<S: State>(
    state: &mut S,
    position: LogPosition,
    set: SetFormat,
) -> Result<ApplyOutcome, S::Error> {
    if set.format > state.format()? {
        state.put_format(set.format)?;
    }
    Ok(Ok(Reply::At(position.index)))
}

/// Enables or disables a trunk. Nodes check the list of disabled trunks when they route a call.
pub(crate) fn set_trunk<S: State>(
    state: &mut S,
    position: LogPosition,
    set: &SetTrunk,
) -> Result<ApplyOutcome, S::Error> {
    if set.trunk.len() > limits::MAX_NAME_BYTES {
        return Ok(Err(over_limit(limits::MAX_NAME_BYTES, "bytes in a name")));
    }
    if set.trunk.is_empty() {
        return Ok(Err(out_of_bounds("length of the trunk's name")));
    }
    assert!(!(mutant::is("crash-in-apply") && set.disabled.is_none()), "a deliberate crash");
    let mut disabled = state.disabled_trunks()?;
    let trunks = std::sync::Arc::make_mut(&mut disabled.trunks);
    let place = trunks.binary_search_by(|other| other.trunk.cmp(&set.trunk));
    match (place, set.disabled) {
        (Ok(place), None) => {
            trunks.remove(place);
        }
        (Err(_), Some(_)) if trunks.len() >= limits::MAX_DISABLED_TRUNKS => {
            return Ok(Err(over_limit(limits::MAX_DISABLED_TRUNKS, "disabled trunks")));
        }
        (Err(place), Some(direction)) => {
            let trunk = set.trunk.clone();
            trunks.insert(place, DisabledTrunk { trunk, since: set.at, direction });
        }
        (Ok(place), Some(direction)) => {
            if let Some(trunk) = trunks.get_mut(place) {
                trunk.direction = direction;
            }
        }
        (Err(_), None) => return Ok(Ok(Reply::At(position.index))),
    }
    state.put_disabled_trunks(&disabled)?;
    Ok(Ok(Reply::At(position.index)))
}
