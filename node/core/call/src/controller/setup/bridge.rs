//! Responds to the caller's INVITE with what the callee's targets send (RFC 3261 section 13).
//!
//! A provisional response with SDP, or a reliable one (RFC 3262), is committed before it is relayed.
//! The callee retransmits a reliable one until it is acknowledged, and each retransmission is
//! relayed, so there is no timer that a takeover could lose. We assign the RSeq, because toward the
//! caller the responses of all targets and forks form one sequence.

use std::time::Duration;

use bytes::Bytes;
use holdline_leg::header_policy::TimerRewrite;
use holdline_leg::reply::status_of;
use holdline_leg::{InviteResponse, Served};
use holdline_model::{
    Accepted, CallChange, CallRecord, CalleeAnswer, Early, LegId, LegState, Millis, Phase,
    ReliableProvisional, Relocation, Step, Target, limits, mutant,
};
use holdline_sip::message::{HeaderName, Message, Method, ParseError, ReceivedRequest};
use serde::{Deserialize, Serialize};

use super::outcome::is_superseded;
use super::own_response;
use crate::controller::scope::{CallEvent, Scope, Then, caller_tag, is_bridging};
use crate::{DropReason, session_timer};

const CALLER: LegId = LegId::Inbound;

/// The unreplicated state of the caller's INVITE.
#[derive(Debug, Default, Serialize, Deserialize)]
pub(crate) struct Bridge {
    /// The INVITE has no SDP.
    has_no_offer: bool,
    /// The call continues a redirected one.
    is_successor: bool,
    /// The caller has shown that it has the 2xx, which awaits a lazy commit.
    has_ack: bool,
    /// The caller has used its dialog since the answer.
    has_used_dialog: bool,
    /// A previous owner sent the 2xx.
    is_resumed: bool,
    /// The latest provisional response without SDP, with its target index. Its early dialog is
    /// committed when a request must be relayed in it.
    #[serde(with = "holdline_leg::absent")]
    ringing: Option<Box<(u16, Message)>>,
    /// When to relay the provisional responses that a previous owner committed.
    early_again_at: Option<Millis>,
}

impl Bridge {
    pub(crate) fn start(
        &mut self,
        cx: &mut Scope<'_>,
        invite: ReceivedRequest,
        is_successor: bool,
    ) {
        self.has_no_offer = !invite.message.has_sdp();
        self.is_successor = is_successor;
        cx.leg(CALLER).serve(Served::Invite, invite, None);
    }

    /// Continues responding where a previous owner stopped. Whether its last response arrived is
    /// not replicated, so that is sent again.
    pub(crate) fn recover(
        &mut self,
        cx: &mut Scope<'_>,
        invite: ReceivedRequest,
        resend_at: Millis,
    ) -> Result<(), ParseError> {
        let record = cx.record;
        self.start(cx, invite, false);
        if let Some(answer) = &record.answer {
            self.is_resumed = true;
            let success = Message::parse(answer.response.clone())?;
            if let Some(response) = compose(cx, answering_target(record), &success) {
                cx.leg(CALLER).resume_response(Served::Invite, response, answer.at, resend_at);
            }
        } else if cx.is_finished() {
            send_failure(cx, Some(resend_at));
        } else if record.own_early_dialog().is_some()
            || record.pending().any(|attempt| {
                record.early_of(attempt).is_some_and(|early| !early.response.is_empty())
            })
        {
            self.early_again_at = (!record.is_given_up()).then_some(resend_at);
        }
        Ok(())
    }

    pub(crate) const fn is_successor(&self) -> bool {
        self.is_successor
    }

    /// Returns whether the SDP offer is in the callee's 2xx, and the caller's ACK with the SDP
    /// answer is not yet committed.
    pub(crate) fn is_late_offer(&self, record: &CallRecord) -> bool {
        self.has_no_offer && record.phase == Phase::Answered
    }

