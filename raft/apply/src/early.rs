//! `Early`: stores the last provisional response, so that it can be retransmitted.

use holdline_model::{CallRecord, Early, Rejection, Reply, limits};

use crate::ApplyOutcome;

pub(crate) fn apply(record: &mut CallRecord, early: &Early) -> ApplyOutcome {
    if early.response.len() > limits::MAX_MESSAGE_BYTES {
        return Err(Rejection::OutOfBounds { what: "size of the response".to_owned() });
    }
    if !record.round().contains(&early.attempt) {
        return Err(Rejection::OutOfBounds { what: "index of the target".to_owned() });
    }
    let reliable = record.session.as_ref().map_or(0, |state| state.reliable.len());
    if early.rseq.is_some() && reliable >= limits::MAX_RELIABLE {
        return Err(Rejection::OutOfBounds {
            what: "number of reliable provisional responses".to_owned(),
        });
    }
    record.record_provisional(early);
    Ok(Reply::Done)
}
