//! Relays in-dialog requests between the two ends of a call, and the responses to those that are
//! not INVITEs.
//!
//! A relayed request is a function of the committed dialogs and the received request, so it needs no
//! commit. Its sender retransmits until it gets a response, and any owner of the call relays an
//! identical request. Only these are committed: the effect of a 2xx to an UPDATE or PRACK, CSeq
//! numbers that run too far ahead, the new number of a request that is retried with credentials,
//! and the relay's own SDP.
//!
//! Crossing offers in UPDATEs (RFC 3311 section 5.2) are left to the endpoints, which know their own
//! offer state even across a takeover.
//!
//! Invariant: the CSeq number of a relayed request is at most [`limits::CSEQ_AHEAD`] above the
//! committed one.

use holdline_leg::dialog::address;
use holdline_leg::digest::is_challenge;
use holdline_leg::reply::{self, ErrorResponse, status_of};
use holdline_leg::{Content, Request, RequestKind, Served, ServerTransaction};
use holdline_model::{
    CallChange, CallRecord, Dialog, Exchange, LegId, LegRecord, LocalRequest, Millis, NewTarget,
    Notice, Phase, Pracked, Sdp, Updated, limits,
};
use holdline_routing::{TrunkRole, Trust};
use holdline_sip::header::event::event_package;
use holdline_sip::message::{HeaderName, Message, Method, ReceivedRequest};
use serde::{Deserialize, Serialize};

use super::join::finish_offer;
use super::offers;
use crate::controller::scope::{
    CallEvent, NO_DIALOG, OVERLAPPING, Relayed, Scope, TOO_MANY, Then, callee_dialog,
    early_response, relocation,
};
use crate::controller::setup::bridge::is_in_early_dialog;
use crate::rejection::Rejection;
use crate::transfer::replaces;
use crate::{DropReason, RejectReason, session_timer};

/// How many rejected requests a call remembers, to handle their retransmissions and responses to
/// copies that a previous owner relayed.
const MAX_REJECTED: usize = 8;

/// How many CSeq numbers at the top of each dialog's range are reserved for our own requests.
const RESERVED_CSEQS: u32 = 1 << 16;

/// Event packages that only report state and do not control the device (RFC 3515, RFC 4235, RFC
/// 4575, RFC 4730, RFC 3842, RFC 3856).
const INFORMING: [&str; 7] =
    ["refer", "dialog", "conference", "kpml", "message-summary", "presence", "telephone-event"];

/// The sender, CSeq number and response of recently rejected requests, newest first.
pub(crate) type RejectedRequests = Vec<(LegId, u32, ErrorResponse)>;

/// The unreplicated state of relaying.
#[derive(Debug, Default, Serialize, Deserialize)]
pub(crate) struct Relay {
    /// A response has static text, which cannot be decoded. An idle call keeps these as they are.
    #[serde(skip)]
    pub(crate) rejected: RejectedRequests,
    /// When this owner took the call over.
    taken_over_at: Option<Millis>,
}

impl Relay {
    pub(crate) const fn taken_over(&mut self, now: Millis) {
        self.taken_over_at = Some(now);
    }

    /// Returns how long ago this owner took the call over, in milliseconds.
    pub(crate) fn since_takeover(&self, now: Millis) -> Option<u64> {
        self.taken_over_at.map(|at| now.since(at))
    }

    /// Returns whether a request may be the retransmission of one that a previous owner relayed
    /// without a commit. That is possible for 64 × T1 after a takeover.
    pub(crate) fn may_predate_takeover(&self, cx: &Scope<'_>, from: LegId, cseq: u32) -> bool {
        let timeout_ms = cx.env.options.timers.transaction_timeout_ms();
        self.since_takeover(cx.now).is_some_and(|ms| ms < timeout_ms)
            && cx.record.dialog(from).is_none_or(|dialog| cseq > dialog.remote_cseq)
    }

    /// Returns whether this owner has rejected the request that is relayed with this number.
    pub(crate) fn has_rejected(&self, record: &CallRecord, to: LegId, sent_cseq: u32) -> bool {
        let sent = |cseq| record.dialog(to).map(|dialog| dialog.relayed_cseq(cseq));
        self.rejected.iter().any(|(from, cseq, _)| *from != to && sent(*cseq) == Some(sent_cseq))
    }