    /// Returns whether the caller may still lack the 2xx.
    pub(crate) fn is_unacked(&self, record: &CallRecord) -> bool {
        record.phase == Phase::Answered && !self.has_ack
    }

    /// Returns whether the callee has our ACK, and the caller must still send its own or lose the call.
    pub(crate) fn expects_ack(&self, record: &CallRecord) -> bool {
        self.is_unacked(record) && !self.has_no_offer && !self.is_ack_lost(record)
    }

    /// Handles a retransmission of the INVITE.
    pub(crate) fn on_retransmission(&mut self, cx: &mut Scope<'_>, invite: &ReceivedRequest) {
        let wait = cx.agenda.caller_wait;
        let mut caller = cx.leg(CALLER);
        caller.leg.observe(invite.flow, &invite.message);
        caller.on_retransmission(Served::Invite, invite);
        let has_responded =
            caller.leg.served(Served::Invite).is_none_or(|transaction| transaction.has_responded());
        if cx.record.step == Step(0) && !cx.is_finished() {
            // Without a 100 the caller keeps retransmitting, so a new owner would still receive the
            // INVITE.
            cx.out.dropped(DropReason::Absorbed);
        } else if self.early_again_at.is_some() {
            self.relay_early_again(cx);
        } else if !has_responded {
            send_trying(cx);
        }
        if wait.has_lost_response(invite.message.arrived().unwrap_or(cx.now)) {
            cx.agenda.caller_wait.forget_responses();
        }
    }

    /// Switches to the INVITE that a caller has sent over a new connection, and repeats the
    /// responses. Most stacks treat that as a new transaction (RFC 3263 section 4.3), and ignore
    /// responses to the first.
    pub(crate) fn on_restart(&mut self, cx: &mut Scope<'_>, invite: ReceivedRequest) {
        let record = cx.record;
        cx.leg(CALLER).leg.observe(invite.flow, &invite.message);
        cx.leg(CALLER).serve(Served::Invite, invite, None);
        match &record.answer {
            None if cx.is_finished() => send_failure(cx, None),
            None if record.step == Step(0) => cx.out.dropped(DropReason::Absorbed),
            None => {
                send_trying(cx);
                self.relay_early_again(cx);
                if let Some((attempt, ringing)) =
                    self.ringing.as_deref().filter(|_| !record.is_given_up())
                {
                    relay_to_caller(cx, *attempt, ringing);
                }
            }
            Some(answer) => {
                if let Ok(success) = Message::parse(answer.response.clone()) {
                    self.on_answer(cx, &success);
                }
            }
        }
    }

    /// Relays a provisional response that needs no commit.
    pub(crate) fn relay_ringing(&mut self, cx: &mut Scope<'_>, attempt: u16, message: Message) {
        relay_to_caller(cx, attempt, &message);
        self.ringing = Some(Box::new((attempt, message)));
    }

    pub(crate) fn forget_ringing(&mut self) {
        self.ringing = None;
        self.early_again_at = None;
    }

    /// Returns the early dialog of a request if it is not yet in the record. Relayed requests are a
    /// function of the response that created it (section 12.1), so that must be committed first.
    pub(crate) fn early_to_commit(
        &self,
        record: &CallRecord,
        from: LegId,
        request: &Message,
    ) -> Option<Early> {
        let (attempt, ringing) = self.ringing.as_deref()?;
        let is_only_target = record.is_pending(*attempt) && record.round().len() == 1;
        let is_known = record.early_of(*attempt).is_some_and(|early| !early.response.is_empty());
        let is_new =
            is_only_target && !record.is_given_up() && !is_known && ringing.to().tag.is_some();
        (is_new && is_in_early_dialog(record, from, request, ringing)).then(|| Early {
            attempt: *attempt,
            status: status_of(ringing),
            response: ringing.bytes().clone(),
            rseq: None,
            ringing: Bytes::new(),
        })
    }

