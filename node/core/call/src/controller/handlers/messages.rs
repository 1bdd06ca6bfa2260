//! Handles a call's requests, responses and timeouts as they arrive, even while a proposal is in flight.
//! Whatever may need a commit is queued as an event.

use holdline_leg::reply::{self, ErrorResponse, status_of};
use holdline_leg::{LegEvent, RequestKind, Served};
use holdline_model::{Flow, LegId, LegState, Step};
use holdline_sip::message::{Message, Method, ReceivedRequest};

use super::Handlers;
use crate::controller::dialog::{liveness, media, reinvite, relay, transfer};
use crate::controller::failover::relocator;
use crate::controller::recording::siprec;
use crate::controller::scope::{
    CallEvent, NO_DIALOG, OVERLAPPING, Scope, closing, is_bridging, relocation,
};
use crate::controller::script::{answer, audio, interpreter, vacancy};
use crate::controller::setup::{bridge, next_target, trunk_outcome};
use crate::{DropReason, Event, RejectReason, Unconfirmed};

impl Handlers {
    /// Handles a request that has matched a leg (RFC 3261 section 12.2.2).
    pub(crate) fn on_request(&mut self, cx: &mut Scope<'_>, leg: LegId, request: ReceivedRequest) {
        let method = request.message.method().clone();
        let cseq = request.message.cseq().number;
        let is_of_invite = leg == LegId::Inbound && cseq == cx.record.admission.cseq;
        if method == Method::Cancel && is_of_invite {
            return cx.push(CallEvent::Request(leg, request));
        }
        cx.leg(leg).leg.observe(request.flow, &request.message);
        self.doubts.on_message(cx, leg, &request.message);
        // Our tags are not disclosed until the admission is committed or rejected.
        let is_open = cx.record.step > Step(0) || cx.is_finished();
        match (method, is_open) {
            (Method::Ack, false) => cx.out.dropped(DropReason::StrayAck),
            (_, false) => cx.out.reject(&request, NO_DIALOG),
            (Method::Ack, true) if is_of_invite => {
                if bridge::on_ack(cx, request) {
                    self.hangup.release(cx, leg, None);
                }
            }
            (Method::Ack, true) => self.reinvites.on_ack(cx, leg, request),
            (Method::Cancel, true) => reinvite::on_cancel(cx, leg, &request),
            _ if transfer::is_accepted(cx.record, leg, &request.message) => {
                transfer::send_accepted(cx, leg, &request);
                self.transfers.on_accepted();
            }
            _ if self.relay.absorb_retransmission(cx, leg, &request) => {}
            _ => match self.relay.check_order(cx, leg, &request.message) {
                Some(rejection) => cx.out.reject(&request, rejection),
                None => self.on_new_request(cx, leg, request),
            },
        }
    }

    fn on_new_request(&mut self, cx: &mut Scope<'_>, leg: LegId, request: ReceivedRequest) {
        let method = request.message.method().clone();
        let cseq = request.message.cseq().number;
        // A re-INVITE that this request overtakes would arrive out of order.
        self.reinvites.reject_held(cx, &mut self.relay, |from, held| from == leg && held < cseq);
        self.bridge.on_activity(cx.record, leg, &method);
        if method != Method::Bye {
            self.liveness.mark_active(cx.record, leg);
            closing::note_alive(cx, leg, &request.message);
            cx.prefetch(leg, &request.message);
            let needs_flow = relocation::is_unsettled(cx, leg) || relocation::is_draining(cx, leg);
            if needs_flow && cx.is_from_peer(leg, request.flow) {
                // A target refresh moves the leg by itself, and must not meet our re-INVITE.
                let is_refresh = matches!(method, Method::Invite | Method::Update);
                if !is_refresh
                    || cx
                        .record
                        .leg(leg)
                        .is_some_and(|leg| leg.offer().is_some() || leg.relocation.has_failed())
                {
                    cx.push(CallEvent::Seen(leg, request.flow));
                }
            }
        }
        let state = cx.record.leg(leg).map(|leg| leg.state);
        let is_end = cx.record.side_of(leg).is_some();
        let rejection = match method {
            Method::Bye => return cx.push(CallEvent::Request(leg, request)),
            // A subscription created by REFER outlives the call in the same dialog (RFC 5057).
            Method::Notify if is_end => return self.forward(cx, leg, request),
            _ if cx.is_finished() || cx.record.leg(leg).is_none_or(|leg| leg.is_leaving()) => {
                NO_DIALOG
            }
            Method::Options => {
                return cx.out.reply(&request, 200, reply::options(&request.message, request.flow));
            }
            Method::Other(_) => RejectReason::Method.with(ErrorResponse::NotImplemented),
            Method::Ack | Method::Cancel | Method::Register | Method::Publish => {
                RejectReason::Method.with(ErrorResponse::NotAllowed)
            }
            Method::Info if cx.record.screened() == Some(leg) => {
                return self.forward(cx, leg, request);
            }
            // It is not yet known whether this leg will be an end of the call.
            _ if !is_end || state == Some(LegState::Joining) => OVERLAPPING,
            Method::Prack if answer::acked_by(cx.record, leg, &request.message).is_some() => {
                return cx.push(CallEvent::Request(leg, request));
            }
            Method::Prack => return relay::on_prack(cx, leg, request),
            Method::Refer => {
                let relayed = transfer::on_refer(cx, &mut self.relay, leg, request);
                return relayed.into_iter().for_each(|request| self.forward(cx, leg, request));
            }
            Method::Invite
            | Method::Update
            | Method::Info
            | Method::Notify
            | Method::Subscribe
            | Method::Message => return self.forward(cx, leg, request),
        };
        cx.out.reject(&request, rejection);
    }

