//! `BranchFailed`: one branch of a parallel fork has failed.

use holdline_model::{BranchFailed, CallRecord, Rejection, Reply, limits};

use crate::ApplyOutcome;

pub(crate) fn apply(record: &mut CallRecord, change: &BranchFailed) -> ApplyOutcome {
    if !record.round().contains(&change.attempt) {
        return Err(Rejection::OutOfBounds { what: "index of the target".to_owned() });
    }
    let best = change.best.as_ref().map_or(0, |best| best.response.len());
    if best > limits::MAX_MESSAGE_BYTES {
        return Err(Rejection::OutOfBounds { what: "size of the response".to_owned() });
    }
    record.branch_failed(change);
    Ok(Reply::Done)
}