    /// Relays the committed 2xx, and retransmits it until the ACK arrives.
    pub(crate) fn on_answer(&mut self, cx: &mut Scope<'_>, success: &Message) {
        self.forget_ringing();
        relay_to_caller(cx, answering_target(cx.record), success);
    }

    /// Notes an in-dialog request, or a response to one. A PRACK refers to a provisional response, so
    /// it does not show that the 2xx has arrived.
    pub(crate) fn on_activity(&mut self, record: &CallRecord, from: LegId, method: &Method) {
        self.has_used_dialog |=
            from == CALLER && record.phase == Phase::Answered && *method != Method::Prack;
    }

    /// Handles the caller's ACK of the 2xx. Returns the change to commit at once, if there is one.
    pub(crate) fn ack_to_commit(
        &mut self,
        cx: &mut Scope<'_>,
        ack: &Message,
    ) -> Option<CallChange> {
        if self.is_late_offer(cx.record) {
            return Some(CallChange::AckSeen(if ack.has_sdp() {
                ack.bytes().clone()
            } else {
                Bytes::new()
            }));
        }
        // Safe to commit lazily: a new owner retransmits the 2xx and receives another ACK.
        self.mark_acked(cx);
        // If the switch has answered, its audio waits for this commit.
        self.lazy_change(cx.record).filter(|_| cx.record.vacant_end().is_some())
    }

    /// Records that the caller has the 2xx, as shown by its ACK or by a later message.
    pub(crate) fn mark_acked(&mut self, cx: &mut Scope<'_>) {
        if cx.record.phase == Phase::Answered && !self.has_no_offer {
            self.has_ack = true;
            cx.leg(CALLER).leg.forget(Served::Invite);
        }
    }

    /// Returns whether the caller is assumed to have the 2xx even if no ACK arrives. The ACK for a 2xx
    /// from a lost address goes to that address, however often it is repeated.
    pub(crate) fn is_ack_lost(&self, record: &CallRecord) -> bool {
        self.has_used_dialog
            || (self.is_resumed && record.relocation_of(CALLER) != Relocation::None)
    }

    /// Handles the timeout of the caller's ACK. Returns whether the call must end (section
    /// 13.3.1.4).
    pub(crate) fn on_ack_missing(&mut self, cx: &mut Scope<'_>) -> bool {
        if self.is_ack_lost(cx.record) {
            self.mark_acked(cx);
        }
        self.is_unacked(cx.record)
    }

    pub(crate) fn lazy_change(&self, record: &CallRecord) -> Option<CallChange> {
        (self.has_ack && record.phase == Phase::Answered).then(|| CallChange::AckSeen(Bytes::new()))
    }

    pub(crate) const fn next_timer(&self) -> Option<Millis> {
        self.early_again_at
    }

    pub(crate) fn tick(&mut self, cx: &mut Scope<'_>) {
        if self.early_again_at.is_some_and(|at| at <= cx.now) {
            self.relay_early_again(cx);
        }
    }

    /// Sends the committed provisional responses of all targets again, or our own.
    pub(crate) fn relay_early_again(&mut self, cx: &mut Scope<'_>) {
        let record = cx.record;
        self.early_again_at = None;
        if let Some(own) = own_response::early(record) {
            relay_to_caller(cx, Target::SWITCH, &own);
            self.early_again_at = own_response::resend_at(cx);
        }
        for attempt in record.pending().filter(|_| !record.is_given_up()) {
            let early =
                record.early_of(attempt).map(|early| Message::parse(early.response.clone()));
            if let Some(Ok(message)) = early {
                relay_to_caller(cx, attempt, &message);
            }
        }
    }
}

/// Returns the target whose 2xx the caller is sent.
fn answering_target(record: &CallRecord) -> u16 {
    record.opposite(CALLER).map_or(Target::SWITCH, |_| record.attempt)
}

