//! A target's 2xx: whether it can be used, whether it needs a CDR although it has lost, and its ACK.

use holdline_leg::RequestKind;
use holdline_leg::dialog::tag_of;
use holdline_model::media::CallMedia;
use holdline_model::{
    Accepted, AnswerId, BranchFailed, CallRecord, Cause, EndReason, Fail, HangupBy, LegId, Millis,
    Target, mutant,
};
use holdline_routing::TrunkRole;
use holdline_sdp::SdpError;
use holdline_sip::message::Message;

use super::outcome::{end_branch, fail};
use super::retry::NOT_ACCEPTABLE;
use crate::controller::scope::{CallEvent, Scope};
use crate::media::{negotiate, reason_phrase};

/// Acknowledges the recorded 2xx of an outbound leg.
pub(crate) fn ack(cx: &mut Scope<'_>, leg: LegId, resend_at: Option<Millis>) {
    if cx.record.is_accepted_link(leg) {
        return;
    }
    let body = cx.record.leg(leg).and_then(|leg| leg.ack.as_deref());
    cx.leg(leg).ack(RequestKind::Invite, body, resend_at);
}

/// Returns whether a 2xx belongs to the recorded dialog of a leg.
pub(crate) fn is_recorded(record: &CallRecord, leg: LegId, success: &Message) -> bool {
    record.dialog(leg).is_some_and(|dialog| tag_of(&dialog.remote) == success.to().tag)
}

/// Returns whether a 2xx that cannot win may cost money, and is in no CDR yet.
pub(super) fn needs_cdr(cx: &Scope<'_>, answer: AnswerId) -> bool {
    let record = cx.record;
    let is_charged = |target: &Target| {
        // A trunk that has been removed since may have been a carrier.
        let trunk = cx.env.routing.trunk(&target.trunk);
        let is_carrier = trunk.is_none_or(|trunk| trunk.role == TrunkRole::Carrier);
        target.trunk.as_str() != Target::USERS
            && (is_carrier || target.cost.is_some() || record.unsettled().contains(&answer.attempt))
    };
    record.is_unbilled(answer)
        && !cx.has_expired()
        && !mutant::is("surplus-unbilled")
        && record.target(LegId::Outbound(answer.attempt)).is_some_and(is_charged)
}

/// Returns why the relay could carry no stream with a target that has answered. `planned` is the media
/// with its 2xx, if that differs from the record's.
pub(crate) fn unusable(
    record: &CallRecord,
    planned: Option<&CallMedia>,
    accepted: &Accepted,
) -> Option<Cause> {
    let media =
        planned.or(record.media.as_deref()).filter(|_| !record.admission.demand.is_emergency)?;
    negotiate::fault_of(record, media, accepted).map(unusable_cause)
}

pub(super) fn unusable_cause(error: SdpError) -> Cause {
    EndReason::UnusableMedia
        .cause_with(NOT_ACCEPTABLE, format!("{} (callee)", reason_phrase(error)))
}

/// Proposes that a 2xx without a usable stream does not connect its target. The other devices of a user
/// go on ringing. No further trunk is tried, because each answer may be charged.
pub(crate) fn decline(cx: &mut Scope<'_>, accepted: Accepted, cause: Cause, answer: CallEvent) {
    let record = cx.record;
    let Accepted { attempt, dialog, .. } = accepted;
    let leg = LegId::Outbound(attempt);
    let is_device = record.trunk_of(leg).is_some_and(|trunk| trunk.as_str() == Target::USERS);
    if is_device && record.pending().any(|other| other != attempt) {
        let change = BranchFailed { attempt, best: None, retry: None, cancels: false };
        end_branch(cx, change, None);
        return cx.push(answer);
    }
    // An offer in the 2xx gets no answer, so its dialog is ended as a surplus one: BYE first.
    let state = record.media.as_deref().and_then(|media| media.negotiation(leg));
    let is_offer = state.is_none_or(|state| state.sent.is_empty());
    let late_fork = Some(AnswerId::new(attempt, &dialog).fork);
    let late_answer = (!is_offer).then(|| Box::new(dialog));
    fail(cx, Fail { late_answer, late_fork, ..Fail::new(attempt, HangupBy::Switch, cause) }, None);
    if is_offer {
        cx.push(answer);
    }
}
