//! `FormCluster`: creates the cluster record and assigns the slots to the initial members
//! round-robin. A second such command changes nothing.

use holdline_model::{
    ClusterRecord, Epoch, FormCluster, NodeId, Rejection, Reply, Roster, SlotId, SlotRecord, State,
    TransferReason, limits,
};

use crate::transfer_slots::{assert_slots, assign_owner};
use crate::{Action, ApplyOutcome};

pub(crate) fn apply<S: State>(
    state: &mut S,
    form: &FormCluster,
    actions: &mut Vec<Action>,
) -> Result<ApplyOutcome, S::Error> {
    if let Some(formed) = state.cluster()? {
        let same = formed.cluster == form.cluster;
        return Ok(if same { Ok(Reply::Done) } else { Err(Rejection::AlreadyFormed) });
    }
    if form.slots == 0 || form.slots > limits::MAX_SLOTS {
        return Ok(Err(Rejection::OutOfBounds { what: "number of slots".to_owned() }));
    }
    if form.members.is_empty() {
        return Ok(Err(Rejection::OutOfBounds { what: "number of members".to_owned() }));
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