/// Returns whether the record's INVITE is the caller's, and may still need a response from us.
pub(crate) fn is_responding(record: &CallRecord) -> bool {
    let is_unacked = record.answer.as_ref().is_none_or(|answer| !answer.response.is_empty());
    record.leg(CALLER).is_some() && is_unacked && !is_superseded(record)
}

/// Returns whether a request belongs to the early dialogs that a target's response has created.
pub(crate) fn is_in_early_dialog(
    record: &CallRecord,
    from: LegId,
    request: &Message,
    early: &Message,
) -> bool {
    match from {
        LegId::Inbound => request.to().tag == Some(&caller_tag(record, record.attempt, early)),
        LegId::Outbound(_) => request.from().tag == early.to().tag,
    }
}

pub(crate) fn send_trying(cx: &mut Scope<'_>) {
    if is_bridging(cx.record) {
        cx.leg(CALLER).respond_with(Served::Invite, 100);
        cx.agenda.caller_wait.on_response(cx.env, cx.now, false);
    }
}

/// Returns whether a provisional response must be committed before it is relayed.
pub(crate) fn needs_commit(cx: &Scope<'_>, attempt: u16, message: &Message) -> bool {
    message.has_sdp() || rseq_of(cx, attempt, message).is_some()
}

/// Handles a provisional response for which [`needs_commit`] holds.
pub(crate) fn on_early_media(cx: &mut Scope<'_>, attempt: u16, message: Message) {
    let record = cx.record;
    let leg = LegId::Outbound(attempt);
    let response = message.bytes().clone();
    if !record.is_pending(attempt) || record.is_given_up() {
        return;
    }
    let known = reliable(record, &message).map(|(_, known)| known);
    // The callee repeats an unreliable one to keep the call from timing out (section 13.3.1.1).
    if known.is_some() || record.early_of(attempt).is_some_and(|early| early.response == response) {
        if known.is_none_or(|known| !known.acked) {
            relay_to_caller(cx, attempt, &message);
        }
        return;
    }
    let rseq = rseq_of(cx, attempt, &message);
    let sent = record.leg(CALLER).map_or(0, |caller| caller.reliable().count());
    if (rseq.is_some() && sent >= limits::MAX_RELIABLE) || !cx.may_change(leg) {
        return cx.out.dropped(DropReason::QueueFull);
    }
    let early =
        Early { attempt, status: status_of(&message), response, rseq, ringing: Bytes::new() };
    cx.propose(CallChange::Early(early), Then::RelayEarly { attempt, response: message });
}

/// Relays a target's provisional response or 2xx to the caller.
pub(crate) fn relay_to_caller(cx: &mut Scope<'_>, attempt: u16, message: &Message) {
    if let Some(response) = compose(cx, attempt, message) {
        cx.leg(CALLER).respond(Served::Invite, response);
        cx.agenda.caller_wait.on_response(cx.env, cx.now, true);
    }
}

/// Builds the change that answers the caller with a target's 2xx.
pub(crate) fn answer(cx: &Scope<'_>, callee: Accepted, success: &Message) -> Option<CallChange> {
    let record = cx.record;
    let invite = invite_of(cx)?;
    let tag = caller_tag(record, callee.attempt, success);
    let caller = cx.view(CALLER).inbound_dialog(invite, &tag, cx.env.hosts());
    let longest =
        record.terms().map_or(cx.env.options.max_call_duration, |terms| terms.max_duration);
    let longest = if mutant::is("hangs-up") { Some(Duration::from_millis(400)) } else { longest };
    let timer = session_timer::to_caller(record, invite, success);
    let session_by = session_timer::expiry(record, cx.now, timer, success);
    let end_by = longest.map(|limit| cx.now + limit);
    Some(CallChange::Answer(Box::new(CalleeAnswer { callee, caller, end_by, session_by })))
}