    /// Handles a retransmitted request. Returns `false` if the request is new.
    pub(crate) fn absorb_retransmission(
        &self,
        cx: &mut Scope<'_>,
        from: LegId,
        request: &ReceivedRequest,
    ) -> bool {
        let message = &request.message;
        let cseq = request.message.cseq().number;
        if is_superseded(cx, from, message) {
            return true;
        }
        if let Some((.., error)) =
            self.rejected.iter().find(|rejection| (rejection.0, rejection.1) == (from, cseq))
        {
            // Repeat the rejection even if its cause is gone, because the sender may have it.
            cx.out.reply(request, error.status(), reply::reject(message, request.flow, *error));
            return true;
        }
        let is_invite = *message.method() == Method::Invite;
        let key = if is_invite { Served::Reinvite } else { Served::Other(cseq) };
        let session = cx.record.leg(from).and_then(|leg| leg.session.as_deref());
        let mut committed = session
            .into_iter()
            .flat_map(|session| session.reinvite.iter().chain(&session.previous));
        let committed = committed.find(|reinvite| is_invite && reinvite.exchange.cseq == cseq);
        let mut leg = cx.leg(from);
        let is_same = |transaction: &&ServerTransaction<Relayed>| {
            transaction.cseq() == cseq
                && transaction.request.message.method() == message.method()
                && (is_invite
                    || transaction.request.message.top_via().branch == message.top_via().branch)
        };
        match leg.leg.served(key).filter(is_same).map(ServerTransaction::is_pending) {
            Some(true) if committed.is_some() => leg.respond_with(key, 100),
            Some(_) => leg.on_retransmission(key, request),
            // A late copy of a completed re-INVITE is absorbed.
            None => return committed.is_some_and(|reinvite| !reinvite.is_pending()),
        }
        true
    }

    /// Checks the CSeq number of a new request (RFC 3261 section 12.2.2), and remembers it.
    pub(crate) fn check_order(
        &self,
        cx: &mut Scope<'_>,
        from: LegId,
        request: &Message,
    ) -> Option<Rejection> {
        let cseq = request.cseq().number;
        let seen = cx.leg(from).leg.peer.seen_cseq;
        let to =
            cx.record.opposite(from).filter(|_| cseq > seen && *request.method() != Method::Bye);
        // The numbers at the top of the other dialog's range must remain for our BYE.
        if to
            .and_then(|to| cx.dialog(to))
            .is_some_and(|dialog| dialog.relayed_cseq(cseq) > Dialog::MAX_CSEQ - RESERVED_CSEQS)
        {
            return Some(RejectReason::BadRequest.with(ErrorResponse::BadRequest("CSeq too high")));
        }
        cx.leg(from).leg.peer.seen_cseq = seen.max(cseq);
        // Two requests with one number would be relayed with one number, and their responses could
        // not be told apart. A BYE is not relayed by its number, and must always end the call.
        let method = request.method();
        let mut served = cx.state(from).into_iter().flat_map(|leg| leg.all_served());
        let is_reused = *method != Method::Bye
            && served.any(|transaction| {
                transaction.cseq() == cseq && transaction.request.message.method() != method
            });
        let is_old = is_reused || (cseq < seen && !self.may_predate_takeover(cx, from, cseq));
        is_old.then_some(RejectReason::OldCSeq.with(ErrorResponse::InternalError))
    }

    /// Relays a request other than INVITE, queues it behind a commit, or rejects it.
    pub(crate) fn on_request(&mut self, cx: &mut Scope<'_>, from: LegId, request: ReceivedRequest) {
        if let Some(rejection) = check(cx, from, &request.message) {
            self.reject(cx, from, &request, rejection);
        } else if must_wait(cx, from, &request.message) {
            cx.push(CallEvent::Request(from, request));
        } else {
            self.send(cx, from, request);
        }
    }

    /// Relays a request that has passed all checks.
    pub(crate) fn send(&mut self, cx: &mut Scope<'_>, from: LegId, request: ReceivedRequest) {
        match cx.record.opposite(from).and_then(|to| Some((to, cx.dialog(to)?))) {
            // Checked here, because a request that has waited for a commit may skip `check`.
            Some((to, _)) if is_unbilled_message(cx, from, to, &request.message) => {
                let rejection = RejectReason::OutOfReach.with(ErrorResponse::Forbidden);
                self.reject(cx, from, &request, rejection);
            }
            Some((to, dialog)) => match offers::commit_first(cx, from, to, &dialog, &request) {
                Ok(true) => start(cx, from, to, &dialog, request, None, None),
                Ok(false) => {}
                Err(rejection) => self.reject(cx, from, &request, rejection),
            },
            // The dialog ended while the request waited for a commit.
            None => self.reject(cx, from, &request, NO_DIALOG),
        }
    }

