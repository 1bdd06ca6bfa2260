//! Forwards a call whose targets are all unavailable, if its number says where to (ADR 24).
//!
//! The engine routes the forward, and `dialer` then dials it like one that a target has asked for with a
//! 3xx. The failure that causes it is acknowledged only after that commit, so a successor either finds
//! the forward in the record, or receives the failure again.

use holdline_leg::RequestKind;
use holdline_model::{CallRecord, Fallback, LegId};

use crate::controller::scope::{CallEvent, Scope, Unreached};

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