    /// Relays a request to the other end, queues it behind a commit, or rejects it.
    pub(super) fn forward(&mut self, cx: &mut Scope<'_>, leg: LegId, request: ReceivedRequest) {
        if vacancy::is_ours(cx.record, leg, &request.message)
            || audio::info_digit(cx.record, leg, &request.message).is_some()
            || media::needed(cx, leg, &request.message).is_some()
        {
            cx.push(CallEvent::Request(leg, request));
        } else if *request.message.method() == Method::Invite {
            self.reinvites.on_request(cx, &mut self.relay, &mut self.bridge, leg, request);
        } else if self.bridge.early_to_commit(cx.record, leg, &request.message).is_some() {
            cx.push(CallEvent::Request(leg, request));
        } else {
            self.relay.on_request(cx, leg, request);
        }
    }

    /// Continues with a request that has waited, and needs no further commit.
    pub(super) fn forward_queued(
        &mut self,
        cx: &mut Scope<'_>,
        leg: LegId,
        request: ReceivedRequest,
    ) {
        if *request.message.method() == Method::Invite {
            self.forward(cx, leg, request);
        } else {
            self.relay.send(cx, leg, request);
        }
    }

    /// Handles a response that has matched one of our requests.
    pub(crate) fn on_response(
        &mut self,
        cx: &mut Scope<'_>,
        leg: LegId,
        kind: RequestKind,
        flow: Flow,
        message: Message,
    ) {
        let status = status_of(&message);
        if let RequestKind::Reach(_) = kind {
            if cx.leg(leg).on_response(kind, &message).is_some() && relocator::is_reached(status) {
                cx.push(CallEvent::Seen(leg, flow));
            }
            return;
        }
        if self.doubts.is_question(leg, kind) {
            if cx.leg(leg).on_response(kind, &message) == Some(true) && status >= 200 {
                self.doubts.on_response(cx, leg, flow, &message);
            }
            return;
        }
        self.doubts.on_message(cx, leg, &message);
        // The connection may be another agent's, so it is not remembered.
        if self.liveness.is_check(leg, kind) {
            if cx.leg(leg).on_response(kind, &message) == Some(true) {
                liveness::on_checked(cx, leg, flow, status);
            }
            return;
        }
        if !matches!(kind, RequestKind::Fork(_)) {
            cx.leg(leg).leg.observe(flow, &message);
        }
        let was_pending = cx.leg(leg).on_response(kind, &message);
        let is_first_final = was_pending == Some(true) && status >= 200;
        if is_first_final {
            closing::note_alive(cx, leg, &message);
        }
        if interpreter::intercept_loss(cx, leg, kind, &message) {
            return;
        }
        match (kind, message.method(), leg) {
            (RequestKind::Invite, Method::Invite, LegId::Outbound(attempt)) => {
                if self.dialer.on_response(cx, attempt, &message, was_pending.is_some()) {
                    self.on_provisional(cx, attempt, message);
                } else if status >= 200 {
                    cx.push(CallEvent::Response(leg, kind, message));
                }
            }
            // The target has no such INVITE transaction, so no final response will follow.
            (RequestKind::Invite, Method::Cancel, _) if status == 481 => {
                self.dialer.finish_loser(cx, leg)
            }
            (_, Method::Cancel, _) => {}
            (RequestKind::Relayed(_), Method::Invite, _) if status > 100 => {
                cx.push(CallEvent::Response(leg, kind, message));
            }
            (RequestKind::Own(cseq), Method::Invite, _) if status >= 200 => {
                if status >= 300 {
                    self.inherited_offers.retain(|offer| *offer != (leg, cseq));
                }
                cx.push(CallEvent::Response(leg, kind, message));
            }
            (RequestKind::Bye(_), Method::Bye, _) if is_first_final => {
                self.hangup.on_bye_response(cx, leg, &message)
            }
            (RequestKind::Own(cseq), Method::Notify, _) if status >= 200 => {
                cx.push(CallEvent::Notified(leg, cseq, status));
            }
            (RequestKind::Own(_), ..) if is_first_final => {
                self.liveness.on_response(cx, leg, kind, message)
            }
            (RequestKind::Relayed(cseq), ..) if is_first_final => {
                if !matches!(status, 481 | 408) {
                    self.liveness.mark_active(cx.record, leg);
                }
                let is_refer = *message.method() == Method::Refer;
                if !is_refer || !transfer::on_declined(cx, &mut self.relay, leg, cseq, status) {
                    relay::on_response(cx, leg, cseq, message);
                }
            }
            (RequestKind::Bye(_), Method::Bye, _) if cx.is_finished() => {}
            // If a previous owner relayed the request, its sender retransmits it, and it is then
            // relayed again.
            _ if was_pending.is_none() => cx.out.dropped(DropReason::StrayResponse),
            _ => {}
        }
    }

