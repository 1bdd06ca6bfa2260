//! Relays re-INVITEs (RFC 3261 section 14).
//!
//! A re-INVITE is relayed without a 100, and with no commit other than that of the relay's SDP. Its
//! sender keeps retransmitting it, and any owner of the call relays an identical INVITE. If it stays
//! pending, it is committed and the sender gets a 100. The final response is committed before it is
//! relayed and acknowledged. A failure leaves the session unchanged.
//!
//! The callee gets our ACK before the caller has sent its own, and may send a re-INVITE at once. It has
//! crossed nothing, so it is held until the caller's ACK instead of getting 491.
//!
//! Invariant: a successor never rejects a re-INVITE that its predecessor may have relayed. It relays
//! one that crosses the other end's, and leaves the glare to the endpoints. One that cannot be
//! relayed yet is held.
//!
//! Invariant: every 2xx gets its ACK, even if the sender of the re-INVITE never retransmits it.

use bytes::Bytes;
use holdline_leg::reply::{self, ErrorResponse, status_of};
use holdline_leg::{CancelReason, RequestKind, Served, ServerTransaction};
use holdline_model::{
    CallChange, CallRecord, Exchange, LegId, LegRecord, LegState, Millis, Phase, Reinvite,
    Reinvited, Reinviting, Sdp,
};
use holdline_sip::message::{Message, ParseError, ReceivedRequest};
use serde::{Deserialize, Serialize};

use super::join::finish_offer;
use super::offers;
use super::relay::{self, Relay};
use crate::controller::scope::{CallEvent, NO_DIALOG, OVERLAPPING, Relayed, Scope, TOO_MANY, Then};
use crate::controller::setup::bridge::Bridge;
use crate::rejection::Rejection;
use crate::{DropReason, RejectReason};

pub(crate) const GLARE: Rejection = RejectReason::Glare.with(ErrorResponse::Pending);

/// How long after a takeover a 2xx waits for its re-INVITE to be retransmitted, in multiples of T1.
/// It covers the first four retransmissions.
const ORPHAN_T1S: u64 = 16;

/// The unreplicated state of relayed re-INVITEs.
#[derive(Debug, Default, Serialize, Deserialize)]
pub(crate) struct Reinvites {
    /// The legs whose ACK has arrived and awaits a lazy commit.
    acked: Vec<LegId>,
    #[serde(with = "holdline_leg::absent")]
    held: Option<Box<Held>>,
}

/// A re-INVITE that cannot be relayed yet.
#[derive(Debug)]
struct Held {
    from: LegId,
    request: ReceivedRequest,
    /// Whether a previous owner may have relayed it.
    is_in_doubt: bool,
}

impl Held {
    fn cseq(&self) -> u32 {
        self.request.message.cseq().number
    }
}

impl Reinvites {
    /// Handles a new re-INVITE.
    pub(crate) fn on_request(
        &mut self,
        cx: &mut Scope<'_>,
        relay: &mut Relay,
        bridge: &mut Bridge,
        from: LegId,
        request: ReceivedRequest,
    ) {
        let cseq = request.message.cseq().number;
        let is_in_doubt = relay.may_predate_takeover(cx, from, cseq);
        // A retransmission takes the place of the held copy.
        self.held.take_if(|held| held.from == from && held.cseq() == cseq);
        if must_hold(cx, bridge, from, is_in_doubt) {
            self.held = Some(Box::new(Held { from, request, is_in_doubt }));
            return cx.out.dropped(DropReason::Waiting);
        }
        let rejection = relay::check_dialogs(cx, from, &request.message);
        if let Some(rejection) = rejection.or_else(|| check(cx, bridge, from, is_in_doubt)) {
            return relay.reject(cx, from, &request, rejection);
        }
        if relay::must_wait(cx, from, &request.message) {
            return cx.push(CallEvent::Request(from, request));
        }
        if !offers::is_committed(cx.record, &request.message) && !cx.may_change(from) {
            return relay.reject(cx, from, &request, TOO_MANY);
        }
        if from == LegId::Inbound {
            bridge.mark_acked(cx);
        }
        relay.send(cx, from, request);
        // The ACK of the previous one still needs its commit, unless this one takes its place.
        if served(cx, from).is_some_and(|transaction| transaction.cseq() == cseq) {
            self.acked.retain(|leg| *leg != from);
        }
    }