    /// Rejects a request instead of relaying it, and remembers the response for retransmissions.
    pub(crate) fn reject(
        &mut self,
        cx: &mut Scope<'_>,
        from: LegId,
        request: &ReceivedRequest,
        rejection: Rejection,
    ) {
        self.rejected.insert(0, (from, request.message.cseq().number, rejection.error));
        self.rejected.truncate(MAX_REJECTED);
        cx.out.reject(request, rejection);
    }
}

/// Returns whether a re-INVITE has waited in the cluster while its sender went on to another re-INVITE or
/// to a BYE. Its transaction is then over (section 14.1), and a 500 would contradict the response that
/// an earlier copy got.
fn is_superseded(cx: &Scope<'_>, from: LegId, request: &Message) -> bool {
    let t1_ms = u64::from(cx.env.options.timers.t1_ms());
    let has_waited = request.arrived().is_some_and(|at| cx.now.since(at) >= t1_ms);
    let state = cx.state(from);
    let served = state.and_then(|leg| leg.served(Served::Reinvite)).map(ServerTransaction::cseq);
    let committed =
        cx.record.leg(from).and_then(LegRecord::reinvite).map(|reinvite| reinvite.exchange.cseq);
    let last = state.filter(|_| cx.is_finished()).map(|leg| leg.peer.seen_cseq);
    has_waited
        && *request.method() == Method::Invite
        && served.max(committed).max(last) > Some(request.cseq().number)
}

/// Runs the checks common to all relayed requests.
pub(crate) fn check_dialogs(cx: &Scope<'_>, from: LegId, request: &Message) -> Option<Rejection> {
    let record = cx.record;
    if request.max_forwards() == Some(0) {
        return Some(RejectReason::TooManyHops.with(ErrorResponse::TooManyHops));
    }
    if reply::has_bad_extension(request) {
        return Some(RejectReason::BadExtension.with(ErrorResponse::BadExtension));
    }
    // The sender would end the call when such a request times out.
    let is_unreachable = |to| relocation::is_unreachable(cx, to);
    if matches!(request.method(), Method::Invite | Method::Update)
        && record.opposite(from).is_some_and(is_unreachable)
    {
        return Some(OVERLAPPING);
    }
    // The party that is to receive it is still being dialed.
    if record.vacant_end().is_some() {
        return Some(OVERLAPPING);
    }
    if record.phase == Phase::Inviting {
        // The tag created an early dialog (section 12.1), but it may be one that only a previous
        // owner saw, or one of several. That is resolved soon, so have the sender retry.
        let early = early_response(record).filter(|_| record.round().len() == 1);
        let is_known = early.is_some_and(|early| is_in_early_dialog(record, from, request, &early));
        return (!is_known).then_some(OVERLAPPING);
    }
    record.answer.is_none().then_some(NO_DIALOG)
}

fn check(cx: &mut Scope<'_>, from: LegId, request: &Message) -> Option<Rejection> {
    if let Some(rejection) = check_dialogs(cx, from, request) {
        return Some(rejection);
    }
    if *request.method() == Method::Notify && !may_notify(cx, from, request) {
        return Some(RejectReason::BadRequest.with(ErrorResponse::BadEvent));
    }
    let names_a_number = request
        .header(HeaderName::ReferTo)
        .is_some_and(|header| replaces::dialog_in(header).is_none());
    if names_a_number && cx.record.opposite(from).is_some_and(|to| !cx.may_direct(from, to)) {
        return Some(RejectReason::OutOfReach.with(ErrorResponse::Forbidden));
    }
    let is_change =
        *request.method() == Method::Update || cseq_to_commit(cx.record, from, request).is_some();
    if (cx.record.answer.is_none() && runs_ahead(cx.record, from, request))
        || (is_change && !cx.may_change(from))
    {
        return Some(TOO_MANY);
    }
    make_room(cx)
}

