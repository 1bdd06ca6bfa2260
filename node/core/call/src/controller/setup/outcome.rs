//! Proposes how dialing goes on or ends, and derives the cause with which it has failed.
//!
//! If every target fails, the outcome is the best failure (RFC 3261 section 16.7, step 6).

use holdline_leg::header_policy::relayed_status;
use holdline_leg::reply::{q850_of, reason_of, status_of};
use holdline_model::rejected::RejectedCall;
use holdline_model::{
    Attempt, BranchFailed, BranchFailure, CallChange, CallRecord, Cancel, CancelCause, Cause,
    Disposition, EndReason, Fail, HangupBy, LegId, Phase,
};
use holdline_sip::message::Message;

use super::trunk_outcome;
use crate::controller::scope::{CallEvent, Scope, Then};
use crate::event::rejected_record;
use crate::{Event, RejectReason};

pub(super) const REQUEST_TIMEOUT: u16 = 408;
pub(super) const UNAVAILABLE: u16 = 503;

/// Proposes the next round of targets.
pub(super) fn try_next(cx: &mut Scope<'_>, change: Attempt, trigger: Option<CallEvent>) {
    cx.propose(CallChange::Attempt(Box::new(change)), Then::StartRound { trigger });
}

/// Proposes the end of one target of a round.
pub(crate) fn end_branch(cx: &mut Scope<'_>, change: BranchFailed, trigger: Option<CallEvent>) {
    let retry = change.retry.as_ref().map(|target| target.trunk.clone());
    cx.propose(CallChange::BranchFailed(Box::new(change)), Then::EndBranch { trigger, retry });
}

/// Proposes that dialing is canceled, unless that would change nothing.
pub(crate) fn cancel(cx: &mut Scope<'_>, cause: CancelCause, trigger: Option<CallEvent>) {
    if cx.record.may_cancel(cause) {
        cx.propose(CallChange::Cancel(Cancel { cause }), Then::CancelTargets { trigger });
    }
}

/// Proposes that dialing has failed. That ends a call that is not yet answered, unless its script
/// continues.
pub(crate) fn fail(cx: &mut Scope<'_>, mut fail: Fail, trigger: Option<CallEvent>) {
    let response = Message::parse(fail.response.clone()).ok();
    fail.q850 = response.and_then(|response| q850_of(&response)).or(fail.q850).or(cx.agenda.q850);
    if fail.late_fork.is_some() && fail.by == HangupBy::Caller {
        fail.cause = cx.cause_if_unwanted(fail.cause);
    }
    if fail.late_fork.is_none() {
        fail.cause = trunk_outcome::blame_if_not_ringing(cx, fail.cause);
    }
    let ends_call = cx.record.phase == Phase::Inviting && !cx.record.outlasts_dialing();
    // The API client that placed the call has the role of its caller.
    if fail.by == HangupBy::Admin && ends_call && cx.record.is_placed() {
        fail.disposition = Disposition::Canceled;
    }
    if ends_call {
        cx.propose(CallChange::Fail(Box::new(fail)), Then::FailCall { trigger });
    } else {
        cx.propose(CallChange::DialFailed(Box::new(fail)), Then::EndDialing { trigger });
    }
}

/// Gives up a party whose last target is at its concurrent call limit.
pub(crate) fn on_all_full(cx: &mut Scope<'_>, trigger: Option<CallEvent>) {
    let record = cx.record;
    let cause = EndReason::TrunkFull.cause(UNAVAILABLE);
    if record.is_dialing() {
        fail(cx, Fail::new(record.attempt, HangupBy::Switch, cause), trigger);
    } else {
        cx.out.event(Event::NotReplaced { call: record.call, cause });
    }
}

pub(crate) fn too_many_targets() -> Cause {
    EndReason::TooManyTargets.cause(503)
}

/// Proposes the end of a call that was admitted without targets.
pub(crate) fn reject(cx: &mut Scope<'_>) {
    let record = cx.record;
    let (cause, reason) = rejection_of(record);
    let call = rejected_record(record, reason, cause.status);
    cx.out.event(Event::CallRejected(Box::new(RejectedCall { has_cdr: true, ..call })));
    let flow = record.admission.flow;
    cx.out.event(Event::RequestRejected { reason, method: "INVITE", flow });
    fail(cx, Fail::new(0, HangupBy::Switch, cause), None);
}

/// Returns why a call was admitted without targets.
pub(crate) fn rejection_of(record: &CallRecord) -> (Cause, RejectReason) {
    let no_route = [EndReason::NoRate, EndReason::NumberUnassigned, EndReason::NumberLoop];
    match record.terms().and_then(|terms| terms.rejection.clone()) {
        Some(cause) if cause.reason == EndReason::HeadersTooLarge => (cause, RejectReason::TooLong),
        Some(cause) if no_route.contains(&cause.reason) => (cause, RejectReason::NoRoute),
        Some(cause) if cause.reason == EndReason::Unpriced => (cause, RejectReason::Unpriced),
        Some(cause) if cause.reason == EndReason::BalanceExhausted => {
            (cause, RejectReason::NoBalance)
        }
        Some(cause) if cause.reason == EndReason::DailyLimitReached => {
            (cause, RejectReason::DailyLimit)
        }
        Some(cause) if cause.reason == EndReason::Unprofitable => {
            (cause, RejectReason::Unprofitable)
        }
        Some(cause) if cause.reason == EndReason::NotVerified => (cause, RejectReason::NotVerified),
        Some(cause) if cause.reason == EndReason::CallerIdNotAllowed => {
            (cause, RejectReason::CallerId)
        }
        Some(cause) => (cause, RejectReason::Barred),
        None => (EndReason::NoRoute.cause(404), RejectReason::NoRoute),
    }
}

