//! Detects an INVITE that has already been admitted at another address (RFC 3261 section 8.2.2.2).
//!
//! Invariant: of the calls that one request creates at different addresses, at most one can be
//! answered.

use holdline_limit::LimitState;
use holdline_model::{Admit, CallRecord, CancelCause, Millis, Rejection};

use crate::Action;

/// Returns the rejection of the admission that would create `record`, if an earlier copy of its
/// INVITE stands in the way. `hash` is its [`holdline_model::Admission::request_hash`].
pub(crate) fn check<S: LimitState>(
    state: &mut S,
    record: &CallRecord,
    hash: u64,
    admit: &Admit,
    arrived: Millis,
    actions: &mut Vec<Action>,
) -> Result<Option<Rejection>, S::Error> {
    let admission = &record.admission;
    let mut pending = None;
    for call in state.limits(|table| table.invites().find(hash))? {
        // Copies at one address reach one engine, which matches them to their transaction.
        let is_copy = |first: &CallRecord| {
            first.admission.flow.local != admission.flow.local
                && first.admission.request() == admission.request()
        };
        let Some(first) = state.call(call)?.filter(is_copy) else { continue };
        match permits_retry(&first) {
            // A retransmission gets the same response, even if the first call has failed since.
            _ if first.merged.contains(&admit.copy_id()) => {
                return Ok(Some(Rejection::Merged { call }));
            }
            Some(false) => return Ok(Some(Rejection::Merged { call })),
            Some(true) => {}
            None => pending = Some(call),
        }
    }
    actions.extend(pending.map(|call| Action::InviteCopied {
        call,
        copy: admit.copy_id(),
        arrived,
    }));
    Ok(pending.map(|call| Rejection::MergePending { call }))
}

/// Returns whether the outcome of a call lets its INVITE be admitted again, or `None` if the call
/// can still be answered or is being replaced.
fn permits_retry(first: &CallRecord) -> Option<bool> {
    match (first.cancel, &first.end) {
        _ if first.answer.is_some() => Some(false),
        (Some(CancelCause::Caller | CancelCause::Admin), _) => Some(false),
        // Only a party is being given up, and the script may dial another.
        _ if first.outlasts_dialing() => None,
        (Some(CancelCause::Redirected), _) => Some(false),
        // Until it has ended, the call counts against limits and keeps its callee busy.
        (Some(CancelCause::Replaced), None) => None,
        (Some(CancelCause::NoAnswer | CancelCause::Replaced | CancelCause::AddressLost), _) => {
            Some(true)
        }
        // After these responses a sender tries its next server with the same CSeq number (RFC 3263
        // section 4.3, RFC 3261 section 16.7).
        (None, Some(end)) => Some(matches!(end.cause.status, 300..=399 | 408 | 500..=599)),
        (None, None) => None,
    }
}