/// Returns whether a customer sends a carrier something that call setup does not need, before the
/// answer from which the call is billed. A carrier that accepts messages outside a call is exempt.
fn is_unbilled_message(cx: &Scope<'_>, from: LegId, to: LegId, request: &Message) -> bool {
    let trunk = |leg| cx.env.routing.trunk(cx.record.trunk_of(leg)?);
    let carrier = |leg| trunk(leg).filter(|trunk| trunk.role == TrunkRole::Carrier);
    cx.record.phase == Phase::Inviting
        && !matches!(request.method(), Method::Invite | Method::Update | Method::Info)
        && carrier(from).is_none()
        && carrier(to).is_some_and(|trunk| !trunk.policy.accepts_messages)
}

/// Returns whether a peer may send this NOTIFY. Phones treat some events as commands, such as
/// auto-answer or reboot, so only trusted trunks may send events outside [`INFORMING`].
fn may_notify(cx: &Scope<'_>, from: LegId, request: &Message) -> bool {
    let event = event_package(request).unwrap_or_default();
    INFORMING.iter().any(|known| event.eq_ignore_ascii_case(known))
        || cx.env.routing.trust_in(cx.record, cx.view(from).trunk()) == Trust::Internal
}

/// Returns whether a CSeq number is too far above the INVITE's to be relayed in an early dialog.
fn runs_ahead(record: &CallRecord, from: LegId, request: &Message) -> bool {
    from == LegId::Inbound
        && request.cseq().number.saturating_sub(record.admission.cseq) > limits::CSEQ_AHEAD
}

/// Frees an entry for one more relayed request, or returns the rejection if none can be freed.
fn make_room(cx: &mut Scope<'_>) -> Option<Rejection> {
    // Out of memory, the call keeps working but relays one request at a time.
    let (limit, reason) = match cx.env.capacity.is_full() {
        true => (1, RejectReason::NoCapacity),
        false => (cx.env.options.max_relayed.get(), RejectReason::TooManyRequests),
    };
    let all = requests(cx);
    let excess = (all.len() + 1).saturating_sub(limit);
    // A completed request is kept only for retransmissions.
    let completed: Vec<_> =
        all.into_iter().filter(|(.., is_pending)| !is_pending).take(excess).collect();
    for (leg, key, _) in &completed {
        cx.leg(*leg).leg.forget(*key);
    }
    (completed.len() < excess).then_some(reason.with(ErrorResponse::Overlapping))
}

/// Returns the received requests other than INVITEs, each with whether it is pending.
fn requests(cx: &Scope<'_>) -> Vec<(LegId, Served, bool)> {
    let all = cx.legs.iter().flat_map(|leg| {
        leg.all_served()
            .iter()
            .map(|transaction| (leg.id, transaction.key, transaction.is_pending()))
    });
    all.filter(|(_, key, _)| matches!(key, Served::Other(_))).collect()
}

/// Returns whether a request must be queued: its CSeq number needs a commit, or it must follow a
/// request of ours whose number is being committed.
pub(crate) fn must_wait(cx: &Scope<'_>, from: LegId, request: &Message) -> bool {
    let is_reserving = match cx.agenda.proposal.as_ref().map(|proposal| &proposal.command.change) {
        Some(
            CallChange::LocalRequest(request)
            | CallChange::DigitSent(Some(request))
            | CallChange::Notify(Notice { request, .. }),
        ) => request.to != from,
        // A hold changes the SDP that is relayed.
        Some(CallChange::Ordered(_)) => request.has_sdp(),
        // These also decide whether an INVITE is in progress, and who the other end is.
        Some(CallChange::Offer(_) | CallChange::OfferAnswered(_)) => true,
        Some(_) | None => false,
    };
    is_reserving
        || offers::has_earlier(cx, from, request.cseq().number)
        || cseq_to_commit(cx.record, from, request).is_some()
}

/// Returns the change that must be committed before a request with a high CSeq number is relayed.
pub(crate) fn cseq_to_commit(
    record: &CallRecord,
    from: LegId,
    request: &Message,
) -> Option<CallChange> {
    let to = record
        .opposite(from)
        .filter(|_| matches!(record.phase, Phase::Answered | Phase::Confirmed))?;
    let dialog = record.dialog(to)?;
    let cseq = request.cseq().number;
    let sent_cseq = dialog.relayed_cseq(cseq);
    let is_ahead = sent_cseq > dialog.local_cseq.saturating_add(limits::CSEQ_AHEAD);
    is_ahead.then_some(CallChange::CseqAdvanced(Exchange { from, cseq, to, sent_cseq }))
}

