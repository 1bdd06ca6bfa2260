//! `Fail`: ends an unanswered call. One entry writes the CDR and the tombstone.

use holdline_limit::LimitState;
use holdline_model::{CallRecord, Fail, Millis, Rejection, Reply, SlotRecord, limits};

use crate::cdr::{self, CallEnding};
use crate::{ApplyOutcome, LogPosition};

pub(crate) fn apply<S: LimitState>(
    state: &mut S,
    position: LogPosition,
    mut record: CallRecord,
    slot: &SlotRecord,
    at: Millis,
    fail: &Fail,
) -> Result<ApplyOutcome, S::Error> {
    if fail.response.len() > limits::MAX_MESSAGE_BYTES {
        return Ok(Err(Rejection::OutOfBounds { what: "size of the response".to_owned() }));
    }
    if usize::from(fail.attempt) >= record.targets.len().max(1) {
        return Ok(Err(Rejection::OutOfBounds { what: "index of the target".to_owned() }));
    }
    let ending = CallEnding { at, by: fail.by, cause: &fail.cause, disposition: fail.disposition };
    let cdr = cdr::compose(position, &record, slot, &ending);
    state.put_cdr(&cdr)?;
    state.put_expiry(at.plus_ms(limits::TOMBSTONE_MS), record.call)?;
    state.limits(|table| table.untrack_call(record.call))?;
    record.failed(fail, at, cdr.id);
    state.put_call(record)?;
    Ok(Ok(Reply::Ended(cdr.id)))
}