    /// Sends the committed 2xx to a re-INVITE that is not relayed.
    pub(crate) fn respond(
        &mut self,
        cx: &mut Scope<'_>,
        from: LegId,
        request: ReceivedRequest,
        content: &Bytes,
    ) {
        self.acked.retain(|leg| *leg != from);
        let content = Message::parse(content.clone()).ok();
        let response =
            content.and_then(|content| relay::compose_response(cx, from, &request, &content));
        let note =
            Relayed { to: from, sent_cseq: 0, rseq: None, authorization: None, is_canceled: false };
        let mut leg = cx.leg(from);
        leg.serve(Served::Reinvite, request, Some(note));
        response.into_iter().for_each(|response| leg.respond(Served::Reinvite, response));
    }

    /// Returns the held re-INVITE once it can be relayed. One that is in doubt is dropped when its
    /// sender has timed out.
    pub(crate) fn release(
        &mut self,
        cx: &Scope<'_>,
        relay: &Relay,
        bridge: &Bridge,
    ) -> Option<(LegId, ReceivedRequest)> {
        let held =
            *self.held.take_if(|held| !must_hold(cx, bridge, held.from, held.is_in_doubt))?;
        let is_awaited =
            !held.is_in_doubt || relay.may_predate_takeover(cx, held.from, held.cseq());
        is_awaited.then_some((held.from, held.request))
    }

    /// Rejects the held re-INVITE if `is_over` is true for its leg and CSeq number, unless it is in doubt.
    pub(crate) fn reject_held(
        &mut self,
        cx: &mut Scope<'_>,
        relay: &mut Relay,
        is_over: impl FnOnce(LegId, u32) -> bool,
    ) {
        if let Some(held) =
            self.held.take_if(|held| !held.is_in_doubt && is_over(held.from, held.cseq()))
        {
            relay.reject(cx, held.from, &held.request, GLARE);
        }
    }

    /// Handles the ACK of a re-INVITE.
    pub(crate) fn on_ack(&mut self, cx: &mut Scope<'_>, from: LegId, ack: ReceivedRequest) {
        let cseq = ack.message.cseq().number;
        if committed(cx, from).is_none_or(|known| known.exchange.cseq != cseq || known.is_pending())
        {
            // The ACK of a local rejection, or a retransmission.
            if cx.is_finished()
                && served(cx, from).is_some_and(|transaction| transaction.cseq() == cseq)
            {
                return cx.leg(from).leg.forget(Served::Reinvite);
            }
            return cx.out.dropped(DropReason::StrayAck);
        }
        if is_late_offer(cx, from) && !cx.is_finished() {
            cx.leg(from).on_ack(Served::Reinvite);
            return cx.push(CallEvent::Request(from, ack));
        }
        cx.leg(from).leg.forget(Served::Reinvite);
        self.acked.push(from);
    }

    /// Records that a peer has our final response, because it has accepted a later INVITE.
    pub(crate) fn mark_acked(&mut self, cx: &mut Scope<'_>, from: LegId) {
        if committed(cx, from).is_some_and(|reinvite| !reinvite.is_pending())
            && !is_late_offer(cx, from)
        {
            cx.leg(from).leg.forget(Served::Reinvite);
            self.acked.push(from);
        }
    }

    /// Acts on the committed ACK of a re-INVITE. With a late offer it relays the ACK.
    pub(crate) fn on_acked(&mut self, cx: &mut Scope<'_>, from: LegId, is_late_offer: bool) {
        let Some(known) = cx.record.leg(from).and_then(LegRecord::reinvite) else { return };
        if is_late_offer {
            if served(cx, from).is_some_and(|transaction| transaction.cseq() == known.exchange.cseq)
            {
                cx.leg(from).leg.forget(Served::Reinvite);
            }
            ack(cx, known, None);
        }
        self.acked.retain(|leg| *leg != from);
    }