/// Sends the caller the final response of a failed call: the callee's if there is one, otherwise
/// our own.
pub(crate) fn send_failure(cx: &mut Scope<'_>, resend_at: Option<Millis>) {
    let record = cx.record;
    let Some((end, invite)) = record.end.as_ref().zip(invite_of(cx)) else { return };
    if is_superseded(record) {
        // The successor call has taken over the transaction.
        return cx.leg(CALLER).leg.forget(Served::Invite);
    }
    let content = Message::parse(end.response.clone()).ok();
    let content = content.as_ref();
    // Use the same tag as in this callee's provisional responses (section 8.2.6.2).
    let tag = content.map_or_else(
        || record.identifiers().caller_tag(),
        |failure| caller_tag(record, record.attempt, failure),
    );
    let timer = content
        .map_or(TimerRewrite::Keep, |failure| session_timer::to_caller(record, invite, failure));
    let response =
        InviteResponse { status: end.cause.status, tag: &tag, content, rseq: None, timer };
    let mut caller = cx.leg(CALLER);
    match (caller.invite_response(response), resend_at) {
        (Some(response), Some(at)) => caller.resume_response(Served::Invite, response, end.at, at),
        (Some(response), None) => caller.respond(Served::Invite, response),
        (None, _) => {}
    }
}

/// Handles the ACK of our final response. Returns whether a BYE has been waiting for it.
pub(crate) fn on_ack(cx: &mut Scope<'_>, ack: ReceivedRequest) -> bool {
    let mut caller = cx.leg(CALLER);
    let was_awaited =
        caller.leg.served(Served::Invite).is_some_and(|transaction| transaction.awaits_ack());
    caller.on_ack(Served::Invite);
    match cx.record.phase {
        // There is no 2xx to acknowledge yet (section 13.2.2.4).
        Phase::Inviting => cx.out.dropped(DropReason::StrayAck),
        Phase::Answered => {
            cx.agenda.caller_wait.on_ack(ack.message.arrived().unwrap_or(cx.now));
            cx.push(CallEvent::Request(CALLER, ack));
        }
        Phase::Confirmed | Phase::Finished => {}
    }
    was_awaited && cx.record.leg(CALLER).is_some_and(|leg| leg.state == LegState::Releasing)
}

fn invite_of<'a>(cx: &'a Scope<'_>) -> Option<&'a Message> {
    Some(&cx.state(CALLER)?.served(Served::Invite)?.request.message)
}

/// Composes the caller's copy of a response that creates a dialog.
fn compose(cx: &mut Scope<'_>, attempt: u16, message: &Message) -> Option<Bytes> {
    let record = cx.record;
    let response = InviteResponse {
        status: status_of(message),
        tag: &caller_tag(record, attempt, message),
        content: Some(message),
        rseq: reliable(record, message).map(|(rseq, _)| rseq),
        timer: session_timer::to_caller(record, invite_of(cx)?, message),
    };
    cx.leg(CALLER).invite_response(response)
}

/// Looks up a committed reliable provisional response, and returns it with our RSeq for it.
fn reliable<'a>(
    record: &'a CallRecord,
    message: &Message,
) -> Option<(u32, &'a ReliableProvisional)> {
    record.leg(CALLER)?.reliable().find(|(_, known)| known.response == message.bytes())
}

/// Returns the RSeq of a provisional response that is to be relayed reliably. The caller must
/// support `100rel`, and the target must not be one of several parallel ones, which are not offered
/// it.
fn rseq_of(cx: &Scope<'_>, attempt: u16, response: &Message) -> Option<u32> {
    let rseq = response.rseq().filter(|_| !cx.record.is_branch(attempt))?;
    let lists = |message: &Message, name| {
        message.list(name).iter().any(|option| option.eq_ignore_ascii_case("100rel"))
    };
    let invite = invite_of(cx)?;
    let is_supported = lists(invite, HeaderName::Supported) || lists(invite, HeaderName::Require);
    (is_supported && lists(response, HeaderName::Require)).then_some(rseq)
}
