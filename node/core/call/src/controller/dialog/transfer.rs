//! Carries out a REFER for a peer that cannot (RFC 3515, RFC 5589).
//!
//! ```text
//! stays               switch              transferor        target
//!   |                   |<----- REFER -------|                |
//!   |                   |------- 202 ------->|                |
//!   |                   |------------- INVITE --------------->|
//!   |                   |--- NOTIFY (100) -->|                |
//!   |<-- re-INVITE ---->|<------------ 200, ACK ------------->|
//!   |                   |--- NOTIFY (200) -->|                |
//!   |                   |------- BYE ------->|                |
//! ```
//!
//! The engine routes the target, and `join` connects it. If that fails, the last NOTIFY has the
//! failure and the call stays as it was. A transferor that hangs up early leaves its end vacant, and
//! the call then ends if the transfer fails.
//!
//! Invariant: a REFER is carried out at most once, whichever owners receive it.

use holdline_leg::reply::ErrorResponse;
use holdline_leg::{Content, Request, RequestKind, Served};
use holdline_model::{
    CallChange, CallRecord, ChargedParty, EndReason, HangupBy, LegId, LegState, Millis, Notice,
    Phase, Referral, Side, Target, TransferKind,
};
use holdline_routing::ReferPolicy;
use holdline_sip::header::refer::replaces_in;
use holdline_sip::header::replaces::DialogName;
use holdline_sip::message::{HeaderName, Message, Method, ReceivedRequest, reason_phrase};
use serde::{Deserialize, Serialize};

use super::hangup;
use super::liveness::Liveness;
use super::relay::{self, Relay};
use crate::controller::scope::{
    CallEvent, DialReason, NO_DIALOG, Referred, Scope, TOO_MANY, Then, relocation,
};
use crate::controller::setup::bridge::Bridge;
use crate::controller::setup::{outcome, party};
use crate::rejection::Rejection;
use crate::transfer::replaces::{self, DialogLookup as _};
use crate::transfer::{link, referral};
use crate::{DropReason, Event, RejectReason, TransferOutcome};

/// The lifetime of the subscription that we announce, in seconds. It covers the longest ringing.
const SUBSCRIPTION_S: u32 = 600;

/// The response to a transfer that is not possible. A 404 or 480 would end the sender's dialog (RFC
/// 5057 section 5.1).
const FORBIDDEN: Rejection = RejectReason::Transfer.with(ErrorResponse::Forbidden);
const PENDING: Rejection = RejectReason::Overlapping.with(ErrorResponse::Pending);

/// The unreplicated state of transfers.
#[derive(Debug, Default, Serialize, Deserialize)]
pub(crate) struct Transfers {
    /// The INVITE of a link whose outcome is not yet known.
    #[serde(with = "holdline_leg::absent")]
    link: Option<Box<(LegId, ReceivedRequest)>>,
    /// No NOTIFY is sent before this time, unless the REFER is retransmitted.
    notify_at: Option<Millis>,
}

impl Transfers {
    /// Continues notifying where a previous owner stopped. If that never got to a NOTIFY, it may not
    /// have sent the 202 either, which the NOTIFYs and the BYE must not overtake. The transferor then
    /// retransmits within T2.
    pub(crate) fn recover(&mut self, cx: &mut Scope<'_>, resend_at: Millis) {
        let timers = cx.env.options.timers;
        let is_new = |referral: &Referral| {
            referral.is_open && referral.notified == 0 && referral.notice.is_none()
        };
        if cx.record.referral().is_some_and(is_new) {
            self.notify_at = Some(resend_at.plus_ms((timers.t2_ms() + timers.t1_ms()).into()));
        }
        send_notify(cx, Some(resend_at));
    }

    /// Notes that the 202 has been sent again.
    pub(crate) const fn on_accepted(&mut self) {
        self.notify_at = None;
    }

    pub(crate) const fn next_deadline(&self) -> Option<Millis> {
        self.notify_at
    }

    /// Handles the INVITE of a link, or its retransmission. It gets no provisional response, so it is
    /// retransmitted until any owner knows the outcome.
    pub(crate) fn on_link(
        &mut self,
        cx: &mut Scope<'_>,
        bridge: &Bridge,
        request: Box<ReceivedRequest>,
    ) {
        let record = cx.record;
        let is_it = |leg: &LegId| {
            record.is_accepted_link(*leg)
                && record
                    .dialog(*leg)
                    .is_some_and(|dialog| dialog.call_id == request.message.call_id())
        };
        if let Some(leg) = record.legs.iter().map(|leg| leg.id).find(is_it) {
            self.link = Some(Box::new((leg, *request)));
            return self.answer_link(cx);
        }
        if record.phase == Phase::Answered {
            return confirm_before(cx, bridge, CallEvent::Link(request));
        }
        let timeout_ms = cx.env.options.timers.transaction_timeout_ms();
        match link::accept(record, &request, cx.now.plus_ms(timeout_ms)) {
            Some(link) => {
                cx.propose(CallChange::Link(Box::new(link)), Then::StartLink);
                cx.push(CallEvent::Link(request));
            }
            None => respond_to_link(cx, &request, None),
        }
    }

