//! `Answer`: the call is answered, and billing starts at the proposer's time.

use holdline_model::{CallRecord, CalleeAnswer, Millis, Rejection, Reply, limits};

use crate::ApplyOutcome;

pub(crate) fn apply(record: &mut CallRecord, answer: &CalleeAnswer, at: Millis) -> ApplyOutcome {
    if record.cancel.is_some() {
        // The cancellation is earlier in the log, so it wins. A `Fail` will hang up the callee.
        return Err(Rejection::WrongPhase { call: record.call, phase: record.phase });
    }
    if answer.response.len() > limits::MAX_MESSAGE_BYTES {
        return Err(Rejection::OutOfBounds { what: "size of the response".to_owned() });
    }
    if !record.round().contains(&answer.attempt) {
        return Err(Rejection::OutOfBounds { what: "index of the target".to_owned() });
    }
    record.answered(answer, at);
    Ok(Reply::Done)
}
