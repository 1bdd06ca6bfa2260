//! Dispatches the messages, events, commits and deadlines of a call to its handlers.

use holdline_leg::header_policy::is_withheld;
use holdline_leg::reply::{self, ErrorResponse, status_of};
use holdline_leg::{LegEvent, RequestKind, Served};
use holdline_model::{
    CallChange, CallRecord, CancelCause, Cause, CdrId, Disposition, EndReason, Flow, HangupBy,
    LegId, LegRecord, LegState, LocalRequest, Millis, Phase, Relocation, Side, Step, Target,
    TransferKind, mutant,
};
use holdline_sip::message::{Message, Method, ParseError, ReceivedRequest};
use serde::{Deserialize, Serialize};

use super::dialog::budget::Budget;
use super::dialog::hangup::{self, Hangup};
use super::dialog::join::{self, Join};
use super::dialog::liveness::{self, Liveness};
use super::dialog::reinvite::{self, Reinvites};
use super::dialog::relay::{self, Relay};
use super::dialog::transfer::{self, Transfers};
use super::dialog::{media, offers};
use super::failover::doubts::Doubts;
use super::failover::relocator::{self, Relocator};
use super::failover::rescue;
use super::recording::siprec;
use super::recording::watch::RecordingWatch;
use super::scope::{
    CallEvent, CallLeg, NO_DIALOG, OVERLAPPING, Proposal, Scope, is_bridging, relocation,
};
use super::scope::{DialReason, RecorderStep, Then, Trigger, closing};
use super::script::answer::{self, Answerer};
use super::script::interpreter::{self, Interpreter};
use super::script::orders::{self, Orders};
use super::script::{announcement, audio, vacancy};
use super::setup::bridge::{self, Bridge};
use super::setup::dialer::Dialer;
use super::setup::{copies, fallback};
use super::setup::{next_target, outcome, success};
use crate::environment::Environment;
use crate::{DropReason, Event, Query, RejectReason, TransferOutcome, Unconfirmed};

/// The unreplicated state of a call's controller.
#[derive(Debug, Default, Serialize, Deserialize)]
pub(super) struct Handlers {
    pub(super) dialer: Dialer,
    pub(super) bridge: Bridge,
    pub(super) liveness: Liveness,
    pub(super) doubts: Doubts,
    answerer: Answerer,
    join: Join,
    pub(super) relocator: Relocator,
    pub(super) relay: Relay,
    reinvites: Reinvites,
    hangup: Hangup,
    budget: Budget,
    transfers: Transfers,
    pub(super) script: Interpreter,
    orders: Orders,
    recordings: RecordingWatch,
    /// The call may have changed its owner before it was confirmed.
    has_moved_in_setup: bool,
    /// How many addresses were dead when the messages of a takeover were last sent.
    dead_addresses: u8,
    /// The last re-INVITE that a previous owner sent on each leg, by CSeq, unless it is known to have
    /// failed. The ACK of its 2xx may be missing.
    inherited_offers: Vec<(LegId, u32)>,
}

/// The circumstances of a commit that the changed record no longer shows.
#[derive(Debug)]
pub(super) struct Commit {
    at: Millis,
    cdr: Option<CdrId>,
    was_late_offer: bool,
    was_answered: bool,
    was_transferring: bool,
    /// The transferor, if its BYE was waiting for our last NOTIFY.
    notified: Option<LegId>,
    /// The ends whose move was pending.
    moving: [Option<LegId>; 2],
    /// The ends that had yet to accept the relay's new address.
    muted: [Option<LegId>; 2],
    /// The legs that had a BYE due or sent, or whose 2xx had been acknowledged.
    released: Vec<LegId>,
    acked: [Option<LegId>; 2],
}

impl Commit {
    pub(super) fn before(
        record: &CallRecord,
        handlers: &Handlers,
        at: Millis,
        cdr: Option<CdrId>,
    ) -> Self {
        let was_late_offer = handlers.bridge.is_late_offer(record);
        let is_in = |id, state| record.leg(id).is_some_and(|leg| leg.state == state);
        let acked = record
            .ends
            .map(|end| end.filter(|id| !was_late_offer && is_in(*id, LegState::Connected)));
        let notified =
            record.referral().map(|referral| referral.leg).filter(|leg| record.is_notifying(*leg));
        let released = record.legs.iter().map(|leg| leg.id).filter(|id| {
            is_in(*id, LegState::Closed)
                || (is_in(*id, LegState::Releasing) && notified != Some(*id))
        });
        let released = released.collect();
        let was_transferring = transfer::is_in_progress(record);
        let was_answered = record.answer.is_some();
        let moving = record
            .ends
            .map(|end| end.filter(|id| record.relocation_of(*id) == Relocation::Pending));
        Self {
            at,
            cdr,
            was_late_offer,
            was_answered,
            was_transferring,
            notified,
            moving,
            muted: record.ends.map(|end| end.filter(|id| relocation::awaits_relay(record, *id))),
            released,
            acked,
        }
    }
}

/// Returns what must be known from outside before an event is handled. A 2xx creates or refreshes a
/// dialog, which is committed with the address of its next hop.
pub(super) fn query_for(cx: &Scope<'_>, event: &CallEvent) -> Option<Query> {
    let CallEvent::Response(leg, kind, message) = event else { return None };
    let is_repeated = *kind == RequestKind::Invite && cx.record.dialog(*leg).is_some();
    // The call does not wait for a recorder's DNS.
    let is_needed = status_of(message) >= 200 && !is_repeated && !leg.is_recorder();
    is_needed.then(|| cx.next_hop_query(*leg, message)).flatten()
}

/// Handles an in-dialog request that could not be sent. The peer's connection may have died with our
/// own node, so this is no sign that the peer is gone.
pub(super) fn on_unsent(cx: &mut Scope<'_>, leg: LegId, kind: RequestKind, method: &Method) {
    match (kind, method) {
        (_, Method::Cancel | Method::Ack) => {}
        (RequestKind::Invite, Method::Invite) => {
            super::setup::trunk_outcome::note_unreachable(cx, leg)
        }
        (RequestKind::Relayed(cseq), _) => _ = relay::fail(cx, leg, cseq),
        (RequestKind::Own(cseq), Method::Invite) => {
            let status =
                if relocation::is_moving(cx, leg) { 408 } else { next_target::FLOW_FAILED };
            cx.push(CallEvent::OfferLost(leg, cseq, status));
        }
        _ => {}
    }
}