    /// Returns whether our 2xx to a leg's re-INVITE is unacknowledged. Its timeout then ends the
    /// call (section 13.3.1.4).
    pub(crate) fn is_unacked(&self, record: &CallRecord, from: LegId) -> bool {
        let known = record
            .leg(from)
            .filter(|leg| leg.state == LegState::Connected)
            .and_then(LegRecord::reinvite);
        known.is_some_and(|reinvite| reinvite.is_success() && !reinvite.acked)
            && !self.acked.contains(&from)
    }

    /// Returns the change to commit lazily, and what follows it: that a re-INVITE was acknowledged, or
    /// that it is still pending.
    pub(crate) fn lazy_change(&self, cx: &Scope<'_>) -> Option<(CallChange, Then)> {
        let is_new = |from: &&LegId| {
            cx.record
                .leg(**from)
                .and_then(LegRecord::reinvite)
                .is_some_and(|reinvite| !reinvite.acked)
        };
        if let Some(from) = self.acked.iter().find(is_new) {
            let change = CallChange::ReinviteAcked { from: *from, ack: Bytes::new() };
            return Some((change, Then::ForgetAck(*from)));
        }
        let mut uncommitted = cx.legs.iter().filter(|leg| committed(cx, leg.id).is_none());
        let pending = uncommitted.find_map(|leg| {
            reinviting(leg.id, served(cx, leg.id).filter(|transaction| transaction.is_pending())?)
        })?;
        let then = Then::SendTrying(pending.exchange.from);
        Some((CallChange::Reinviting(Box::new(pending)), then))
    }
}

fn served<'a>(cx: &'a Scope<'_>, from: LegId) -> Option<&'a ServerTransaction<Relayed>> {
    cx.state(from)?.served(Served::Reinvite)
}

/// Returns the record of the re-INVITE that a leg is serving, if it is committed.
fn committed<'a>(cx: &Scope<'a>, from: LegId) -> Option<&'a Reinvite> {
    let cseq = served(cx, from)?.cseq();
    cx.record.leg(from)?.reinvite().filter(|known| known.exchange.cseq == cseq)
}

fn reinviting(from: LegId, served: &ServerTransaction<Relayed>) -> Option<Reinviting> {
    let Relayed { to, sent_cseq, .. } = *served.note.as_ref()?;
    let exchange = Exchange { from, cseq: served.cseq(), to, sent_cseq };
    Some(Reinviting {
        exchange,
        flow: served.request.flow,
        request: served.request.message.bytes().clone(),
    })
}

/// Returns whether the 2xx carried the SDP offer, and the sender's ACK with the SDP answer is not
/// yet committed.
fn is_late_offer(cx: &Scope<'_>, from: LegId) -> bool {
    served(cx, from).is_some_and(|transaction| !transaction.request.message.has_sdp())
        && committed(cx, from).is_some_and(|known| known.is_success() && !known.acked)
}

/// Returns whether a leg's unacknowledged re-INVITE carried the SDP offer.
pub(crate) fn had_offer(record: &CallRecord, from: LegId) -> bool {
    let known = record.leg(from).and_then(LegRecord::reinvite);
    known.is_some_and(|reinvite| !Sdp::in_message(&reinvite.request).is_empty())
}

/// Returns whether either end owes us the SDP answer in the ACK of a re-INVITE.
pub(crate) fn has_late_offer(cx: &Scope<'_>) -> bool {
    cx.legs.iter().any(|leg| is_late_offer(cx, leg.id))
}

/// Gives up a relayed re-INVITE that has no final response. Returns `false` if there is none.
pub(crate) fn fail_pending(cx: &mut Scope<'_>) -> bool {
    let mut pending = cx
        .legs
        .iter()
        .filter_map(|leg| served(cx, leg.id).filter(|transaction| transaction.is_pending()));
    let note = pending.find_map(|transaction| transaction.note.clone());
    note.is_some_and(|note| relay::fail(cx, note.to, note.sent_cseq))
}