    fn on_provisional(&mut self, cx: &mut Scope<'_>, attempt: u16, message: Message) {
        let leg = LegId::Outbound(attempt);
        cx.prefetch(leg, &message);
        // One that needs no commit must not overtake one that does.
        let must_wait = cx.has_queued_provisional() || bridge::needs_commit(cx, attempt, &message);
        if must_wait && is_bridging(cx.record) {
            return cx.push(CallEvent::Response(leg, RequestKind::Invite, message));
        }
        self.on_ringing(cx, attempt, message);
    }

    /// Handles a provisional response that needs no commit.
    pub(super) fn on_ringing(&mut self, cx: &mut Scope<'_>, attempt: u16, message: Message) {
        if !cx.record.is_pending(attempt) || cx.record.is_given_up() {
            return;
        }
        self.dialer.ringing(cx.record, attempt, &message);
        if is_bridging(cx.record) {
            self.bridge.relay_ringing(cx, attempt, message);
        }
    }

    /// Handles the timeout of a transaction.
    pub(crate) fn on_timeout(&mut self, cx: &mut Scope<'_>, leg: LegId, event: LegEvent) {
        if leg.is_recorder() {
            return siprec::on_timeout(cx, leg, &event);
        }
        let (kind, method, is_canceled) = match event {
            LegEvent::TimedOut { kind, method, is_canceled } => (kind, method, is_canceled),
            LegEvent::AckMissing(key) => {
                let is_failure = key == Served::Invite && cx.record.answer.is_none();
                gave_up(cx, if is_failure { Unconfirmed::Failure } else { Unconfirmed::Answer });
                match (cx.is_finished(), key) {
                    (true, Served::Invite) => self.hangup.release(cx, leg, None),
                    (true, Served::Reinvite | Served::Other(_)) => {}
                    (false, _) => cx.push(CallEvent::AckMissing(leg, key)),
                }
                return;
            }
        };
        match (kind, method) {
            (RequestKind::Invite, Method::Invite) => self.dialer.on_timeout(cx, leg, is_canceled),
            (RequestKind::Invite, _) => gave_up(cx, Unconfirmed::Cancel),
            (RequestKind::Bye(_) | RequestKind::Fork(_), _) => gave_up(cx, Unconfirmed::Bye),
            (RequestKind::Reach(_), _) | (_, Method::Cancel) => {}
            (RequestKind::Own(cseq), Method::Invite) => {
                cx.push(CallEvent::OfferLost(leg, cseq, 408))
            }
            (RequestKind::Own(cseq), Method::Notify) => {
                cx.push(CallEvent::Notified(leg, cseq, 408))
            }
            (RequestKind::Relayed(cseq), _) if relocation::is_unsettled(cx, leg) => {
                relay::fail(cx, leg, cseq);
            }
            (_, Method::Invite) => cx.push(CallEvent::Gone(leg, 408)),
            (RequestKind::Own(_), _) if self.liveness.is_check(leg, kind) => {}
            (RequestKind::Own(_), _) if self.doubts.is_question(leg, kind) => {}
            (RequestKind::Own(_), _) => self.liveness.on_timeout(cx, leg),
            (RequestKind::Relayed(_), method) => {
                gave_up(cx, Unconfirmed::Request);
                if method == Method::Update {
                    cx.push(CallEvent::Gone(leg, 408));
                }
            }
        }
    }
}

/// Handles an in-dialog request that could not be sent. The peer's connection may have died with our
/// own node, so this is no sign that the peer is gone.
pub(crate) fn on_unsent(cx: &mut Scope<'_>, leg: LegId, kind: RequestKind, method: &Method) {
    match (kind, method) {
        (_, Method::Cancel | Method::Ack) => {}
        (RequestKind::Invite, Method::Invite) => trunk_outcome::note_unreachable(cx, leg),
        (RequestKind::Relayed(cseq), _) => _ = relay::fail(cx, leg, cseq),
        (RequestKind::Own(cseq), Method::Invite) => {
            let status =
                if relocation::is_moving(cx, leg) { 408 } else { next_target::FLOW_FAILED };
            cx.push(CallEvent::OfferLost(leg, cseq, status));
        }
        _ => {}
    }
}

fn gave_up(cx: &mut Scope<'_>, what: Unconfirmed) {
    cx.out.event(Event::GaveUp { call: cx.record.call, what });
}