impl Handlers {
    /// Takes the INVITE of a call whose admission is being proposed.
    pub(super) fn start(&mut self, cx: &mut Scope<'_>, invite: Message, is_successor: bool) {
        if is_bridging(cx.record) {
            let request =
                ReceivedRequest { flow: cx.record.admission.flow, message: invite.clone() };
            cx.leg(LegId::Inbound).leg.observe(request.flow, &invite);
            cx.prefetch(LegId::Inbound, &invite);
            self.bridge.start(cx, request, is_successor);
        }
        self.dialer.dial_with(invite);
        if mutant::is("answer-before-commit") {
            bridge::send_trying(cx);
        }
    }

    /// Returns the handlers of a call that has had a previous owner.
    pub(super) fn inherited(record: &CallRecord) -> Self {
        // The record shows that the call has moved before, but not in which phase.
        let has_moved_in_setup = matches!(record.phase, Phase::Inviting | Phase::Answered)
            || record.epoch != record.admit_epoch;
        let inherited_offers =
            record.legs.iter().filter_map(|leg| Some((leg.id, offer_cseq(leg)?))).collect();
        Self { has_moved_in_setup, inherited_offers, ..Self::default() }
    }

    /// Notes the time of a takeover, and whether a leg was at a dead address then.
    pub(super) fn taken_over(&mut self, env: &Environment, now: Millis, has_dead_leg: bool) {
        self.relay.taken_over(now);
        self.dead_addresses = dead_addresses(env, has_dead_leg);
    }

    /// Continues where a previous owner stopped.
    pub(super) fn recover(
        &mut self,
        cx: &mut Scope<'_>,
        resend_at: Millis,
    ) -> Result<(), ParseError> {
        let record = cx.record;
        *self = Self::inherited(record);
        self.taken_over(cx.env, cx.now, has_dead_leg(cx));
        self.script.recover(record, cx.now);
        if !record.invite.is_empty() {
            let message = Message::parse(record.invite.clone())?;
            if record.pending().next().is_some() {
                self.dialer.dial_with(message.clone());
            }
            if bridge::is_responding(record) {
                cx.leg(LegId::Inbound).leg.peer.is_withheld = is_withheld(&message);
                let request = ReceivedRequest { flow: record.admission.flow, message };
                self.bridge.recover(cx, request, resend_at)?;
            }
        }
        self.dialer.recover(cx, resend_at);
        for leg in &record.legs {
            if self.needs_ack(cx, leg) {
                success::ack(cx, leg.id, Some(resend_at));
            }
            if leg.state == LegState::Releasing {
                self.hangup.release(cx, leg.id, Some(resend_at));
            }
            if !cx.is_finished() {
                reinvite::recover(cx, leg.id, resend_at)?;
                join::send_offer(cx, leg.id, Some(resend_at));
            }
        }
        if !cx.is_finished() {
            self.transfers.recover(cx, resend_at);
        }
        siprec::recover(cx, resend_at);
        self.liveness.start(cx, true);
        self.doubts.recover(cx);
        Ok(())
    }

    /// Returns whether a successor acknowledges a leg's 2xx unprompted. The peer retransmits the 2xx until
    /// it has the ACK, but that is not waited for if the ACK was just released, carries SDP or must precede
    /// a BYE.
    fn needs_ack(&self, cx: &Scope<'_>, leg: &LegRecord) -> bool {
        let record = cx.record;
        let is_recent = match leg.state {
            LegState::Connected => {
                let is_first = record.is_placed() && record.end_leg(Side::Caller).is_none();
                record.phase != Phase::Confirmed || leg.ack.is_some() || is_first
            }
            LegState::Releasing => {
                record.answer.is_none()
                    || record.side_of(leg.id).is_none()
                    || self.is_ack_in_doubt(cx)
            }
            LegState::Joining => true,
            LegState::Inviting | LegState::Canceling | LegState::Closed => false,
        };
        is_recent && self.may_ack(cx, leg.id)
    }

    /// Repeats the ACKs, 2xx responses and NOTIFY of a takeover if they went through a silent node whose
    /// address has now been declared dead. The move's re-INVITE must not overtake them.
    pub(super) fn repeat_after_loss(&mut self, cx: &mut Scope<'_>) {
        let record = cx.record;
        let now = cx.now;
        let timeout_ms = cx.env.options.timers.transaction_timeout_ms();
        if self.relay.since_takeover(now).is_none_or(|ms| ms >= timeout_ms) {
            return;
        }
        let dead = dead_addresses(cx.env, has_dead_leg(cx));
        if std::mem::replace(&mut self.dead_addresses, dead) >= dead {
            return;
        }
        for &(id, cseq) in &self.inherited_offers {
            // A leg that moves has its latest re-INVITE acknowledged by the move.
            if record.leg(id).is_some_and(|leg| leg.is_leaving() || offer_cseq(leg) != Some(cseq)) {
                cx.leg(id).ack(RequestKind::Own(cseq), None, None);
            }
        }
        let invite = cx.state(LegId::Inbound).and_then(|leg| leg.served(Served::Invite));
        let unacked =
            invite.filter(|invite| invite.awaits_ack()).map(|invite| invite.request.clone());
        // The stored messages were parsed at the takeover, so these cannot fail.
        match unacked.filter(|_| record.answer.is_some()) {
            Some(_) if cx.is_finished() => self.hangup.release(cx, LegId::Inbound, None),
            Some(invite) => _ = self.bridge.recover(cx, invite, now),
            None => {}
        }
        for leg in &record.legs {
            if self.needs_ack(cx, leg) {
                success::ack(cx, leg.id, None);
            }
            if !cx.is_finished() && leg.reinvite().is_some_and(|reinvite| !reinvite.is_pending()) {
                _ = reinvite::recover(cx, leg.id, now);
            }
        }
        if !cx.is_finished() {
            transfer::send_notify(cx, None);
        }
    }