/// Returns whether an INVITE of ours keeps a leg's re-INVITE from being relayed: our own re-INVITE
/// on either end, or a 2xx that the caller may lack.
fn is_blocked(cx: &Scope<'_>, bridge: &Bridge, from: LegId) -> bool {
    let is_unacked = from != LegId::Inbound && bridge.is_unacked(cx.record);
    is_unacked || cx.record.legs.iter().any(|leg| !leg.is_leaving() && leg.offer().is_some())
}

/// Returns whether a leg's re-INVITE waits instead of being relayed or rejected.
fn must_hold(cx: &Scope<'_>, bridge: &Bridge, from: LegId, is_in_doubt: bool) -> bool {
    if is_in_doubt {
        is_blocked(cx, bridge, from)
    } else {
        from != LegId::Inbound && bridge.expects_ack(cx.record)
    }
}

/// Checks that no other INVITE is in progress (section 14.1).
fn check(cx: &Scope<'_>, bridge: &Bridge, from: LegId, is_in_doubt: bool) -> Option<Rejection> {
    let to = cx.record.opposite(from).filter(|_| cx.record.phase != Phase::Inviting);
    let Some(to) = to else { return Some(OVERLAPPING) };
    if cx.is_finished() {
        return Some(NO_DIALOG);
    }
    let is_crossing = served(cx, to).is_some() && (!is_in_doubt || is_late_offer(cx, to));
    if is_crossing || is_blocked(cx, bridge, from) {
        return Some(GLARE);
    }
    (bridge.is_late_offer(cx.record)
        || served(cx, from).is_some_and(|transaction| transaction.is_pending()))
    .then_some(OVERLAPPING)
}

/// Handles the CANCEL of a re-INVITE (section 9.2). It needs no commit, because a re-INVITE can
/// always succeed despite a CANCEL.
pub(crate) fn on_cancel(cx: &mut Scope<'_>, from: LegId, cancel: &ReceivedRequest) {
    let cseq = cancel.message.cseq().number;
    let branch = cancel.message.top_via().branch;
    let is_known = cx
        .record
        .leg(from)
        .and_then(LegRecord::reinvite)
        .is_some_and(|reinvite| reinvite.exchange.cseq == cseq);
    let served = cx.leg(from).leg.served_mut(Served::Reinvite);
    let served = served.filter(|transaction| {
        transaction.cseq() == cseq && transaction.request.message.top_via().branch == branch
    });
    let relayed = served.and_then(|transaction| transaction.note.as_mut()).map(|note| {
        note.is_canceled = true;
        (note.to, RequestKind::Relayed(note.sent_cseq))
    });
    if relayed.is_none() && !is_known {
        return cx.out.reject(cancel, NO_DIALOG);
    }
    // A CANCEL after the final response has no effect, but still gets a 200.
    cx.out.reply(cancel, 200, reply::plain(cancel, 200));
    if let Some((to, kind)) = relayed {
        cx.leg(to).cancel(kind, CancelReason::default(), None);
    }
}

/// Handles a response other than 100 to a re-INVITE that was relayed to `to`.
pub(crate) fn on_response(
    cx: &mut Scope<'_>,
    relay: &Relay,
    bridge: &mut Bridge,
    to: LegId,
    sent_cseq: u32,
    response: Message,
) {
    let status = status_of(&response);
    if to == LegId::Inbound && (200..300).contains(&status) {
        // The caller could not accept a re-INVITE without having our 2xx.
        bridge.mark_acked(cx);
    }
    let source = relay::source(cx, to, sent_cseq)
        .filter(|(_, served)| served.key == Served::Reinvite)
        .and_then(|(exchange, served)| Some((reinviting(exchange.from, served)?, served)));
    let (change, then) = match source {
        None if status < 200 => return,
        None => match settled(cx, relay, to, sent_cseq, &response) {
            Some(change) => (change, Then::Renumber { to, sent_cseq, response }),
            None => return,
        },
        Some((reinvite, _)) if status < 200 => {
            if committed(cx, reinvite.exchange.from).is_some() {
                return send_provisional(cx, reinvite.exchange.from, Some(&response));
            }
            let then = Then::RelayProvisional { exchange: reinvite.exchange, response };
            (CallChange::Reinviting(Box::new(reinvite)), then)
        }
        Some((reinvite, served)) => {
            let (mut targets, session_by) =
                relay::refreshed(cx, reinvite.exchange, &served.request, &response);
            if status >= 300 {
                targets = [None, None];
            }
            let change = Reinvited {
                reinvite,
                status,
                response: response.bytes().clone(),
                targets,
                session_by,
            };
            match relay::renumbering(cx, to, sent_cseq, &response) {
                Some(renumbering) => (renumbering, Then::Renumber { to, sent_cseq, response }),
                None => {
                    let then = Then::RelayFinal { exchange: change.reinvite.exchange, response };
                    (CallChange::Reinvited(Box::new(change)), then)
                }
            }
        }
    };
    cx.propose(change, then);
}

