//! Forwards a call whose targets are all unavailable, if its number says where to (ADR 24).
//!
//! The engine routes the forward, and it is then dialed like one that a target has asked for with a
//! 3xx. The failure that causes it is acknowledged only after that commit, so a successor either finds
//! the forward in the record, or receives the failure again.

use holdline_leg::RequestKind;
use holdline_model::{
    CallRecord, Cause, Dial, EndReason, Fail, Fallback, HangupBy, LegId, TransferKind,
};

use super::outcome::fail;
use super::party::dial;
use crate::controller::scope::{CallEvent, DialReason, Scope, Unreached};
use crate::{Event, TransferOutcome};

/// Returns whether the call has a forward to fall back on.
pub(crate) fn is_left(record: &CallRecord) -> bool {
    record.untried_forwards().next().is_some()
}

/// Has the engine route the next forward. `cancels` means that the failed target may still ring.
/// Returns `false` if there is none, or if `trigger` is not the failure of a target.
pub(crate) fn start(cx: &mut Scope<'_>, trigger: &CallEvent, cancels: bool) -> bool {
    request(cx, trigger, Fallback { index: 0, cancels })
}

/// Like [`start`], for the first untried forward at or after `from.index`.
pub(crate) fn request(cx: &mut Scope<'_>, trigger: &CallEvent, from: Fallback) -> bool {
    let record = cx.record;
    let next = record.untried_forwards().find(|(index, _)| *index >= from.index);
    let Some(((index, _), attempt)) = next.zip(failed_target(trigger)) else { return false };
    let fallback = Fallback { index, ..from };
    let unreached = Unreached { step: record.step, attempt, fallback, trigger: trigger.clone() };
    cx.out.unreached = Some(Box::new((record.call, unreached)));
    true
}

/// Returns the target whose failure response or silence an event is.
pub(crate) const fn failed_target(trigger: &CallEvent) -> Option<u16> {
    if let CallEvent::Response(LegId::Outbound(attempt), RequestKind::Invite, _)
    | CallEvent::Silent(attempt) = trigger
    {
        Some(*attempt)
    } else {
        None
    }
}

/// Proposes dialing the forward that the engine has routed. If the call has changed since it asked,
/// the failure is handled again.
pub(crate) fn on_forward_routed(
    cx: &mut Scope<'_>,
    unreached: Unreached,
    party: Result<Dial, Cause>,
) {
    let Unreached { step, fallback, trigger, .. } = unreached;
    match party {
        _ if cx.record.step != step => cx.push(trigger),
        Ok(party) => dial(cx, party, DialReason::Forward(trigger)),
        Err(cause) => skip_forward(cx, fallback, cause, trigger),
    }
}

/// Goes on to the forward after one that routing or a limit has rejected. The caller does not learn
/// why, because the cause concerns the number's owner.
pub(crate) fn skip_forward(
    cx: &mut Scope<'_>,
    fallback: Fallback,
    cause: Cause,
    trigger: CallEvent,
) {
    let outcome = TransferOutcome::Rejected(cause);
    cx.out.event(Event::Transfer { call: cx.record.call, kind: TransferKind::Forward, outcome });
    let next = Fallback { index: fallback.index.saturating_add(1), ..fallback };
    // A target that is only slow keeps its chance.
    if request(cx, &trigger, next) || fallback.cancels {
        return;
    }
    let attempt = failed_target(&trigger).unwrap_or(cx.record.attempt);
    let failure = Fail::new(attempt, HangupBy::Switch, EndReason::NotForwarded.cause(480));
    fail(cx, failure, Some(trigger));
}