/// Returns whether a call ended because a successor call follows its redirect.
pub(crate) fn is_superseded(record: &CallRecord) -> bool {
    let end = record.end.as_ref();
    end.is_some_and(|end| end.by == HangupBy::Switch && (300..=302).contains(&end.cause.status))
}

/// Builds the outcome of canceled dialing.
pub(crate) fn canceled(cause: CancelCause, attempt: u16) -> Fail {
    let (by, status, reason, disposition) = match cause {
        CancelCause::Caller => (HangupBy::Caller, 487, EndReason::Canceled, Disposition::Canceled),
        CancelCause::NoAnswer => {
            (HangupBy::Timer, REQUEST_TIMEOUT, EndReason::NoAnswer, Disposition::NoAnswer)
        }
        CancelCause::Admin => (HangupBy::Admin, 480, EndReason::AdminHangup, Disposition::Failed),
        CancelCause::AddressLost => {
            (HangupBy::Switch, UNAVAILABLE, EndReason::AddressLost, Disposition::Failed)
        }
        CancelCause::Redirected => {
            (HangupBy::Switch, 487, EndReason::Displaced, Disposition::Canceled)
        }
        CancelCause::Replaced => {
            (HangupBy::Switch, 487, EndReason::Replaced, Disposition::Canceled)
        }
    };
    Fail { disposition, ..Fail::new(attempt, by, reason.cause(status)) }
}

/// Builds the outcome of dialing from its best failure.
pub(super) fn failed_with(cx: &Scope<'_>, failure: BranchFailure) -> Fail {
    let BranchFailure { attempt, status, response } = failure;
    let message = Message::parse(response.clone()).ok();
    let (by, mut cause) = match &message {
        Some(message) if message.status() == Some(status) => {
            let reason = EndReason::of_response(status);
            let text = reason_of(message).into();
            (HangupBy::Callee, Cause { reason, status: relayed_status(status), text })
        }
        Some(message) if matches!(message.status(), Some(300..=399 | 485)) => {
            (HangupBy::Callee, EndReason::NotForwarded.cause(status))
        }
        Some(_) => (HangupBy::Callee, EndReason::CredentialsRejected.cause(status)),
        // The target has sent nothing, so no response is stored.
        None => (HangupBy::Timer, trunk_outcome::cause_of_silence(cx, attempt, status)),
    };
    let received = message.as_ref().map_or(status, status_of);
    let trunk = cx.record.trunk_of(LegId::Outbound(attempt));
    let trunk = trunk.and_then(|name| cx.env.routing.trunk(name));
    let Some(&mapped) = trunk.and_then(|trunk| trunk.policy.status_map.get(&received)) else {
        let disposition = Disposition::of_failure(status);
        return Fail { disposition, response, ..Fail::new(attempt, by, cause) };
    };
    cause.status = mapped;
    if cause.reason.is_response() {
        cause.text = format!("{}, mapped from {received}", cause.text).into();
    }
    // The response is not relayed, because many callers would prefer its Q.850 cause to our status.
    let q850 = message.as_ref().and_then(q850_of);
    Fail { disposition: Disposition::of_failure(mapped), q850, ..Fail::new(attempt, by, cause) }
}

/// Ranks a failure, lowest first (RFC 3261 section 16.7, step 6): 6xx, then the lowest class.
/// Within a class, responses that let the caller retry come first, then the most specific. The
/// result does not depend on the order of arrival.
pub(crate) fn rank(failure: &BranchFailure) -> (u8, u8, u16) {
    let status = failure.status;
    let class = if status >= 600 { 0 } else { u8::try_from(status / 100).unwrap_or(u8::MAX) };
    let within = match status {
        401 | 407 | 415 | 420 | 484 => 0,
        486 => 1,
        408 | 480 | 481 | 487 | 503 => 3,
        _ => 2,
    };
    (class, within, failure.attempt)
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;

    use super::*;

    #[test]
    fn best_failure_is_6xx_then_lowest_class_then_most_specific() {
        let best_of =
            |statuses: &[u16]| {
                let failures = statuses.iter().zip(0_u16..).map(|(status, attempt)| {
                    BranchFailure { attempt, status: *status, response: Bytes::new() }
                });
                failures.min_by_key(rank).map(|best| best.status)
            };
        for (statuses, best) in [
            (&[486, 603, 302][..], 603),
            (&[503, 404], 404),
            (&[408, 486, 404], 486),
            (&[404, 480], 404),
            (&[404, 407], 407),
            (&[486, 302], 302),
            (&[503, 500], 500),
            (&[408, 480], 408),
        ] {
            assert_eq!(best_of(statuses), Some(best), "{statuses:?}");
        }
    }
}