    fn answer_link(&mut self, cx: &mut Scope<'_>) {
        let record = cx.record;
        let is_decided =
            |leg: LegId| record.leg(leg).is_none_or(|leg| leg.state != LegState::Joining);
        if let Some(held) = self.link.take_if(|held| is_decided(held.0)) {
            let leg = record.leg(held.0).filter(|leg| leg.state == LegState::Connected);
            let answer = leg.and_then(|leg| cx.view(leg.id).answer(&leg.sdp.local));
            respond_to_link(cx, &held.1, answer.as_deref());
        }
    }

    /// Proposes the next NOTIFY, or the end of a call that has lost its transferor in vain. Returns
    /// `false` if there is nothing to propose.
    pub(crate) fn act(&mut self, cx: &mut Scope<'_>, liveness: &mut Liveness) -> bool {
        self.answer_link(cx);
        self.notify_at.take_if(|at| *at <= cx.now);
        let record = cx.record;
        if let Some(referral) =
            record.referral().filter(|referral| referral.is_open && referral.notice.is_none())
        {
            let leg = referral.leg;
            let status = progress(record, referral);
            if status > referral.notified && self.notify_at.is_none() && !is_busy(cx, leg) {
                let notice = Notice { request: cx.next_request(leg), status };
                cx.propose(CallChange::Notify(notice), Then::SendNotify(leg));
                return true;
            }
        }
        let is_lost = |side: &Side| !record.is_dialing() && record.scripted_side() != Some(*side);
        let Some(side) = record.vacant_end().filter(is_lost) else { return false };
        let by = if side == Side::Caller { HangupBy::Caller } else { HangupBy::Callee };
        hangup::end(cx, liveness, by, EndReason::TransferFailed.cause(200), None);
        true
    }
}

/// Returns whether a NOTIFY must wait. It must not overtake a relayed request. Nor may it follow a
/// re-INVITE of ours that is pending or due, because a move acknowledges only our latest request.
fn is_busy(cx: &Scope<'_>, id: LegId) -> bool {
    let leg = cx.record.leg(id).filter(|leg| !leg.is_leaving());
    cx.is_relaying_to(id)
        || leg.is_some_and(|leg| leg.offer().is_some() || relocation::is_moving(cx, id))
}

fn respond_to_link(cx: &mut Scope<'_>, request: &ReceivedRequest, answer: Option<&[u8]>) {
    let (status, bytes) = link::response(request, answer);
    cx.out.reply(request, status, bytes);
}

/// Commits the caller's ACK now instead of lazily, and then handles an event again. Without that
/// ACK, the event's sender has to retransmit.
fn confirm_before(cx: &mut Scope<'_>, bridge: &Bridge, event: CallEvent) {
    let Some(change) = bridge.lazy_change(cx.record) else {
        return cx.out.dropped(DropReason::Waiting);
    };
    cx.propose(change, Then::Confirm { ack: None });
    cx.push(event);
}

/// Returns the status that the transferor is to know.
fn progress(record: &CallRecord, referral: &Referral) -> u16 {
    let is_ringing = record.pending().any(|target| record.early_of(target).is_some());
    referral.outcome.unwrap_or(if is_ringing { 180 } else { 100 })
}

fn policy(cx: &Scope<'_>, leg: LegId) -> ReferPolicy {
    cx.env.routing.trunk(cx.view(leg).trunk()).map(|trunk| trunk.policy.refer).unwrap_or_default()
}

fn is_user(cx: &Scope<'_>, leg: LegId) -> bool {
    let view = cx.view(leg);
    view.trunk().as_str() == Target::USERS && !view.target.is_some_and(link::is_link)
}

