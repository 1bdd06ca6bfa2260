//! Stores the records of requests outside a call, and reports the calls of watched users.
//!
//! Invariant: a command whose epoch differs from that of its slot changes nothing.

use holdline_limit::LimitState;
use holdline_model::{
    CallRecord, Rejection, Reply, StandaloneChange, StandaloneCommand, StandaloneRecord,
};

use crate::{Action, ApplyOutcome};

pub(crate) fn apply<S: LimitState>(
    state: &mut S,
    command: &StandaloneCommand,
    actions: &mut Vec<Action>,
) -> Result<ApplyOutcome, S::Error> {
    let StandaloneCommand { id, epoch, change } = command;
    let Some(slot) = state.slot(id.slot)? else {
        return Ok(Err(Rejection::UnknownSlot { slot: id.slot }));
    };
    if slot.epoch != *epoch {
        let proposed = *epoch;
        let current = slot.epoch;
        let owner = slot.owner;
        return Ok(Err(Rejection::StaleEpoch { slot: id.slot, proposed, current, owner }));
    }
    let key = StandaloneRecord::key(*id);
    match (change, state.keyed::<StandaloneRecord>(&key)?) {
        (StandaloneChange::Create(record, bounds), None) => {
            let is_relayed = !record.call.targets.is_empty();
            if is_relayed && state.limits(|table| table.suspended_payer(&record.call))?.is_some() {
                return Ok(Err(Rejection::Suspended));
            }
            if let Some(full) = state.limits(|table| table.users().exceeded(record, *bounds))? {
                return Ok(Err(full));
            }
            state.limits(|table| table.users_mut().add(record))?;
            state.put_keyed(&key, record)?;
            // The proposer has not been notified of the changes that precede this entry.
            actions.extend(record.watch().map(|watch| Action::CallsChanged(watch.user.digest())));
        }
        (StandaloneChange::Create(record, _) | StandaloneChange::Update(record), Some(stored)) => {
            if record.call.step > stored.call.step {
                state.put_keyed(&key, record)?;
            }
        }
        (StandaloneChange::Update(_), None) => {
            return Ok(Err(Rejection::UnknownCall { call: *id }));
        }
        (StandaloneChange::Remove, Some(stored)) => {
            state.limits(|table| table.users_mut().remove(&stored))?;
            state.delete_keyed::<StandaloneRecord>(&key)?;
        }
        (StandaloneChange::Remove, None) => {}
    }
    Ok(Ok(Reply::Done))
}

/// Writes a call, takes or frees its media ports, and reports the change to the media relay and for
/// each of its users that is watched.
pub(crate) fn put_call<S: LimitState>(
    state: &mut S,
    record: CallRecord,
    actions: &mut Vec<Action>,
) -> Result<(), S::Error> {
    let watched = state.limits(|table| table.users_mut().follow(&record))?;
    actions.extend(watched.into_iter().map(Action::CallsChanged));
    if record.media.is_some() {
        state.limits(|table| table.follow_ports(&record))?;
        actions.push(Action::MediaChanged(record.call));
    }
    state.put_call(record)
}