    /// Handles a request that has matched a leg (RFC 3261 section 12.2.2).
    pub(super) fn on_request(&mut self, cx: &mut Scope<'_>, leg: LegId, request: ReceivedRequest) {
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
    fn forward(&mut self, cx: &mut Scope<'_>, leg: LegId, request: ReceivedRequest) {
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
    fn forward_queued(&mut self, cx: &mut Scope<'_>, leg: LegId, request: ReceivedRequest) {
        if *request.message.method() == Method::Invite {
            self.forward(cx, leg, request);
        } else {
            self.relay.send(cx, leg, request);
        }
    }

    /// Handles a response that has matched one of our requests.
    pub(super) fn on_response(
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
    fn on_ringing(&mut self, cx: &mut Scope<'_>, attempt: u16, message: Message) {
        if !cx.record.is_pending(attempt) || cx.record.is_given_up() {
            return;
        }
        self.dialer.ringing(cx.record, attempt, &message);
        if is_bridging(cx.record) {
            self.bridge.relay_ringing(cx, attempt, message);
        }
    }

    /// Handles the timeout of a transaction.
    pub(super) fn on_timeout(&mut self, cx: &mut Scope<'_>, leg: LegId, event: LegEvent) {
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

    /// Handles an event while no proposal is in flight.
    pub(super) fn work(&mut self, cx: &mut Scope<'_>, event: CallEvent) {
        match event {
            CallEvent::Request(leg, request) if leg.is_recorder() => {
                siprec::work_on_request(cx, leg, request);
            }
            CallEvent::Response(leg, kind, message) if leg.is_recorder() => {
                siprec::work_on_response(cx, leg, kind, message);
            }
            CallEvent::OfferLost(leg, ..) if leg.is_recorder() => siprec::on_lost(cx, leg),
            CallEvent::Request(leg, request) => self.work_on_request(cx, leg, request),
            CallEvent::Response(leg, kind, message) => match (kind, leg) {
                (RequestKind::Invite, LegId::Outbound(attempt)) => {
                    self.work_on_target(cx, attempt, message)
                }
                (RequestKind::Relayed(cseq), _) if *message.method() == Method::Invite => {
                    if !matches!(status_of(&message), ..200 | 481 | 408) {
                        self.liveness.mark_active(cx.record, leg);
                    }
                    reinvite::on_response(cx, &self.relay, &mut self.bridge, leg, cseq, message);
                }
                (RequestKind::Relayed(cseq), _) => relay::commit_response(cx, leg, cseq, message),
                (RequestKind::Own(_), _) if *message.method() == Method::Invite => {
                    if !media::on_late_acceptance(cx, leg, kind, &message) {
                        join::on_response(cx, leg, kind, message);
                    }
                }
                _ => liveness::on_refreshed(cx, leg, &message),
            },
            CallEvent::Silent(attempt) => self.dialer.on_silent(cx, attempt),
            CallEvent::AckMissing(leg, key) => {
                let (is_fatal, reason) = match key {
                    Served::Invite => (self.bridge.on_ack_missing(cx), EndReason::AckTimeout),
                    Served::Reinvite | Served::Other(_) => {
                        // The ACK may have gone to a lost address, which matters only if it had SDP.
                        let is_excused = relocation::is_unsettled(cx, leg)
                            && reinvite::had_offer(cx.record, leg);
                        let is_unacked = self.reinvites.is_unacked(cx.record, leg);
                        (is_unacked && !is_excused, EndReason::ReinviteAckTimeout)
                    }
                };
                if is_fatal {
                    hangup::end(
                        cx,
                        &mut self.liveness,
                        HangupBy::Timer,
                        reason.cause(408),
                        Some(event),
                    );
                }
            }
            // If no other server takes the call, the doubt about this one ends it.
            CallEvent::Gone(leg, _) if cx.record.rescued_leg() == Some(leg) => {}
            CallEvent::Rescue(leg, party) if self.doubts.is_doubted(leg) => {
                rescue::on_routed(cx, leg, *party);
            }
            CallEvent::Rescue(..) => {}
            CallEvent::Gone(leg, status) => {
                if !interpreter::on_gone(cx, &mut self.liveness, leg, status) {
                    hangup::on_gone(cx, &mut self.liveness, leg, status);
                }
            }
            CallEvent::OfferLost(leg, cseq, status) => join::on_lost(cx, leg, cseq, status),
            CallEvent::Seen(leg, flow) => self.relocator.on_seen(cx, leg, flow),

            CallEvent::HangUp => match cx.record.phase {
                Phase::Inviting => outcome::cancel(cx, CancelCause::Admin, Some(event)),
                Phase::Answered | Phase::Confirmed => {
                    let cause = EndReason::AdminHangup.cause(200);
                    hangup::end(cx, &mut self.liveness, HangupBy::Admin, cause, Some(event));
                }
                Phase::Finished => cx.out.dropped(DropReason::UnknownCall),
            },
            CallEvent::Referred(referred) => {
                transfer::on_routed(cx, &mut self.relay, &mut self.bridge, referred)
            }
            CallEvent::Fetched(number, result) => interpreter::on_fetched(cx, number, result),
            CallEvent::Routed(step, party) => self.script.on_routed(cx, step, *party),
            CallEvent::Forwarded(routed) => {
                let (unreached, party) = *routed;
                fallback::on_forward_routed(cx, unreached, party);
            }
            CallEvent::Notified(leg, cseq, status) => transfer::on_notified(cx, leg, cseq, status),
            CallEvent::Link(request) => self.transfers.on_link(cx, &self.bridge, request),
            CallEvent::MediaTimedOut if cx.record.answer.is_none() || !cx.record.needs_audio() => {}
            CallEvent::MediaTimedOut => {
                let cause = EndReason::MediaTimeout.cause(408);
                hangup::end(cx, &mut self.liveness, HangupBy::Timer, cause, Some(event));
            }
            CallEvent::Digit(digit) => media::on_digit(cx, digit),
            CallEvent::Copied { copy, arrived, is_served } => {
                copies::on_copy(cx, copy, arrived, is_served)
            }
        }
    }

    /// Continues after a limit has rejected a change that dials a target.
    pub(super) fn on_limited(
        &mut self,
        cx: &mut Scope<'_>,
        rejected: Proposal,
        error: ErrorResponse,
        cause: Cause,
    ) {
        let Proposal { command, then, .. } = rejected;
        let change = command.change;
        let trigger = then.trigger().map(Trigger::to_event);
        let is_transfer = matches!(&change, CallChange::Dial(party) if party.transfer.is_some());
        let is_scripted = matches!(&change, CallChange::Dial(party) if party.is_scripted());
        let order = orders::transfer_order(&change);
        let forward = if let CallChange::Dial(party) = &change { party.fallback() } else { None };
        let cancels = matches!(&change, CallChange::Attempt(attempt) if attempt.cancels);
        let next = next_target::skip_full_target(cx, change);
        if let Some(trigger) = trigger.as_ref().filter(|_| next.is_none()) {
            if let Some(forward) = forward {
                return fallback::skip_forward(cx, forward, cause, trigger.clone());
            }
            if !is_transfer && fallback::start(cx, trigger, cancels) {
                return;
            }
        }
        match (next, trigger) {
            // Its retry has changed, and with that what follows the commit.
            (Some(CallChange::BranchFailed(failed)), trigger) => {
                outcome::end_branch(cx, *failed, trigger)
            }
            (Some(change), _) => cx.propose(change, then),
            (None, _) if is_scripted => interpreter::skip(cx, &cause),
            (None, _) if order.is_some() => self.orders.on_limited(cx, order, error, cause),
            (None, Some(CallEvent::Request(leg, refer))) if is_transfer => {
                transfer::report(cx, TransferKind::Transfer, TransferOutcome::Rejected(cause));
                self.relay.reject(cx, leg, &refer, RejectReason::Limited.with(error));
            }
            (None, Some(redirect)) if is_transfer => {
                next_target::not_forwarded(cx, cause, redirect)
            }
            (None, trigger) => outcome::on_all_full(cx, trigger),
        }
    }

    /// Acts on the committed dialing of a further party.
    fn on_dial(&mut self, cx: &mut Scope<'_>, reason: DialReason) {
        match reason {
            DialReason::Forward(trigger) => {
                self.dialer.settle(cx, Some(&trigger));
                self.leave_early_dialog(cx);
                transfer::report(cx, TransferKind::Forward, TransferOutcome::Started);
            }
            DialReason::Refer { leg, request } => {
                transfer::send_accepted(cx, leg, &request);
                transfer::report(cx, TransferKind::Transfer, TransferOutcome::Started);
            }
            DialReason::Order(id) => {
                transfer::report(cx, TransferKind::Transfer, TransferOutcome::Started);
                self.orders.acknowledge(cx, id);
            }
            DialReason::Rescue => {
                transfer::report(cx, TransferKind::Rescue, TransferOutcome::Started);
            }
            DialReason::Script => {}
        }
        self.dialer.on_dial(cx);
    }

    /// Acts on the committed departure of the script's party.
    fn on_dropped(
        &mut self,
        cx: &mut Scope<'_>,
        bye: Option<(LegId, ReceivedRequest)>,
        commit: &Commit,
    ) {
        if let Some((_, bye)) = bye {
            cx.reply_ok(&bye);
        }
        if let Some(leg) = cx.record.scripted_side().and_then(|side| cx.record.end_leg(side)) {
            vacate(cx, leg);
        }
        self.release_legs(cx, commit);
    }

    fn work_on_request(&mut self, cx: &mut Scope<'_>, leg: LegId, request: ReceivedRequest) {
        let message = &request.message;
        let record = cx.record;
        if let Some(change) = audio::info_digit(record, leg, message) {
            return match cx.may_change(leg) {
                // The digit is also meant for the other party, if there is one.
                true => cx.propose(change, Then::Forward { leg, request }),
                false => self.relay.reject(cx, leg, &request, super::scope::TOO_MANY),
            };
        }
        if vacancy::is_ours(record, leg, message) {
            if let Err(rejection) = vacancy::on_request(cx, leg, &request) {
                self.relay.reject(cx, leg, &request, rejection);
            }
            return;
        }
        if let Some(needed) = media::needed(cx, leg, message) {
            if let Err(rejection) = media::propose(cx, leg, &request, &needed) {
                self.relay.reject(cx, leg, &request, rejection);
            }
            return;
        }
        let is_of_invite = leg == LegId::Inbound && message.cseq().number == record.admission.cseq;
        match (message.method(), is_of_invite) {
            (Method::Bye, _) => {
                if let Some(bye) = interpreter::on_bye(cx, &self.bridge, leg, request) {
                    hangup::on_request(cx, leg, bye);
                }
            }
            (Method::Cancel, _) => hangup::on_request(cx, leg, request),
            (Method::Prack, _) if answer::acked_by(record, leg, message).is_some() => {
                answer::on_prack(cx, request);
            }
            (Method::Prack, _) => relay::on_prack(cx, leg, request),
            (Method::Ack, true) => {
                if let Some(change) = self.bridge.ack_to_commit(cx, message) {
                    cx.propose(change, Then::Confirm { ack: Some(request) });
                }
            }
            (Method::Ack, false) => {
                if let Some(change) = reinvite::ack_to_commit(cx, leg, message) {
                    cx.propose(change, Then::RelayAck { leg, ack: request });
                }
            }
            _ => {
                if let Some(early) = self.bridge.early_to_commit(record, leg, message) {
                    cx.propose(CallChange::Early(early), Then::Forward { leg, request });
                } else if let Some(change) = relay::cseq_to_commit(record, leg, message) {
                    cx.propose(change, Then::ForwardQueued { leg, request });
                } else {
                    self.forward_queued(cx, leg, request);
                }
            }
        }
    }

    /// Handles a target's response to our INVITE.
    fn work_on_target(&mut self, cx: &mut Scope<'_>, attempt: u16, message: Message) {
        let leg = LegId::Outbound(attempt);
        match status_of(&message) {
            ..200 if bridge::needs_commit(cx, attempt, &message) => {
                bridge::on_early_media(cx, attempt, message);
            }
            ..200 => self.on_ringing(cx, attempt, message),
            300.. => self.dialer.on_failure(cx, attempt, message),
            // A retransmission of the recorded 2xx: our ACK was lost, or is not yet allowed.
            _ if success::is_recorded(cx.record, leg, &message) => {
                if self.may_ack(cx, leg) {
                    success::ack(cx, leg, None);
                }
            }
            _ => {
                let Some(accepted) = self.dialer.on_success(cx, attempt, &message) else { return };
                let change = match is_bridging(cx.record) {
                    true => bridge::answer(cx, accepted.clone(), &message),
                    false => Some(CallChange::Accepted(Box::new(accepted.clone()))),
                };
                let Some(change) = change else { return cx.out.dropped(DropReason::StrayResponse) };
                let media = cx.media_after(&change);
                if let Some(cause) = success::unusable(cx.record, media.as_ref(), &accepted) {
                    let answer = CallEvent::Response(leg, RequestKind::Invite, message);
                    return success::decline(cx, accepted, cause, answer);
                }
                let then = match is_bridging(cx.record) {
                    true => Then::RelayAnswer { attempt, response: message },
                    false => Then::AckAnswer { attempt, response: message },
                };
                cx.propose_with(change, media, then);
            }
        }
    }

    /// Returns whether the 2xx of an outbound leg may be acknowledged. If it carried the SDP offer,
    /// the ACK waits until the answer is committed.
    fn may_ack(&self, cx: &Scope<'_>, id: LegId) -> bool {
        let Some(leg) = cx.record.leg(id).filter(|_| id != LegId::Inbound) else { return false };
        // A party that is screened has had the relay's offer.
        let needs_answer = leg.state == LegState::Joining
            && leg.sdp.local.is_empty()
            && cx.record.screened() != Some(id);
        !needs_answer && !self.bridge.is_late_offer(cx.record)
    }

    /// Acts on a committed change: sends, in order, the messages that "commit before you speak" has
    /// held back.
    pub(super) fn committed(
        &mut self,
        cx: &mut Scope<'_>,
        change: &CallChange,
        then: Then,
        commit: &Commit,
    ) {
        let record = cx.record;
        report(cx, change, commit.cdr);
        self.follow(cx, then, commit);
        if record.answer.is_some() && !commit.was_answered {
            let setup_ms = commit.at.since(record.admission.at);
            cx.out.event(Event::Answered { call: record.call, setup_ms });
        }
        if commit.was_transferring && !record.is_dialing() {
            transfer::report_outcome(cx);
        }
        if !record.is_dialing() {
            cx.agenda.attempts = Vec::new();
        }
        // Each of these changes can start the probes, or change who refreshes the session.
        self.liveness.start(cx, false);
    }

    /// Runs the continuation that the proposer has named.
    fn follow(&mut self, cx: &mut Scope<'_>, then: Then, commit: &Commit) {
        match then {
            Then::Nothing => {}

            Then::StartCall => self.on_admitted(cx),
            Then::Dial(reason) => self.on_dial(cx, reason),
            Then::StartRound { trigger } => self.on_round(cx, trigger.as_ref()),
            Then::StartPlanned => self.dialer.start_planned(cx),
            Then::StartTarget(attempt) => self.dialer.start_target(cx, attempt, None),
            Then::EndBranch { trigger, retry } => {
                self.dialer.settle(cx, trigger.as_ref());
                self.dialer.on_branch_failed(cx, retry);
            }
            Then::CancelTargets { trigger } => {
                self.hangup.confirm(cx, trigger);
                self.dialer.on_canceled(cx, self.hangup.request());
            }
            Then::RelayEarly { attempt, response } => {
                bridge::relay_to_caller(cx, attempt, &response)
            }
            Then::RelayAnswer { attempt, response } => self.on_answer(cx, attempt, &response),
            Then::AckAnswer { attempt, response: _ } => self.on_accepted(cx, attempt),
            Then::ReleaseSurplus { attempt, response } => {
                _ = self.dialer.on_success(cx, attempt, &response)
            }
            Then::Confirm { ack: _ } => on_confirmed(cx, commit),

            Then::SendOwnEarly => self.bridge.relay_early_again(cx),
            Then::AcceptPrack(prack) => answer::on_prack(cx, prack),
            Then::SendOwnAnswer(response) => self.on_answer(cx, Target::SWITCH, &response),
            Then::AcceptReinvite { leg, request, content } => {
                self.reinvites.respond(cx, leg, request, &content)
            }
            Then::AcceptUpdate { leg, request } => vacancy::confirm_update(cx, leg, &request),
            Then::AcceptInfo { leg: _, request } => cx.reply_ok(&request),

            Then::Forward { leg, request } => self.forward(cx, leg, request),
            Then::ForwardQueued { leg, request } => self.forward_queued(cx, leg, request),
            Then::ForwardSdp { leg, request } => self.on_media(cx, leg, request),
            Then::RelayResponse { to, sent_cseq, response } => {
                relay::relay_response(cx, to, sent_cseq, &response)
            }
            Then::Renumber { to, sent_cseq, response } => {
                relay::on_renumbered(cx, to, sent_cseq, &response)
            }
            Then::SendTrying(leg) => reinvite::send_provisional(cx, leg, None),
            Then::RelayProvisional { exchange, response } => {
                reinvite::send_provisional(cx, exchange.from, Some(&response))
            }
            Then::RelayFinal { exchange, response } => {
                reinvite::on_committed(cx, exchange, &response)
            }
            Then::RelayAck { leg, ack: _ } => self.reinvites.on_acked(cx, leg, true),
            Then::ForgetAck(leg) => self.reinvites.on_acked(cx, leg, false),

            Then::SendOffer(leg) => self.on_offer(cx, leg),
            Then::RetryOffer { leg, kind, response } => {
                join::finish_offer(cx, leg, kind, &response);
                self.on_offer(cx, leg);
            }
            Then::FinishOffer { leg, kind, response } => {
                join::finish_offer(cx, leg, kind, &response);
                self.on_offer_answered(cx, leg, status_of(&response), commit);
            }
            Then::FailOffer { leg, status } => self.on_offer_answered(cx, leg, status, commit),
            Then::AckLateOffer { leg, kind, response } => {
                join::finish_offer(cx, leg, kind, &response)
            }
            Then::SendDigit { request, digit } => media::send_digit(cx, &request, digit),
            Then::SendProbe(request) => self.send_probe(cx, request),
            Then::SendQuestion(request) => self.doubts.send(cx, request),
            Then::ProbeFlow { request, flow } => relocator::send_probe(cx, &request, flow),
            Then::ContinueMove { leg, state } => self.on_relocated(cx, leg, state),

            Then::SendNotify(leg) => {
                cx.leg(leg).leg.cseq_committed();
                transfer::send_notify(cx, None);
            }
            Then::ReleaseTransferor => {
                if let Some(transferor) = commit.notified {
                    self.hangup.release(cx, transferor, None);
                }
            }
            Then::StartLink => cx.agenda.attempts = cx.record.attempts.to_vec(),
            Then::Vacate { leg, bye } => {
                cx.reply_ok(&bye);
                vacate(cx, leg);
            }

            Then::AcknowledgeOrder(id) => self.orders.acknowledge(cx, id),
            Then::DialGathered => self.dialer.on_attempt(cx),
            Then::DropParty { bye } => self.on_dropped(cx, bye, commit),
            Then::Recorder(step) => siprec::committed(cx, step),

            Then::EndDialing { trigger } => self.on_dial_failed(cx, trigger, commit),
            Then::FailCall { trigger } => self.on_failed(cx, trigger, commit),
            Then::EndCall { trigger } => self.on_ended(cx, trigger, commit),
        }
    }

    /// Acts on the committed move to the next round of targets.
    fn on_round(&mut self, cx: &mut Scope<'_>, trigger: Option<&CallEvent>) {
        self.dialer.settle(cx, trigger);
        self.leave_early_dialog(cx);
        self.dialer.on_attempt(cx);
    }

    /// Acts on the committed 2xx with which the caller is answered.
    fn on_answer(&mut self, cx: &mut Scope<'_>, attempt: u16, response: &Message) {
        self.bridge.on_answer(cx, response);
        self.on_accepted(cx, attempt);
    }

    /// Acts on the committed 2xx of a target.
    fn on_accepted(&mut self, cx: &mut Scope<'_>, attempt: u16) {
        let leg = LegId::Outbound(attempt);
        if self.may_ack(cx, leg) {
            success::ack(cx, leg, None);
        }
        self.dialer.stop(cx);
    }

    /// Continues with a request whose ports or SDP are now committed.
    fn on_media(&mut self, cx: &mut Scope<'_>, leg: LegId, request: ReceivedRequest) {
        let message = &request.message;
        if *message.method() == Method::Prack {
            relay::on_prack(cx, leg, request);
        } else if media::lacks_ports(cx, leg, message) {
            self.relay.reject(cx, leg, &request, media::NO_PORTS);
        } else if offers::is_committed(cx.record, message) {
            self.forward_queued(cx, leg, request);
        } else {
            self.forward(cx, leg, request);
        }
    }

    /// Sends a probe whose CSeq number is now committed.
    fn send_probe(&mut self, cx: &mut Scope<'_>, request: LocalRequest) {
        // A question whose proposal was rejected still claims this number, and would get the response.
        if self.doubts.is_question(request.to, RequestKind::Own(request.cseq)) {
            return self.doubts.send(cx, request);
        }
        self.liveness.send_probe(cx, request);
    }

    /// Acts on the committed outcome of our own re-INVITE.
    fn on_offer_answered(&mut self, cx: &mut Scope<'_>, leg: LegId, status: u16, commit: &Commit) {
        let record = cx.record;
        if !matches!(status, 481 | 408 | next_target::FLOW_FAILED) {
            self.liveness.mark_active(record, leg);
            self.bridge.on_activity(record, leg, &Method::Invite);
        }
        if !matches!(status, 481 | 408 | next_target::FLOW_FAILED | 491 | 500) {
            // The peer has the dialog, and no other INVITE in progress.
            self.reinvites.mark_acked(cx, leg);
            if leg == LegId::Inbound {
                self.bridge.mark_acked(cx);
            }
        }
        let was_moving = commit.moving.contains(&Some(leg));
        match (was_moving || commit.muted.contains(&Some(leg)), status) {
            (true, ..300) => {
                self.join.on_moved(cx, leg);
                self.relocator.on_accepted(record, leg);
                if was_moving {
                    relocated(cx, leg, record.relocation_of(leg));
                }
            }
            // The peer's BYE would have arrived, so another agent may have responded.
            (true, 481) if relocation::is_planned(cx, leg) => {
                self.relocator.on_failure(cx, leg, status);
            }
            (true, 300..=480 | 482..) => self.relocator.on_failure(cx, leg, status),
            // The caller gave up before the answer, and its CANCEL went to the lost address.
            (true, _)
                if leg == LegId::Inbound
                    && self.bridge.on_ack_missing(cx)
                    && !self.bridge.is_ack_lost(record) =>
            {
                cx.push(CallEvent::AckMissing(leg, Served::Invite));
            }
            _ => self.join.on_failure(cx, leg, status),
        }
        let is_joined = |id: &LegId| !commit.acked.contains(&Some(*id)) && status < 300;
        let mut ends = record.ends.into_iter().flatten().filter(|_| record.vacant_end().is_none());
        if commit.was_late_offer && record.phase == Phase::Confirmed {
            on_confirmed(cx, commit);
        } else if let Some(new) = ends.find(is_joined).filter(|_| !commit.was_late_offer) {
            self.liveness = Liveness::default();
            if record.leg(new).is_some_and(|leg| leg.ack.is_some()) {
                success::ack(cx, new, None);
            }
        }
        self.release_legs(cx, commit);
    }

    /// Acts on a committed step of a move.
    fn on_relocated(&mut self, cx: &mut Scope<'_>, leg: LegId, state: Relocation) {
        let record = cx.record;
        self.relocator.on_relocated(cx, leg, state);
        self.liveness.resume(cx);
        cx.leg(leg).leg.finish_reaching();
        if state == Relocation::Pending {
            return relocator::settle_invites(cx, leg);
        }
        relocated(cx, leg, state);
        if !state.has_failed() {
            return;
        }
        if let Some(dialog) = record.dialog(leg) {
            cx.leg(leg).leg.finish(RequestKind::Own(dialog.own_cseq));
        }
        let is_gone = |side: Side| {
            let state = record.end_leg(side).map(|leg| record.relocation_of(leg));
            state == Some(Relocation::Unreachable) && !self.liveness.is_up(side)
        };
        // The relay's packets show whether the peers of a relayed call are gone.
        if record.media.is_none() && Side::BOTH.into_iter().all(is_gone) {
            cx.push(CallEvent::Gone(leg, 408));
        }
    }

    fn on_admitted(&mut self, cx: &mut Scope<'_>) {
        let call = cx.record.call;
        let admission = &cx.record.admission;
        cx.out.event(Event::Admitted { call, trunk: admission.trunk.clone() });
        if !admission.permit.marks.is_empty() {
            cx.out.event(Event::Marked { call });
        }
        if cx.record.is_unroutable() {
            return;
        }
        if cx.now.since(admission.at) >= cx.env.options.timers.transaction_timeout_ms() {
            // The commit took longer than the caller's Timer B, so the caller has given up.
            let mut fail = outcome::canceled(CancelCause::Caller, cx.record.attempt);
            fail.cause = EndReason::AdmissionTimeout.cause(fail.cause.status);
            return outcome::fail(cx, fail, None);
        }
        bridge::send_trying(cx);
        self.dialer.start(cx);
    }

    /// Acts on the committed failure of a party that the call outlasts.
    fn on_dial_failed(&mut self, cx: &mut Scope<'_>, trigger: Option<CallEvent>, commit: &Commit) {
        self.dialer.settle(cx, trigger.as_ref());
        self.hangup.confirm(cx, trigger);
        self.release_legs(cx, commit);
        self.stop(cx);
    }

    /// Acts on the committed end of a call that was not answered.
    fn on_failed(&mut self, cx: &mut Scope<'_>, trigger: Option<CallEvent>, commit: &Commit) {
        self.dialer.settle(cx, trigger.as_ref());
        self.hangup.confirm(cx, trigger);
        self.release_legs(cx, commit);
        bridge::send_failure(cx, None);
        self.stop(cx);
    }

    /// Acts on the committed end of an answered call.
    fn on_ended(&mut self, cx: &mut Scope<'_>, trigger: Option<CallEvent>, commit: &Commit) {
        self.hangup.confirm(cx, trigger);
        self.reinvites.reject_held(cx, &mut self.relay, |_, _| true);
        reinvite::on_end(cx);
        self.release_legs(cx, commit);
        self.stop(cx);
    }

    /// Stops dialing and, if the call has ended, everything else.
    fn stop(&mut self, cx: &mut Scope<'_>) {
        self.leave_early_dialog(cx);
        self.dialer.stop(cx);
        if cx.is_finished() {
            self.liveness.stop(cx);
            self.doubts.stop(cx);
            join::on_end(cx);
            siprec::committed(cx, RecorderStep::Nothing);
            cx.legs.iter_mut().for_each(CallLeg::finish_reaching);
            interpreter::report_end(cx);
        }
    }

    /// Returns whether the callee may lack our ACK. Around a takeover, it may be waiting for its paced
    /// resend, or be lost as the address moves.
    fn is_ack_in_doubt(&self, cx: &Scope<'_>) -> bool {
        let timeout_ms = cx.env.options.timers.transaction_timeout_ms();
        self.has_moved_in_setup
            && cx.record.answer.as_ref().is_some_and(|answer| cx.now.since(answer.at) < timeout_ms)
    }

    /// Sends our committed re-INVITE. A callee that is being moved retransmits its 2xx to the lost
    /// address, so an ACK that it may lack is repeated first.
    fn on_offer(&self, cx: &mut Scope<'_>, to: LegId) {
        if relocation::is_moving(cx, to) && self.is_ack_in_doubt(cx) && self.may_ack(cx, to) {
            success::ack(cx, to, None);
        }
        cx.leg(to).leg.cseq_committed();
        join::send_offer(cx, to, None);
    }

    /// Sends the BYEs that a commit has made due. An ACK that is still missing goes first.
    fn release_legs(&mut self, cx: &mut Scope<'_>, commit: &Commit) {
        let record = cx.record;
        // The callee's next retransmission of its 2xx would come too late for a short call.
        let is_ack_in_doubt = self.is_ack_in_doubt(cx);
        for leg in record.legs.iter().rev().filter(|leg| leg.is_leaving()) {
            if commit.released.contains(&leg.id) {
                continue;
            }
            let is_acked = commit.acked.contains(&Some(leg.id)) || commit.notified == Some(leg.id);
            let is_repeated = is_ack_in_doubt && leg.state == LegState::Releasing;
            if leg.id != LegId::Inbound && (!is_acked || is_repeated) {
                success::ack(cx, leg.id, None);
            }
            if leg.state == LegState::Releasing {
                self.hangup.release(cx, leg.id, None);
            } else if record.answer.is_some() {
                cx.leg(leg.id).leg.forget(Served::Invite);
            }
        }
    }

    fn leave_early_dialog(&mut self, cx: &mut Scope<'_>) {
        if cx.record.answer.is_none() {
            self.bridge.forget_ringing();
            relay::leave_early_dialog(cx);
        }
    }

    /// Runs the timers that need no commit.
    pub(super) fn tick(&mut self, cx: &mut Scope<'_>) {
        self.dialer.tick(cx);
        self.bridge.tick(cx);
    }

    /// Returns when [`Handlers::tick`] has work.
    pub(super) fn next_timer(&self, record: &CallRecord) -> Option<Millis> {
        self.dialer.next_timer(record).into_iter().chain(self.bridge.next_timer()).min()
    }

    /// Returns when [`Handlers::act_on_deadline`] has work. Deadlines are absolute and derive from
    /// the record, so a takeover cannot lose them.
    pub(super) fn next_deadline(&self, record: &CallRecord) -> Option<Millis> {
        let answer = record.answer.iter().flat_map(|answer| [answer.end_by, answer.session_by]);
        let own = [
            self.dialer.next_deadline(record),
            self.liveness.next_deadline(record),
            self.doubts.next_deadline(),
            self.join.next_deadline(),
            answer::next_deadline(record),
            self.budget.next_deadline(record),
            self.transfers.next_deadline(),
            self.relocator.next_deadline(),
            self.script.next_deadline(record).filter(|_| !self.dialer.is_delayed()),
            self.orders.next_deadline(),
            self.recordings.next_deadline(),
            siprec::next_deadline(record),
            record.next_interim(),
        ];
        answer.chain(own).flatten().min()
    }

    /// Acts on the most urgent deadline that is due. Returns `false` if there is none.
    pub(super) fn act_on_deadline(&mut self, cx: &mut Scope<'_>) -> bool {
        if self.orders.accept(cx, &self.bridge) {
            return true;
        }
        if cx.record.step == Step(0) || cx.agenda.hold_until.is_some() {
            return false;
        }
        if cx.is_finished() {
            self.script.fetch(cx);
            return hangup::release_holds(cx);
        }
        if let Some((leg, request)) = self.reinvites.release(cx, &self.relay, &self.bridge) {
            self.forward(cx, leg, request);
            return true;
        }
        hangup::end_if_expired(cx, &mut self.liveness)
            || self.budget.act(cx, &mut self.liveness)
            || self.transfers.act(cx, &mut self.liveness)
            || self.relocator.act(cx, &self.bridge)
            || media::act(cx)
            || announcement::act(cx, &mut self.answerer)
            || self.dialer.act_on_deadline(cx)
            || self.run_script(cx)
            || self.recordings.act(cx, &self.bridge, &mut self.liveness)
            || self.commit_lazily(cx)
            || self.join.act(cx)
            || media::end_if_unusable(cx, &mut self.liveness)
            || siprec::act(cx)
            || self.orders.send_digit(cx)
            || self.liveness.act_on_deadline(cx)
            || self.doubts.act(cx)
            || hangup::record_interim(cx)
    }

    /// Runs the script, unless a limit delays the call. A redirect ends that delay.
    fn run_script(&mut self, cx: &mut Scope<'_>) -> bool {
        let is_redirected = !cx.record.targets.is_empty();
        (is_redirected || !self.dialer.is_delayed())
            && (self.answerer.act(cx) || self.script.act(cx, &mut self.liveness))
    }

    /// Schedules or proposes a change that a takeover may safely lose. It is skipped if the call has
    /// moved on by then. The time is aligned across all calls, so that their changes share one log
    /// entry.
    fn commit_lazily(&mut self, cx: &mut Scope<'_>) -> bool {
        let now = cx.now;
        let Some((change, then)) = self.lazy_change(cx) else {
            cx.agenda.lazy_commit_at.take_if(|at| *at <= now);
            return false;
        };
        let every = Millis::from(cx.env.options.lazy_commit_interval).0;
        let next = now
            .0
            .checked_div(every)
            .map_or(now, |at| Millis(at.saturating_add(2).saturating_mul(every)));
        let is_due = *cx.agenda.lazy_commit_at.get_or_insert(next) <= now;
        if is_due {
            cx.propose(change, then);
        }
        is_due
    }

    /// Returns the next change that awaits a lazy commit, and what follows it.
    fn lazy_change(&self, cx: &Scope<'_>) -> Option<(CallChange, Then)> {
        if let Some(ringing) = self.dialer.lazy_change(cx.record) {
            return Some((ringing, Then::Nothing));
        }
        if let Some(ack) = self.bridge.lazy_change(cx.record) {
            return Some((ack, Then::Confirm { ack: None }));
        }
        if let Some(reinvite) = self.reinvites.lazy_change(cx) {
            return Some(reinvite);
        }
        hangup::lazy_change(cx).map(|release| (release, Then::Nothing))
    }
}

fn offer_cseq(leg: &LegRecord) -> Option<u32> {
    leg.session.as_ref()?.offer_cseq
}

/// The count is 0 for a call without a dead leg, because an idle one does not see the addresses of
/// other calls change.
fn dead_addresses(env: &Environment, has_dead_leg: bool) -> u8 {
    let addresses = &env.addresses;
    let dead = addresses.lost.iter().filter(|address| has_dead_leg && addresses.is_dead(**address));
    u8::try_from(dead.count()).unwrap_or(u8::MAX)
}

fn has_dead_leg(cx: &Scope<'_>) -> bool {
    cx.record.legs.iter().any(|leg| {
        let path = leg.path().unwrap_or_else(|| cx.view(leg.id).invite_flow().into());
        cx.env.addresses.is_dead(path.flow.local)
    })
}

/// Reports the end or the failure that a committed change records, if any.
fn report(cx: &mut Scope<'_>, change: &CallChange, cdr: Option<CdrId>) {
    let call = cx.record.call;
    if let CallChange::End(end) = change {
        cx.out.event(Event::Ended { call, disposition: Disposition::Answered, by: end.by, cdr });
    } else if let CallChange::Fail(fail) = change {
        cx.out.event(Event::Ended { call, disposition: fail.disposition, by: fail.by, cdr });
    } else if let CallChange::DialFailed(fail) = change {
        cx.out.event(Event::NotReplaced { call, cause: fail.cause.clone() });
    } else if let CallChange::Script(step) = change {
        interpreter::report(cx, step);
    }
}

/// Stops retransmitting the 2xx, and sends the callee an ACK that has waited for the SDP answer.
fn on_confirmed(cx: &mut Scope<'_>, commit: &Commit) {
    if let Some(callee) = cx.record.opposite(LegId::Inbound).filter(|_| commit.was_late_offer) {
        success::ack(cx, callee, None);
    }
    cx.leg(LegId::Inbound).leg.forget(Served::Invite);
}

/// Ends the re-INVITEs of a call that a party has left. They would hold up the one that connects the
/// next party.
fn vacate(cx: &mut Scope<'_>, leg: LegId) {
    if cx.record.side_of(leg).is_some() && !reinvite::fail_pending(cx) {
        cx.leg(leg).leg.forget(Served::Reinvite);
    }
}

fn relocated(cx: &mut Scope<'_>, leg: LegId, outcome: Relocation) {
    let trunk = cx.view(leg).trunk().clone();
    cx.out.event(Event::Relocated { call: cx.record.call, trunk, outcome });
}

fn gave_up(cx: &mut Scope<'_>, what: Unconfirmed) {
    cx.out.event(Event::GaveUp { call: cx.record.call, what });
}