/// Handles a new REFER from an end of the call. Returns it if it is to be relayed.
pub(crate) fn on_refer(
    cx: &mut Scope<'_>,
    relay: &mut Relay,
    from: LegId,
    request: ReceivedRequest,
) -> Option<ReceivedRequest> {
    let record = cx.record;
    let Some((to, dialog)) = record.opposite(from).and_then(|to| Some((to, record.dialog(to)?)))
    else {
        return Some(request);
    };
    let names_dialog =
        request.message.header(HeaderName::ReferTo).and_then(replaces::dialog_in).is_some();
    // A dialog of ours can be replaced without anybody paying for a new call.
    let may_relay = cx.may_direct(from, to) || (names_dialog && is_user(cx, to));
    let is_link = record.target(to).is_some_and(link::is_link);
    match [from, to].map(|leg| policy(cx, leg)) {
        [ReferPolicy::Reject, _] | [_, ReferPolicy::Reject] => {
            relay.reject(cx, from, &request, FORBIDDEN)
        }
        [_, ReferPolicy::Relay] => return Some(request),
        _ if needs_switch(cx, from, &request.message) => carry_out(cx, relay, from, request),
        [_, ReferPolicy::Auto] if may_relay && !dialog.lacks_refer && !is_link => {
            return Some(request);
        }
        // A trunk that may not control a phone cannot do so through the switch either.
        _ if !may_relay && is_user(cx, to) && !is_user(cx, from) => return Some(request),
        _ => carry_out(cx, relay, from, request),
    }
    None
}

/// Returns whether the transferee could not reach the target of a REFER by itself: only the transferor's
/// server knows it, or it is in another call and would not understand Replaces.
fn needs_switch(cx: &Scope<'_>, from: LegId, refer: &Message) -> bool {
    let lacks_refer = || {
        let value = replaces_in(refer.header(HeaderName::ReferTo)?)?;
        let name = DialogName::of_replaces(&value)?;
        let other = cx.users.directory.call(name.call()?).ok()??;
        let (_, dialog) = name.other_dialog(&other)?;
        Some(dialog.lacks_refer)
    };
    referral::returns_to(&cx.env.routing, cx.view(from).trunk(), refer).is_some()
        || lacks_refer() == Some(true)
}

/// Carries out a REFER that was relayed to `to`, if `status` shows that this peer does not take it.
/// Returns `false` if the response is to be relayed instead.
pub(crate) fn on_declined(
    cx: &mut Scope<'_>,
    relay: &mut Relay,
    to: LegId,
    sent_cseq: u32,
    status: u16,
) -> bool {
    let is_declined = matches!(status, 403 | 405 | 420 | 501)
        && policy(cx, to) == ReferPolicy::Auto
        && cx.record.answer.is_some();
    let source = relay::source(cx, to, sent_cseq).filter(|_| is_declined);
    let Some((exchange, request)) =
        source.map(|(exchange, served)| (exchange, served.request.clone()))
    else {
        return false;
    };
    cx.leg(exchange.from).leg.forget(Served::Other(exchange.cseq));
    carry_out(cx, relay, exchange.from, request);
    true
}

/// Has the engine route the target of a REFER.
fn carry_out(cx: &mut Scope<'_>, relay: &mut Relay, from: LegId, request: ReceivedRequest) {
    let rejection = match relay::check_dialogs(cx, from, &request.message) {
        Some(rejection) => rejection,
        None if request.message.header(HeaderName::ReferTo).is_none() => {
            RejectReason::BadRequest.with(ErrorResponse::BadRequest("Missing Refer-To"))
        }
        // The sender pays, so knowing its dialog is not enough.
        None if !cx.is_from_peer(from, request.flow) => FORBIDDEN,
        None if !cx.may_change(from) => TOO_MANY,
        None => return cx.out.referred = Some(Box::new((cx.record.call, from, request))),
    };
    relay.reject(cx, from, &request, rejection);
}

/// Proposes dialing the target of a REFER, or rejects it.
pub(crate) fn on_routed(
    cx: &mut Scope<'_>,
    relay: &mut Relay,
    bridge: &mut Bridge,
    referred: Box<Referred>,
) {
    let record = cx.record;
    let leg = referred.leg;
    if is_accepted(record, leg, &referred.request.message) {
        return send_accepted(cx, leg, &referred.request);
    }
    if relay.absorb_retransmission(cx, leg, &referred.request) {
        return;
    }
    if record.phase == Phase::Answered {
        if leg == LegId::Inbound {
            bridge.mark_acked(cx);
        }
        return confirm_before(cx, bridge, CallEvent::Referred(referred));
    }
    let Referred { request, party, .. } = *referred;
    let is_end = record.side_of(leg).is_some() && !cx.is_finished();
    let is_old = record
        .dialog(leg)
        .is_some_and(|dialog| request.message.cseq().number <= dialog.remote_cseq);
    let rejection = match party {
        _ if !is_end => NO_DIALOG,
        _ if is_old => RejectReason::OldCSeq.with(ErrorResponse::InternalError),
        _ if !record.may_replace() => PENDING,
        // The previous transferor is about to have its last NOTIFY.
        _ if record.referral().is_some_and(|referral| referral.is_open) => {
            return cx.out.dropped(DropReason::Waiting);
        }
        Ok(party) if record.spare_targets() > 0 => {
            return party::dial(cx, party, DialReason::Refer { leg, request });
        }
        Ok(_) => {
            report(
                cx,
                TransferKind::Transfer,
                TransferOutcome::Rejected(outcome::too_many_targets()),
            );
            FORBIDDEN
        }
        Err(cause) => {
            report(cx, TransferKind::Transfer, TransferOutcome::Rejected(cause));
            FORBIDDEN
        }
    };
    relay.reject(cx, leg, &request, rejection);
}

