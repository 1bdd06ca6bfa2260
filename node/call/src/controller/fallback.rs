//! Forwards a call whose targets are all unavailable, if its number says where to (ADR 24).
//!
//! The engine routes the forward, and it is then dialed like one that a target has asked for with a
//! 3xx. The failure that causes it is acknowledged only after that commit, so a successor either finds
//! the forward in the record, or receives the failure again.

use holdline_leg::RequestKind;
use holdline_model::{
    BranchFailure, CallRecord, Cause, Dial, EndReason, Fail, Fallback, HangupBy, LegId, Step,
    TransferKind,
};
use holdline_sip::message::Message;

use super::scope::{CallEvent, Scope};
use super::{dialer, transfer};
use crate::TransferOutcome;

/// A call's request to route one of its number's forwards.
#[derive(Clone, Debug)]
pub(crate) struct Unreached {
    /// The step of the call when it asked.
    step: Step,
    /// The last target, which has failed.
    pub(crate) attempt: u16,
    pub(crate) fallback: Fallback,
    /// Its failure response or its silence.
    trigger: CallEvent,
}

/// Returns whether the call has a forward to fall back on.
pub(super) fn is_left(record: &CallRecord) -> bool {
    record.untried_forwards().next().is_some()
}

/// Returns whether a failure shows that its target is out of service, and not that the callee is busy
/// or declines.
pub(super) fn is_unavailable(cx: &Scope<'_>, failure: &BranchFailure) -> bool {
    let response = Message::parse(failure.response.clone()).ok();
    let trunk = cx.record.trunk_of(LegId::Outbound(failure.attempt));
    match response.and_then(|response| response.status()) {
        None | Some(401 | 407 | dialer::FLOW_FAILED) => true,
        Some(status) => {
            trunk.is_some_and(|trunk| cx.env.failover_statuses(trunk).contains(&status))
        }
    }
}

/// Has the engine route the next forward. `cancels` means that the failed target may still ring.
/// Returns `false` if there is none, or if `trigger` is not the failure of a target.
pub(super) fn start(cx: &mut Scope<'_>, trigger: &CallEvent, cancels: bool) -> bool {
    request(cx, trigger, Fallback { index: 0, cancels })
}

/// Like [`start`], for the first untried forward at or after `from.index`.
fn request(cx: &mut Scope<'_>, trigger: &CallEvent, from: Fallback) -> bool {
    let record = cx.record;
    let next = record.untried_forwards().find(|(index, _)| *index >= from.index);
    let Some(((index, _), attempt)) = next.zip(failed_target(trigger)) else { return false };
    let fallback = Fallback { index, ..from };
    let unreached = Unreached { step: record.step, attempt, fallback, trigger: trigger.clone() };
    cx.out.unreached = Some(Box::new((record.call, unreached)));
    true
}

/// Proposes dialing the forward that the engine has routed. If the call has changed since it asked,
/// the failure is handled again.
pub(super) fn on_routed(cx: &mut Scope<'_>, unreached: Unreached, party: Result<Dial, Cause>) {
    let Unreached { step, fallback, trigger, .. } = unreached;
    match party {
        _ if cx.record.step != step => cx.push(trigger),
        Ok(party) => dialer::dial(cx, party, Some(trigger)),
        Err(cause) => skip(cx, fallback, cause, trigger),
    }
}

/// Goes on to the forward after one that routing or a limit has rejected. The caller does not learn
/// why, because the cause concerns the number's owner.
pub(super) fn skip(cx: &mut Scope<'_>, fallback: Fallback, cause: Cause, trigger: CallEvent) {
    transfer::report(cx, TransferKind::Forward, TransferOutcome::Rejected(cause));
    let next = Fallback { index: fallback.index.saturating_add(1), ..fallback };
    // A target that is only slow keeps its chance.
    if request(cx, &trigger, next) || fallback.cancels {
        return;
    }
    let attempt = failed_target(&trigger).unwrap_or(cx.record.attempt);
    let fail = Fail::new(attempt, HangupBy::Switch, EndReason::NotForwarded.cause(480));
    dialer::fail(cx, fail, Some(trigger));
}

const fn failed_target(trigger: &CallEvent) -> Option<u16> {
    if let CallEvent::Response(LegId::Outbound(attempt), RequestKind::Invite, _)
    | CallEvent::Silent(attempt) = trigger
    {
        Some(*attempt)
    } else {
        None
    }
}