/// Relays a request in `dialog`, and keeps it until its sender stops retransmitting. `rseq` is the
/// callee's RSeq for a PRACK.
pub(crate) fn start(
    cx: &mut Scope<'_>,
    from: LegId,
    to: LegId,
    dialog: &Dialog,
    request: ReceivedRequest,
    rseq: Option<u32>,
    resend_at: Option<Millis>,
) {
    let is_invite = *request.message.method() == Method::Invite;
    let cseq = request.message.cseq().number;
    let note = Relayed {
        to,
        sent_cseq: dialog.relayed_cseq(cseq),
        rseq,
        authorization: None,
        is_canceled: false,
    };
    transmit(cx, from, dialog, &request.message, &note, resend_at);
    cx.leg(from).serve(
        if is_invite { Served::Reinvite } else { Served::Other(cseq) },
        request,
        Some(note),
    );
}

fn transmit(
    cx: &mut Scope<'_>,
    from: LegId,
    dialog: &Dialog,
    message: &Message,
    note: &Relayed,
    resend_at: Option<Millis>,
) {
    let kind = RequestKind::Relayed(note.sent_cseq);
    let to = cx.view(note.to);
    let mut request = Request::new(kind, message.method().clone(), Content::Relayed(message));
    request.authorization.clone_from(&note.authorization);
    if let Some(rseq) = note.rseq {
        request
            .fields
            .push((HeaderName::RAck, format!("{rseq} {} INVITE", to.invite_cseq()).into()));
    }
    if let Some((value, source)) =
        message.header(HeaderName::ReferTo).and_then(|header| Some((header, cx.dialog(from)?)))
    {
        let there = cx.view(from).contact(&source);
        let here = to.contact(dialog);
        let value = match cx.may_direct(from, to.id) {
            true => replaces::refer_to(value, &there, &here),
            // The sender may refer only to one of our dialogs, which is then reached at our address.
            false => {
                let named = replaces::dialog_in(value).unwrap_or_default();
                format!("{}?{named}>", here.to_string().trim_end_matches('>')).into()
            }
        };
        request.fields.push((HeaderName::ReferTo, value));
    }
    cx.leg(to.id).send(dialog, request, resend_at);
}

/// Handles a PRACK, which is relayed to the fork that sent the provisional response (RFC 3262).
pub(crate) fn on_prack(cx: &mut Scope<'_>, from: LegId, request: ReceivedRequest) {
    let record = cx.record;
    let rack = request
        .message
        .rack()
        .filter(|rack| rack.method == Method::Invite && rack.cseq == record.admission.cseq);
    let known =
        rack.and_then(|rack| record.leg(from)?.reliable().find(|(ours, _)| *ours == rack.rseq));
    let dialog = known.and_then(|(_, provisional)| {
        callee_dialog(
            record,
            provisional.attempt,
            &Message::parse(provisional.response.clone()).ok()?,
            cx.env.hosts(),
        )
    });
    // It matches no reliable provisional response (section 3).
    let Some(((_, known), dialog)) = known.zip(dialog) else {
        return cx.out.reject(&request, NO_DIALOG);
    };
    let to = LegId::Outbound(known.attempt);
    if record.leg(to).is_none_or(|leg| leg.is_leaving()) {
        // That target is gone. Respond locally to stop the caller's retransmissions.
        return cx.reply_ok(&request);
    }
    if offers::has_earlier(cx, from, request.message.cseq().number) {
        return cx.push(CallEvent::Request(from, request));
    }
    let rejection =
        runs_ahead(record, from, &request.message).then_some(TOO_MANY).or_else(|| make_room(cx));
    match rejection.map_or_else(|| offers::commit_first(cx, from, to, &dialog, &request), Err) {
        Ok(true) => start(cx, from, to, &dialog, request, Some(known.rseq), None),
        Ok(false) => {}
        Err(rejection) => cx.out.reject(&request, rejection),
    }
}