/// Handles a final response to a re-INVITE that this owner is not relaying. Returns the renumbering
/// that must be committed before it can be acknowledged, if there is one.
fn settled(
    cx: &mut Scope<'_>,
    relay: &Relay,
    to: LegId,
    sent_cseq: u32,
    response: &Message,
) -> Option<CallChange> {
    let record = cx.record;
    let is_success = status_of(response) < 300;
    let sessions = record.legs.iter().flat_map(|leg| &leg.session);
    let known = sessions.flat_map(|session| session.reinvite.iter().chain(&session.previous));
    let known = known.filter(|reinvite| {
        reinvite.exchange.to == to
            && reinvite.exchange.sent_cseq >= sent_cseq
            && !reinvite.is_pending()
    });
    let known = known.min_by_key(|reinvite| reinvite.exchange.sent_cseq);
    if let Some(known) = known.filter(|reinvite| {
        reinvite.exchange.sent_cseq == sent_cseq && reinvite.is_success() && is_success
    }) {
        let is_waiting = is_late_offer(cx, known.exchange.from)
            && committed(cx, known.exchange.from) == Some(known);
        if !is_waiting || cx.is_finished() {
            ack(cx, known, None);
        }
        return None;
    }
    // In all these cases the same request is never relayed again.
    let is_over = known.is_some()
        || record.leg(to).is_none_or(LegRecord::is_leaving)
        || record.dialog(to).is_some_and(|dialog| sent_cseq <= dialog.own_cseq)
        || relay.has_rejected(record, to, sent_cseq);
    if is_over {
        finish_offer(cx, to, RequestKind::Relayed(sent_cseq), response);
        return None;
    }
    // A previous owner relayed it. Its sender retransmits it, and it is then relayed again. A sender
    // whose connection died with that owner does not. The request then gets a new number first,
    // because the peer would not respond to one that is already acknowledged.
    let timeout_ms = ORPHAN_T1S * u64::from(cx.env.options.timers.t1_ms());
    if is_success
        && relay.since_takeover(cx.now).is_none_or(|ms| ms >= timeout_ms)
        && cx.may_change(to)
    {
        let mut request = cx.next_request(to);
        request.cseq = request.cseq.max(sent_cseq);
        return Some(CallChange::LocalRequest(request));
    }
    cx.out.dropped(DropReason::StrayResponse);
    None
}

/// Sends a provisional response to a committed re-INVITE: the other end's, or else a 100.
pub(crate) fn send_provisional(cx: &mut Scope<'_>, from: LegId, response: Option<&Message>) {
    let relayed = served(cx, from).zip(response).and_then(|(transaction, content)| {
        relay::compose_response(cx, from, &transaction.request, content)
    });
    match relayed {
        Some(bytes) => cx.leg(from).respond(Served::Reinvite, bytes),
        None => cx.leg(from).respond_with(Served::Reinvite, 100),
    }
}

