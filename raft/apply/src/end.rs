//! `Fail` and `End`: one entry ends a call, and writes its CDR and its tombstone. The tombstone
//! records which legs need a CANCEL or a BYE, so that a successor can send them.

use holdline_limit::LimitState;
use holdline_model::{
    CallChange, CallCommand, CallRecord, Cdr, Disposition, End, EndReason, HangupBy, Millis, Reply,
    SlotRecord, limits, mutant,
};

use crate::cdr::{self, CallEnding};
use crate::{Action, ApplyOutcome, LogPosition, outage, standalone};

pub(crate) fn apply<S: LimitState>(
    state: &mut S,
    position: LogPosition,
    mut record: CallRecord,
    slot: &SlotRecord,
    command: &CallCommand,
    actions: &mut Vec<Action>,
) -> Result<ApplyOutcome, S::Error> {
    let at = command.at;
    let cdr = if let CallChange::End(end) = &command.change {
        of_answered(state, position, (&record, slot), at, end)?
    } else if let CallChange::Fail(fail) = &command.change {
        let (by, cause, disposition) = (fail.by, &fail.cause, fail.disposition);
        cdr::compose(position, &record, slot, &CallEnding { at, by, cause, disposition })
    } else {
        return Ok(Ok(Reply::Done));
    };
    let elsewhere = || mutant::node().is_some_and(|node| node != slot.owner.0);
    if !(mutant::is("cdr-on-the-owner-only") && elsewhere()) {
        state.put_cdr(&cdr)?;
    }
    state.put_expiry(at.plus_ms(limits::TOMBSTONE_MS), record.call)?;
    state.limits(|table| table.untrack_call(record.call))?;
    record.change(&command.change, at, cdr.id);
    record.assert_consistent();
    if mutant::is("no-tombstone") && record.answer.is_some() {
        state.delete_call(record.call)?;
    } else {
        standalone::put_call(state, record, actions)?;
    }
    Ok(Ok(Reply::Ended(cdr.id)))
}

fn of_answered<S: LimitState>(
    state: &S,
    position: LogPosition,
    (record, slot): (&CallRecord, &SlotRecord),
    at: Millis,
    end: &End,
) -> Result<Cdr, S::Error> {
    // Without a BYE, nothing shows that the call outlasted an outage. A restored call keeps its
    // cause, by which billing systems recognize it.
    let is_unseen = matches!(end.by, HangupBy::Timer | HangupBy::Switch)
        && !end.ack_timed_out
        && end.cause.text.as_str() != EndReason::Restored.text();
    let estimate = if is_unseen { outage::last_activity(state, record, at)? } else { None };
    let cause =
        estimate.map(|_| EndReason::EndEstimated.cause_with(end.cause.status, &end.cause.text));
    let ending = CallEnding {
        at: estimate.unwrap_or(at),
        by: end.by,
        cause: cause.as_ref().unwrap_or(&end.cause),
        disposition: Disposition::Answered,
    };
    let mut cdr = cdr::compose(position, record, slot, &ending);
    if end.ack_timed_out {
        cdr.duration_ms = 0;
    }
    Ok(cdr)
}