/// Returns the pending request that was relayed with this number, and its legs and numbers.
pub(crate) fn source<'a>(
    cx: &'a Scope<'_>,
    to: LegId,
    sent_cseq: u32,
) -> Option<(Exchange, &'a ServerTransaction<Relayed>)> {
    cx.legs.iter().find_map(|leg| {
        let is_it = |note: &Relayed| (note.to, note.sent_cseq) == (to, sent_cseq);
        let served = leg.all_served().iter().find(|transaction| {
            transaction.is_pending() && transaction.note.as_ref().is_some_and(is_it)
        })?;
        Some((Exchange { from: leg.id, cseq: served.cseq(), to, sent_cseq }, served))
    })
}

/// Handles the final response to a relayed request other than INVITE. Provisional ones are not
/// relayed (RFC 4320).
pub(crate) fn on_response(cx: &mut Scope<'_>, to: LegId, sent_cseq: u32, response: Message) {
    let status = status_of(&response);
    let is_update = *response.method() == Method::Update;
    if is_challenge(status) || (status < 300 && (is_update || *response.method() == Method::Prack))
    {
        return cx.push(CallEvent::Response(to, RequestKind::Relayed(sent_cseq), response));
    }
    relay_response(cx, to, sent_cseq, &response);
    if is_update && matches!(status, 481 | 408) {
        cx.push(CallEvent::Gone(to, status));
    }
}

/// Proposes the effect of a challenge, or of a 2xx to an UPDATE or PRACK. A response without an
/// effect is relayed at once.
pub(crate) fn commit_response(cx: &mut Scope<'_>, to: LegId, sent_cseq: u32, response: Message) {
    let record = cx.record;
    let change = match source(cx, to, sent_cseq).filter(|_| !cx.is_finished()) {
        None => None,
        Some(_) if status_of(&response) >= 300 => {
            if let Some(change) = renumbering(cx, to, sent_cseq, &response) {
                return cx.propose(change, Then::Renumber { to, sent_cseq, response });
            }
            None
        }
        Some((exchange, served)) => {
            let request = &served.request.message;
            let sdp = [request, &response].map(|message| Sdp::in_message(message.bytes()));
            if *request.method() == Method::Update {
                let (targets, session_by) = refreshed(cx, exchange, &served.request, &response);
                Some(CallChange::Updated(Box::new(Updated { exchange, targets, sdp, session_by })))
            } else {
                let mut sent = record.leg(exchange.from).into_iter().flat_map(|leg| leg.reliable());
                let rack = request.rack().filter(|rack| {
                    !sent.any(|(ours, provisional)| ours == rack.rseq && provisional.acked)
                });
                rack.map(|rack| CallChange::Pracked(Box::new(Pracked { rseq: rack.rseq, sdp })))
            }
        }
    };
    match change {
        Some(change) => cx.propose(change, Then::RelayResponse { to, sent_cseq, response }),
        None => relay_response(cx, to, sent_cseq, &response),
    }
}

/// Returns what the 2xx to a target refresh request changes: the remote targets of the sender and
/// the recipient (section 12.2), and the expiry of the session.
pub(crate) fn refreshed(
    cx: &Scope<'_>,
    Exchange { from, to, .. }: Exchange,
    request: &ReceivedRequest,
    response: &Message,
) -> ([Option<NewTarget>; 2], Option<Millis>) {
    let targets = [
        cx.new_target(from, &request.message, Some(request.flow)),
        cx.new_target(to, response, None),
    ];
    let timer = session_timer::within(cx.record, &request.message, response);
    (targets, session_timer::expiry(cx.record, cx.now, timer, response))
}

/// Gives up a relayed request, and tells its sender to retry. Unlike a timeout, that leaves the
/// dialog intact (RFC 5057). Returns `false` if the request is not pending.
pub(crate) fn fail(cx: &mut Scope<'_>, to: LegId, sent_cseq: u32) -> bool {
    let failure = source(cx, to, sent_cseq).and_then(|(_, served)| {
        let ReceivedRequest { flow, message } = &served.request;
        Message::parse(reply::reject(message, *flow, ErrorResponse::Overlapping)).ok()
    });
    let (Some(failure), kind) = (failure, RequestKind::Relayed(sent_cseq)) else { return false };
    cx.leg(to).leg.finish(kind);
    if *failure.method() == Method::Invite {
        cx.push(CallEvent::Response(to, kind, failure));
    } else {
        relay_response(cx, to, sent_cseq, &failure);
    }
    true
}