/// Relays and acknowledges a final response that is now committed.
pub(crate) fn on_committed(
    cx: &mut Scope<'_>,
    Exchange { from, to, sent_cseq, .. }: Exchange,
    response: &Message,
) {
    relay::relay_response(cx, to, sent_cseq, response);
    cx.leg(to).leg.finish(RequestKind::Relayed(sent_cseq));
    if committed(cx, to).is_some_and(|crossed| crossed.acked) {
        cx.leg(to).leg.forget(Served::Reinvite);
    }
    if let Some(known) = committed(cx, from).filter(|_| !is_late_offer(cx, from)) {
        ack(cx, known, None);
    }
    if let status @ (481 | 408) = status_of(response) {
        cx.push(CallEvent::Gone(to, status));
    }
}

/// Returns the change that commits the SDP answer in the ACK of a re-INVITE.
pub(crate) fn ack_to_commit(cx: &Scope<'_>, from: LegId, ack: &Message) -> Option<CallChange> {
    let ack = if ack.has_sdp() { ack.bytes().clone() } else { Bytes::new() };
    (is_late_offer(cx, from) && !cx.is_finished())
        .then_some(CallChange::ReinviteAcked { from, ack })
}

/// Acknowledges the committed final response to a relayed re-INVITE.
fn ack(cx: &mut Scope<'_>, known: &Reinvite, resend_at: Option<Millis>) {
    if known.exchange.is_local() {
        return;
    }
    let mut leg = cx.leg(known.exchange.to);
    let kind = RequestKind::Relayed(known.exchange.sent_cseq);
    if known.is_success() {
        leg.ack(kind, known.ack_body().as_ref(), resend_at);
    } else if let Ok(failure) = Message::parse(known.response.clone()) {
        leg.ack_failure(kind, &failure, resend_at);
    }
}

/// Terminates the re-INVITEs of a call that has ended, normally with 487 (section 15.1.2).
pub(crate) fn on_end(cx: &mut Scope<'_>) {
    let record = cx.record;
    let status = record
        .end
        .as_ref()
        .map(|end| end.cause.status)
        .filter(|status| *status != 200)
        .unwrap_or(487);
    for leg in &record.legs {
        let Some((is_pending, Some(note))) = served(cx, leg.id)
            .map(|transaction| (transaction.is_pending(), transaction.note.clone()))
        else {
            continue;
        };
        if is_pending {
            cx.leg(note.to).leg.finish(RequestKind::Relayed(note.sent_cseq));
            cx.leg(leg.id).respond_with(Served::Reinvite, status);
            continue;
        }
        // A 2xx with an offer must be acknowledged before the BYE.
        if let Some(known) = committed(cx, leg.id).filter(|_| is_late_offer(cx, leg.id)) {
            ack(cx, known, None);
        }
        if leg.state != LegState::Releasing {
            // The sender has hung up and no longer needs the response.
            cx.leg(leg.id).leg.forget(Served::Reinvite);
        }
    }
}

/// Resumes the re-INVITE of a leg that a previous owner committed.
pub(crate) fn recover(
    cx: &mut Scope<'_>,
    from: LegId,
    resend_at: Millis,
) -> Result<(), ParseError> {
    let record = cx.record;
    let Some(known) =
        record.leg(from).filter(|leg| !leg.is_leaving()).and_then(LegRecord::reinvite)
    else {
        return Ok(());
    };
    let to = known.exchange.to;
    if !known.acked {
        let request =
            ReceivedRequest { flow: known.flow, message: Message::parse(known.request.clone())? };
        if let Some(dialog) = record.dialog(to).filter(|_| known.is_pending()) {
            relay::start(cx, from, to, dialog, request, None, Some(resend_at));
            return Ok(());
        }
        let response =
            relay::compose_response(cx, from, &request, &Message::parse(known.response.clone())?);
        let sent_cseq = known.exchange.sent_cseq;
        let note = Relayed { to, sent_cseq, rseq: None, authorization: None, is_canceled: false };
        let mut leg = cx.leg(from);
        leg.serve(Served::Reinvite, request, Some(note));
        leg.resume_response(
            Served::Reinvite,
            response.unwrap_or_default(),
            known.answered_at,
            resend_at,
        );
    }
    let is_ack_due = if known.acked { !known.ack.is_empty() } else { !is_late_offer(cx, from) };
    if is_ack_due {
        ack(cx, known, Some(resend_at));
    }
    Ok(())
}