/// Returns whether a request is the REFER that has been accepted.
pub(crate) fn is_accepted(record: &CallRecord, leg: LegId, request: &Message) -> bool {
    let is_it = |referral: &Referral| {
        (referral.leg, referral.refer.cseq) == (leg, request.cseq().number)
            && *request.method() == Method::Refer
    };
    record.referral().is_some_and(is_it) && record.dialog(leg).is_some()
}

/// Sends the 202 if a request is the REFER that has been accepted.
pub(crate) fn send_accepted(cx: &mut Scope<'_>, leg: LegId, request: &ReceivedRequest) {
    let record = cx.record;
    if !is_accepted(record, leg, &request.message) {
        return;
    }
    let Some((referral, dialog)) = record.referral().zip(record.dialog(leg)) else { return };
    let contact = cx.view(leg).contact(dialog);
    let mut accepted =
        request.stateless_response(202, "").header_display(HeaderName::Contact, contact);
    if !referral.refer.is_subscribed {
        accepted = accepted.header_named("Refer-Sub", "false");
    }
    cx.out.reply(request, 202, accepted.finish());
}

/// Sends the committed NOTIFY, if there is one (RFC 3515 section 2.4.5).
pub(crate) fn send_notify(cx: &mut Scope<'_>, resend_at: Option<Millis>) {
    let record = cx.record;
    let Some((referral, notice)) =
        record.referral().and_then(|referral| Some((referral, referral.notice?)))
    else {
        return;
    };
    let Some(dialog) = record.dialog(referral.leg) else { return };
    let state = match notice.status {
        ..200 => format!("active;expires={SUBSCRIPTION_S}"),
        200.. => "terminated;reason=noresource".to_owned(),
    };
    let fields = vec![
        (HeaderName::Event, format!("refer;id={}", referral.refer.cseq).into()),
        (HeaderName::SubscriptionState, state.into()),
        (HeaderName::ContentType, "message/sipfrag;version=2.0".into()),
    ];
    let line = format!("SIP/2.0 {} {}\r\n", notice.status, reason_phrase(notice.status));
    let content = Content::Body(line.as_bytes());
    let request = Request::new(RequestKind::Own(notice.request.cseq), Method::Notify, content);
    cx.leg(referral.leg).send(dialog, Request { fields, ..request }, resend_at);
}

/// Proposes the outcome of our NOTIFY with this CSeq number.
pub(crate) fn on_notified(cx: &mut Scope<'_>, leg: LegId, cseq: u32, status: u16) {
    let notice =
        cx.record.referral().and_then(|referral| referral.notice).filter(|_| !cx.is_finished());
    if notice.is_some_and(|notice| (notice.request.to, notice.request.cseq) == (leg, cseq)) {
        cx.propose(CallChange::Notified(status), Then::ReleaseTransferor);
    }
}

pub(crate) fn report(cx: &mut Scope<'_>, kind: TransferKind, outcome: TransferOutcome) {
    cx.out.event(Event::Transfer { call: cx.record.call, kind, outcome });
}

/// Returns whether the target of a REFER, of an order or of a rescue is being dialed or joined.
pub(crate) fn is_in_progress(record: &CallRecord) -> bool {
    let is_referred = record.referral().is_some_and(|referral| referral.outcome.is_none());
    record.is_dialing() && (is_referred || own_party(record).is_some())
}

/// Returns the party that was dialed last, if an order of the API or a rescue has asked for it.
fn own_party(record: &CallRecord) -> Option<&ChargedParty> {
    record
        .charged_party(LegId::Outbound(record.attempt))
        .filter(|party| party.charge.order.is_some() || party.is_rescue())
}

/// Reports how the transfer that was in progress has ended.
pub(crate) fn report_outcome(cx: &mut Scope<'_>) {
    let is_referred =
        || matches!(cx.record.referral().and_then(|referral| referral.outcome), Some(..300));
    let party = own_party(cx.record);
    let is_completed = party.map_or_else(is_referred, |party| party.is_active);
    let outcome = if is_completed { TransferOutcome::Completed } else { TransferOutcome::Failed };
    report(cx, party.map_or(TransferKind::Transfer, |party| party.charge.kind), outcome);
}