/// Relays a response to the sender of the request.
pub(crate) fn relay_response(cx: &mut Scope<'_>, to: LegId, sent_cseq: u32, response: &Message) {
    let composed = source(cx, to, sent_cseq).and_then(|(Exchange { from, .. }, served)| {
        Some((from, served.key, compose_response(cx, from, &served.request, response)?))
    });
    match composed {
        Some((from, key, bytes)) => cx.leg(from).respond(key, bytes),
        None => cx.out.dropped(DropReason::StrayResponse),
    }
}

pub(crate) fn compose_response(
    cx: &Scope<'_>,
    from: LegId,
    request: &ReceivedRequest,
    content: &Message,
) -> Option<bytes::Bytes> {
    let timer = session_timer::within(cx.record, &request.message, content);
    Some(cx.view(from).relayed_response(&*cx.dialog(from)?, request, content, timer))
}

/// Returns the change that gives a challenged request a new CSeq number for its retry. The retry is
/// a function of the challenge, which the trunk repeats to any owner.
///
/// Returns `None` if we cannot respond to the challenge, a later request has been relayed since, or
/// the dialog is early and has no spare numbers.
pub(crate) fn renumbering(
    cx: &mut Scope<'_>,
    to: LegId,
    sent_cseq: u32,
    response: &Message,
) -> Option<CallChange> {
    let (exchange, _) = source(cx, to, sent_cseq)?;
    authorization(cx, to, sent_cseq, response)?;
    let next = cx.next_request(to);
    // Shift the numbering after the preceding request, so that the challenged one is renumbered too.
    let request = LocalRequest {
        to,
        cseq: next.cseq.saturating_sub(1),
        seen: exchange.cseq.saturating_sub(1),
    };
    let is_last = exchange.cseq >= next.seen && cx.record.opposite(to) == Some(exchange.from);
    (is_last && cx.may_change(to)).then_some(CallChange::LocalRequest(request))
}

fn authorization(cx: &Scope<'_>, to: LegId, sent_cseq: u32, response: &Message) -> Option<String> {
    let note = source(cx, to, sent_cseq)?.1.note.as_ref().filter(|note| !note.is_canceled)?;
    let uri = address(cx.record.dialog(to)?).uri;
    cx.view(to).authorize(&cx.env.routing, response, uri, note.authorization.as_deref())
}

/// Acts on a committed shift of the CSeq numbers: finishes the request to which `response` belongs,
/// and retries it if that was a challenge.
pub(crate) fn on_renumbered(cx: &mut Scope<'_>, to: LegId, sent_cseq: u32, response: &Message) {
    cx.leg(to).leg.cseq_committed();
    if *response.method() == Method::Invite {
        finish_offer(cx, to, RequestKind::Relayed(sent_cseq), response);
    }
    let authorization = authorization(cx, to, sent_cseq, response);
    let Some(((exchange, served), dialog)) = source(cx, to, sent_cseq).zip(cx.record.dialog(to))
    else {
        return;
    };
    let Some(note) = served.note.clone() else { return };
    let key = served.key;
    let message = served.request.message.clone();
    let note = Relayed { sent_cseq: dialog.relayed_cseq(exchange.cseq), authorization, ..note };
    transmit(cx, exchange.from, dialog, &message, &note, None);
    if let Some(served) = cx.leg(exchange.from).leg.served_mut(key) {
        served.note = Some(note);
    }
}

/// Responds locally to the pending requests of early dialogs that have ended. The callee's
/// responses can no longer be validated.
pub(crate) fn leave_early_dialog(cx: &mut Scope<'_>) {
    let error = if cx.is_finished() { ErrorResponse::NoDialog } else { ErrorResponse::Overlapping };
    for (from, key, _) in requests(cx).into_iter().filter(|(.., is_pending)| *is_pending) {
        let mut leg = cx.leg(from);
        let Some(ServerTransaction { request, note: Some(note), .. }) = leg.leg.served(key) else {
            continue;
        };
        let to = note.to;
        let kind = RequestKind::Relayed(note.sent_cseq);
        let response = match *request.message.method() == Method::Prack {
            // It acknowledges a response that we sent, so it gets a 2xx (RFC 3262 section 3).
            true => reply::plain(request, 200),
            false => reply::reject(&request.message, request.flow, error),
        };
        leg.respond(key, response);
        cx.leg(to).leg.finish(kind);
    }
}
