//! Validates and dispatches the commands for a call. It checks the slot, epoch, call, step and
//! phase, in that order.

use holdline_limit::LimitState;
use holdline_model::{
    CallChange, CallCommand, CallRecord, CdrId, Phase, Rejection, Reply, SlotRecord, limits, mutant,
};

use crate::{Action, ApplyOutcome, LogPosition};
use crate::{admit, answer, attempt, branch_failed, early, end, fail};

pub(crate) fn apply<S: LimitState>(
    state: &mut S,
    position: LogPosition,
    command: &CallCommand,
    actions: &mut Vec<Action>,
) -> Result<ApplyOutcome, S::Error> {
    let Some(slot) = state.slot(command.call.slot)? else {
        return Ok(Err(Rejection::UnknownSlot { slot: command.call.slot }));
    };
    if let Some(rejection) = stale(&slot, command) {
        return Ok(Err(rejection));
    }
    let record = state.call(command.call)?;
    if let CallChange::Admit(admission) = &command.change {
        return admit::apply(state, slot.owner, command, admission, record.as_ref(), actions);
    }
    let Some(mut record) = record else {
        return Ok(Err(Rejection::UnknownCall { call: command.call }));
    };
    if let Some(outcome) = repeated_or_gap(&record, command) {
        return Ok(outcome);
    }
    if !possible(record.phase, &command.change) {
        return Ok(Err(Rejection::WrongPhase { call: command.call, phase: record.phase }));
    }
    if command.attempts.as_ref().is_some_and(|it| it.len() > limits::MAX_TARGETS) {
        return Ok(Err(Rejection::OutOfBounds { what: "number of attempts".to_owned() }));
    }
    record.advance(command);
    let outcome = match &command.change {
        CallChange::Admit(_) => Ok(Reply::Done),
        CallChange::Attempt(change) => attempt::apply(state, &mut record, change)?,
        CallChange::Early(change) => early::apply(&mut record, change),
        CallChange::Answer(change) => answer::apply(&mut record, change, command.at),
        CallChange::BranchFailed(change) => branch_failed::apply(&mut record, change),
        CallChange::Cancel(_)
        | CallChange::AckSeen(_)
        | CallChange::Reinviting(_)
        | CallChange::Reinvited(_)
        | CallChange::ReinviteAcked(_)
        | CallChange::Updated(_)
        | CallChange::CseqAdvanced(_)
        | CallChange::Pracked(_)
        | CallChange::Merged(_)
        | CallChange::Verified(_)
        | CallChange::BranchesCanceled
        | CallChange::LocalRequest(_) => bounded(&command.change).map(|()| {
            record.change(&command.change, command.at, CdrId::default());
            Reply::Done
        }),
        CallChange::Fail(change) => {
            return fail::apply(state, position, record, &slot, command.at, change);
        }
        CallChange::End(end) => {
            let change = (command.at, &command.change, end);
            return end::apply(state, position, record, &slot, change);
        }
    };
    if outcome.as_ref().is_ok_and(|reply| !matches!(reply, Reply::Limited(_))) {
        if command.attempts.is_some() {
            state.limits(|table| table.update_attempts(&record))?;
        }
        state.put_call(record)?;
    }
    Ok(outcome)
}

fn stale(slot: &SlotRecord, command: &CallCommand) -> Option<Rejection> {
    (slot.epoch != command.epoch && !mutant::is("no-epoch-check")).then_some(
        Rejection::StaleEpoch {
            slot: slot.slot,
            proposed: command.epoch,
            current: slot.epoch,
            owner: slot.owner,
        },
    )
}

fn repeated_or_gap(record: &CallRecord, command: &CallCommand) -> Option<ApplyOutcome> {
    if command.step == record.step {
        return Some(Ok(first_reply(record)));
    }
    (command.step != record.step.next()).then_some(Err(Rejection::StepGap {
        call: record.call,
        committed: record.step,
        proposed: command.step,
    }))
}

/// Returns the reply that the last committed step received.
fn first_reply(record: &CallRecord) -> Reply {
    record.end.as_ref().map_or(Reply::Done, |end| Reply::Ended(end.cdr))
}

/// Returns whether a change is allowed in a phase.
const fn possible(phase: Phase, change: &CallChange) -> bool {
    match change {
        CallChange::Admit(_) => false,
        CallChange::Attempt(_)
        | CallChange::Early(_)
        | CallChange::BranchFailed(_)
        | CallChange::Cancel(_)
        | CallChange::Answer(_)
        | CallChange::Merged(_)
        | CallChange::Fail(_) => matches!(phase, Phase::Inviting),
        CallChange::AckSeen(_) => matches!(phase, Phase::Answered),
        CallChange::End(_)
        | CallChange::Reinviting(_)
        | CallChange::Reinvited(_)
        | CallChange::ReinviteAcked(_)
        | CallChange::BranchesCanceled
        | CallChange::LocalRequest(_)
        | CallChange::Verified(_)
        | CallChange::CseqAdvanced(_) => matches!(phase, Phase::Answered | Phase::Confirmed),
        CallChange::Updated(_) | CallChange::Pracked(_) => !matches!(phase, Phase::Finished),
    }
}

/// Checks that the SIP messages in a change are within the size limit.
fn bounded(change: &CallChange) -> Result<(), Rejection> {
    let (len, what) = match change {
        CallChange::AckSeen(seen) | CallChange::ReinviteAcked(seen) => (seen.ack.len(), "ACK"),
        CallChange::Reinviting(change) => (change.request.len(), "INVITE"),
        CallChange::Reinvited(change) if change.request.len() > change.response.len() => {
            (change.request.len(), "INVITE")
        }
        CallChange::Reinvited(change) => (change.response.len(), "answer"),
        CallChange::Admit(_)
        | CallChange::Attempt(_)
        | CallChange::Early(_)
        | CallChange::BranchFailed(_)
        | CallChange::Cancel(_)
        | CallChange::Answer(_)
        | CallChange::Fail(_)
        | CallChange::End(_)
        | CallChange::Updated(_)
        | CallChange::CseqAdvanced(_)
        | CallChange::Pracked(_)
        | CallChange::Merged(_)
        | CallChange::Verified(_)
        | CallChange::BranchesCanceled
        | CallChange::LocalRequest(_) => return Ok(()),
    };
    if len > limits::MAX_MESSAGE_BYTES {
        return Err(Rejection::OutOfBounds { what: format!("size of the {what}") });
    }
    Ok(())
}
