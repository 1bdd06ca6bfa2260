//! Relays in-dialog UPDATE, INFO, REFER, NOTIFY, SUBSCRIBE and MESSAGE requests and their
//! responses.
//!
//! A relayed request is a function of the committed dialogs and the received request
//! ([`messages::relayed`]), so it needs no commit. Its sender retransmits until it gets a response,
//! and any owner of the call relays an identical request. Only two things are committed: the effect
//! of a 2xx to an UPDATE, and CSeq numbers that run too far ahead (`CseqAdvanced`).
//!
//! Crossing offers (RFC 3311 section 5.2) are left to the endpoints, which know their own offer
//! state even across a takeover.
//!
//! Invariant: the CSeq number of a relayed request is at most [`limits::CSEQ_AHEAD`] above the
//! committed one.

use std::borrow::Cow;

use bytes::Bytes;
use holdline_model::{
    CallChange, CseqAdvanced, Dialog, Flow, Millis, NewTarget, Phase, Side, Updated, limits,
};
use holdline_sip::message::{HeaderName, Message, Method};
use holdline_sip::transaction::{NonInviteClient, NonInviteClientInput, ResponseClass};

use super::call_event::{CallEvent, ReceivedRequest};
use super::challenged::is_challenge;
use super::transact::drain_request;
use super::{Call, Ctx};
use crate::capacity::CapacityGuard;
use crate::messages::{self, ErrorResponse, status_of};
use crate::replaces::dialog_in;
use crate::{DropReason, Event, RejectReason, Unconfirmed, dialogs, session_timer};
use holdline_routing::Trust;

/// How many rejected requests a call remembers, to handle their retransmissions and responses to
/// copies that a previous owner relayed.
const MAX_REJECTED: usize = 8;

/// Event packages that only report state and do not control the device (RFC 3515, RFC 4235, RFC
/// 4575, RFC 4730, RFC 3842, RFC 3856).
const INFORMING: [&str; 7] =
    ["refer", "dialog", "conference", "kpml", "message-summary", "presence", "telephone-event"];

/// An in-dialog request that was rejected instead of relayed.
#[derive(Clone, Copy, Debug)]
pub(super) struct RejectedRequest {
    from: Side,
    cseq: u32,
    error: ErrorResponse,
}

/// A relayed non-INVITE request, kept while responses or retransmissions can arrive.
#[derive(Debug)]
pub(crate) struct RelayedRequest {
    pub(crate) from: Side,
    /// The request as received.
    pub(crate) request: Box<ReceivedRequest>,
    /// The outgoing flow.
    pub(crate) flow: Flow,
    /// For a PRACK, the callee's RSeq and the target index.
    pub(crate) rack: Option<(u32, u16)>,
    /// The credentials header for a challenge to this request.
    pub(super) authorization: Option<String>,
    pub(crate) client: NonInviteClient,
    /// The final response sent to the sender. Empty while the request is pending.
    pub(crate) answer: Bytes,
    /// When the sender stops retransmitting.
    pub(crate) over_at: Millis,
}

impl RelayedRequest {
    pub(crate) fn is(&self, from: Side, number: u32) -> bool {
        self.from == from && self.request.message.cseq().number == number
    }

    pub(super) fn is_pending(&self) -> bool {
        self.answer.is_empty()
    }

    /// Returns the earlier of the transaction's next timer and the expiry of this entry.
    pub(crate) fn next_timer(&self) -> Option<Millis> {
        self.client.next_timer().into_iter().chain([self.over_at]).min()
    }
}

impl Call {
    /// Handles a retransmitted request. Returns `false` if the request is new.
    pub(super) fn handle_retransmission(
        &mut self,
        ctx: &mut Ctx<'_>,
        side: Side,
        request: &ReceivedRequest,
    ) -> bool {
        let cseq = request.message.cseq().number;
        if let Some(error) = self.previous_rejection(side, cseq) {
            // Repeat the rejection even if its cause is gone, because the sender may have received
            // it.
            let bytes = messages::reject(&request.message, request.flow, error);
            let to = messages::reply_flow(&request.message, request.flow);
            let method = messages::label(request.message.method());
            ctx.respond(to, method, error.status(), bytes);
            return true;
        }
        if *request.message.method() == Method::Invite {
            return self.handle_reinvite_retransmission(ctx, side, request);
        }
        let number = request.message.cseq().number;
        let mut known = self.transactions.relayed.iter();
        let Some(known) = known.find(|exchange| exchange.is(side, number)) else { return false };
        let branch = known.request.message.top_via().branch;
        if branch != request.message.top_via().branch {
            return false;
        }
        if !known.answer.is_empty() {
            let to = messages::reply_flow(&request.message, request.flow);
            let method = messages::label(request.message.method());
            ctx.respond(to, method, status_in(&known.answer), known.answer.clone());
        }
        true
    }

    /// Relays a request, queues it behind a commit, or rejects it.
    pub(super) fn relay(&mut self, ctx: &mut Ctx<'_>, side: Side, request: ReceivedRequest) {
        if self.early_to_commit(side, &request.message).is_some() {
            self.push(ctx, CallEvent::Relay(side, request));
        } else if let Some((error, reason)) = self.check_relay(ctx, side, &request.message) {
            self.reject_relay(ctx, side, &request, error, reason);
        } else if self.must_wait(side, request.message.cseq().number) {
            self.push(ctx, CallEvent::Relay(side, request));
        } else {
            self.relay_now(ctx, side, request);
        }
    }

    /// Rejects a request instead of relaying it, and remembers the response for retransmissions.
    pub(super) fn reject_relay(
        &mut self,
        ctx: &mut Ctx<'_>,
        side: Side,
        request: &ReceivedRequest,
        error: ErrorResponse,
        reason: RejectReason,
    ) {
        let cseq = request.message.cseq().number;
        self.rejected.insert(0, RejectedRequest { from: side, cseq, error });
        self.rejected.truncate(MAX_REJECTED);
        ctx.reject(request, error, reason);
    }

    /// Returns the response with which this request was rejected earlier, if any.
    pub(super) fn previous_rejection(&self, from: Side, cseq: u32) -> Option<ErrorResponse> {
        let mut rejected = self.rejected.iter();
        rejected.find(|known| (known.from, known.cseq) == (from, cseq)).map(|known| known.error)
    }

    /// Returns whether a request must be queued: its CSeq number needs a commit, or it must follow
    /// a request of ours whose number is being committed.
    pub(super) fn must_wait(&self, from: Side, number: u32) -> bool {
        self.must_commit_cseq(from, number) || self.is_reserving_cseq(from.other())
    }

    /// Returns whether a request's CSeq number must be committed before the request is relayed.
    pub(super) fn must_commit_cseq(&self, from: Side, number: u32) -> bool {
        let Some(answer) = &self.record.answer else { return false };
        let dialog = match from.other() {
            Side::Caller => &answer.caller,
            Side::Callee => &answer.callee,
        };
        let limit = dialog.local_cseq.saturating_add(limits::CSEQ_AHEAD);
        dialog.passed_cseq(number) > limit && !self.is_finished()
    }

    /// Handles a queued request: commits its early dialog or CSeq number if necessary, then relays
    /// it.
    pub(super) fn commit_then_relay(
        &mut self,
        ctx: &mut Ctx<'_>,
        side: Side,
        request: ReceivedRequest,
    ) {
        let cseq = request.message.cseq().number;
        if let Some(early) = self.early_to_commit(side, &request.message) {
            self.propose(ctx, CallChange::Early(early), Some(CallEvent::Relay(side, request)));
        } else if self.must_commit_cseq(side, cseq) {
            let change = CallChange::CseqAdvanced(CseqAdvanced { from: side, cseq });
            self.propose(ctx, change, Some(CallEvent::Relay(side, request)));
        } else {
            self.relay_queued(ctx, side, request);
        }
    }

    pub(super) fn relay_queued(&mut self, ctx: &mut Ctx<'_>, side: Side, request: ReceivedRequest) {
        if *request.message.method() == Method::Invite {
            self.reinvite(ctx, side, request);
        } else {
            self.relay_now(ctx, side, request);
        }
    }

    fn check_relay(
        &mut self,
        ctx: &Ctx<'_>,
        side: Side,
        request: &Message,
    ) -> Option<(ErrorResponse, RejectReason)> {
        if self.is_forking() {
            // It is not yet known which of the early dialogs will be confirmed.
            return Some((ErrorResponse::Overlapping, RejectReason::Overlapping));
        }
        if let Some(rejection) = self.check_in_dialog(side, request) {
            return Some(rejection);
        }
        if *request.method() == Method::Notify && !self.may_notify(ctx, side, request) {
            return Some((ErrorResponse::BadEvent, RejectReason::BadRequest));
        }
        let names_a_number = |value| dialog_in(value).is_none();
        if request.header(HeaderName::ReferTo).is_some_and(names_a_number)
            && !self.may_direct(ctx, side)
        {
            return Some((ErrorResponse::Forbidden, RejectReason::Transit));
        }
        if self.record.answer.is_none() && self.runs_ahead(side, request.cseq().number) {
            return Some((ErrorResponse::Overlapping, RejectReason::TooManyRequests));
        }
        let is_change = *request.method() == Method::Update
            || self.must_commit_cseq(side, request.cseq().number);
        if is_change && !self.may_change(ctx, side) {
            return Some((ErrorResponse::Overlapping, RejectReason::TooManyRequests));
        }
        self.reserve_relay(ctx)
    }

    /// Returns whether a side may send this NOTIFY. Phones treat some events as commands, such as
    /// auto-answer or reboot, so only trusted trunks may send events outside [`INFORMING`].
    fn may_notify(&self, ctx: &Ctx<'_>, side: Side, request: &Message) -> bool {
        let event = request.header(HeaderName::Event).unwrap_or_default();
        let event = event.split(|byte| *byte == b';').next().unwrap_or_default().trim_ascii();
        INFORMING.iter().any(|known| event.eq_ignore_ascii_case(known.as_bytes()))
            || self
                .record
                .trunk(side)
                .is_some_and(|it| ctx.routing.trust_in(&self.record, it) == Trust::Internal)
    }

    /// Returns whether a side may make the other side call a third party.
    pub(super) fn may_direct(&self, ctx: &Ctx<'_>, side: Side) -> bool {
        let party = |side| self.record.trunk(side);
        let sides = party(side).zip(party(side.other()));
        !self.has_two_tenants
            && sides.is_none_or(|(from, to)| ctx.routing.may_direct(&self.record, from, to))
    }

    /// Returns whether a CSeq number is too far above the INVITE's to be relayed in an early
    /// dialog.
    pub(super) fn runs_ahead(&self, side: Side, number: u32) -> bool {
        let above = match side {
            Side::Caller => number.saturating_sub(self.record.admission.cseq),
            Side::Callee => 0,
        };
        above > limits::CSEQ_AHEAD
    }

    /// Frees an entry for one more relayed request, or returns the rejection if none can be freed.
    pub(super) fn reserve_relay(&mut self, ctx: &Ctx<'_>) -> Option<(ErrorResponse, RejectReason)> {
        self.transactions
            .relayed
            .retain(|exchange| exchange.is_pending() || ctx.now < exchange.over_at);
        if self.capacity.as_ref().is_some_and(CapacityGuard::is_full) {
            // Out of memory: keep the call working, but relay one request at a time and drop
            // completed ones.
            self.transactions.relayed.retain(RelayedRequest::is_pending);
            if !self.transactions.relayed.is_empty() {
                return Some((ErrorResponse::Overlapping, RejectReason::NoCapacity));
            }
        }
        if self.transactions.relayed.len() >= ctx.options.max_relayed.get() {
            // Evict a completed request, which is kept only for retransmissions.
            let Some(oldest) =
                self.transactions.relayed.iter().position(|known| !known.is_pending())
            else {
                return Some((ErrorResponse::Overlapping, RejectReason::TooManyRequests));
            };
            self.transactions.relayed.remove(oldest);
        }
        None
    }

    /// Runs the checks common to all relayed requests, and returns the rejection if one fails.
    pub(super) fn check_in_dialog(
        &self,
        side: Side,
        request: &Message,
    ) -> Option<(ErrorResponse, RejectReason)> {
        if request.max_forwards() == Some(0) {
            return Some((ErrorResponse::TooManyHops, RejectReason::TooManyHops));
        }
        if messages::has_bad_extension(request) {
            return Some((ErrorResponse::BadExtension, RejectReason::BadExtension));
        }
        if self.record.phase == Phase::Inviting {
            // The tag created an early dialog (section 12.1), but it may be one that only a
            // previous owner saw, or a losing fork. That is resolved soon, so have the sender
            // retry.
            let early = self.early_response();
            let is_its = early.is_some_and(|early| self.is_within(side, request, &early));
            return (!is_its).then_some((ErrorResponse::Overlapping, RejectReason::Overlapping));
        }
        let is_there = self.dialog(side.other()).is_some() && self.dialog(side).is_some();
        (!is_there).then_some((ErrorResponse::NoDialog, RejectReason::NoDialog))
    }

    fn relay_now(&mut self, ctx: &mut Ctx<'_>, side: Side, request: ReceivedRequest) {
        match self.dialog_within(side.other()).map(Cow::into_owned) {
            Some(dialog) => self.relay_in(ctx, side, request, &dialog, None),
            // The dialog ended while the request waited for a commit.
            None => {
                self.reject_relay(
                    ctx,
                    side,
                    &request,
                    ErrorResponse::NoDialog,
                    RejectReason::NoDialog,
                );
            }
        }
    }

    /// Relays a request in the given dialog of the other side.
    pub(super) fn relay_in(
        &mut self,
        ctx: &mut Ctx<'_>,
        side: Side,
        request: ReceivedRequest,
        dialog: &Dialog,
        rack: Option<(u32, u16)>,
    ) {
        let to = side.other();
        let (bytes, flow) = self.build_relayed(ctx, to, dialog, &request.message, rack, None);
        let reliable = flow.transport.is_reliable();
        self.used(to, dialog.passed_cseq(request.message.cseq().number));
        let exchange = RelayedRequest {
            from: side,
            flow,
            rack,
            authorization: None,
            client: NonInviteClient::new(ctx.now, ctx.options.timers, reliable, bytes),
            request: Box::new(request),
            answer: Bytes::new(),
            over_at: ctx.now.plus_ms(ctx.options.timers.transaction_timeout_ms()),
        };
        self.transactions.relayed.push(exchange);
        self.drain_relayed(ctx);
    }

    /// Builds the relayed request and chooses its flow.
    pub(super) fn build_relayed(
        &self,
        ctx: &Ctx<'_>,
        to: Side,
        dialog: &Dialog,
        request: &Message,
        rack: Option<(u32, u16)>,
        authorization: Option<&str>,
    ) -> (Bytes, Flow) {
        let (method, cseq) = (request.method().as_str(), dialog.passed_cseq(request.cseq().number));
        let known = || self.credentials_within(ctx, to, dialog, method, cseq);
        let credentials = authorization.map(str::to_owned).or_else(known);
        let there =
            self.dialog_within(to.other()).map(|there| self.record.as_advertised(there.flow).local);
        let credentials = credentials.as_deref();
        let names_dialogs_only = !self.may_direct(ctx, to.other());
        let with = messages::relayed::RelayExtras {
            rack,
            credentials,
            there,
            over: None,
            names_dialogs_only,
        };
        let bytes = messages::relayed::request(&self.record, to, dialog, request, with);
        let Some(flow) = ctx.large.instead(ctx.now, dialog.flow, bytes.len()) else {
            return (bytes, dialog.flow);
        };
        let with = messages::relayed::RelayExtras { over: Some(flow), ..with };
        (messages::relayed::request(&self.record, to, dialog, request, with), flow)
    }

    /// Falls back to UDP for a large request that could not be sent over TCP.
    pub(super) fn relay_over_udp(&mut self, ctx: &mut Ctx<'_>, to: Side, number: u32) {
        let Some(dialog) = self.dialog_within(to).map(Cow::into_owned) else { return };
        let mut known = self.transactions.relayed.iter();
        let Some(index) = known.position(|exchange| exchange.is(to.other(), number)) else {
            return;
        };
        let Some(exchange) = self.transactions.relayed.get(index) else { return };
        if exchange.flow != dialog.flow && exchange.is_pending() {
            self.send_relayed(ctx, to, &dialog, index);
        }
    }

    /// Rebuilds a relayed request from the current dialog and credentials, and sends it in a new
    /// transaction.
    pub(super) fn send_relayed(
        &mut self,
        ctx: &mut Ctx<'_>,
        to: Side,
        dialog: &Dialog,
        index: usize,
    ) {
        let Some(exchange) = self.transactions.relayed.get(index) else { return };
        let (request, authorization) =
            (&exchange.request.message, exchange.authorization.as_deref());
        let (bytes, flow) =
            self.build_relayed(ctx, to, dialog, request, exchange.rack, authorization);
        let reliable = flow.transport.is_reliable();
        let client = NonInviteClient::new(ctx.now, ctx.options.timers, reliable, bytes);
        if let Some(exchange) = self.transactions.relayed.get_mut(index) {
            (exchange.flow, exchange.client) = (flow, client);
        }
        self.drain_relayed(ctx);
    }

    /// Handles a response to a request that was relayed to `to`.
    pub(super) fn on_relayed_response(
        &mut self,
        ctx: &mut Ctx<'_>,
        to: Side,
        number: u32,
        message: Message,
    ) {
        let from = to.other();
        if self.matches_last_try(to, number, &message) == Some(false) {
            // A response to an earlier try, which was challenged.
            return;
        }
        let mut known = self.transactions.relayed.iter_mut();
        let Some(exchange) = known.find(|exchange| exchange.is(from, number)) else {
            // A previous owner relayed it. The sender retransmits it, and we then relay it again.
            ctx.dropped(DropReason::StrayResponse);
            return;
        };
        let class = ResponseClass::of(status_of(&message));
        exchange.client.handle(ctx.now, NonInviteClientInput::Response(class));
        let (pending, method) = (exchange.is_pending(), exchange.request.message.method().clone());
        self.drain_relayed(ctx);
        if !pending || class == ResponseClass::Provisional {
            // Provisional responses to non-INVITE requests are not relayed (section 17.2.2, RFC
            // 4320).
            return;
        }
        let is_gone = matches!(status_of(&message), 481 | 408);
        if !is_gone {
            self.mark_active(to);
        }
        if method == Method::Update && class == ResponseClass::Success {
            self.push(ctx, CallEvent::Updated { from, number, message });
            return;
        }
        if method == Method::Prack && class == ResponseClass::Success {
            self.push(ctx, CallEvent::Pracked { number, message });
            return;
        }
        if is_challenge(status_of(&message)) {
            self.push(ctx, CallEvent::Challenged { from, number, message });
            return;
        }
        self.relay_response(ctx, from, number, &message);
        if method == Method::Update && is_gone {
            self.push(ctx, CallEvent::Gone { side: to, status: status_of(&message) });
        } else if self.transactions.verifying.is_some() {
            self.run(ctx);
        }
    }

    /// Proposes the effect of a 2xx to a relayed UPDATE.
    pub(super) fn on_update_success(
        &mut self,
        ctx: &mut Ctx<'_>,
        from: Side,
        number: u32,
        message: Message,
    ) {
        let mut known = self.transactions.relayed.iter();
        let Some(exchange) = known.find(|exchange| exchange.is(from, number)) else {
            ctx.dropped(DropReason::StrayResponse);
            return;
        };
        let request = &exchange.request;
        let (caller_target, callee_target) = self.new_targets(ctx, from, request, &message);
        let timer = session_timer::within(&self.record, &request.message, &message);
        let session_by = messages::relayed::session_by(&self.record, ctx.now, timer, &message);
        let updated = Updated { from, cseq: number, caller_target, callee_target, session_by };
        let trigger = CallEvent::Updated { from, number, message };
        self.propose(ctx, CallChange::Updated(Box::new(updated)), Some(trigger));
    }

    /// Returns the new remote targets of caller and callee after a target refresh (section 12.2).
    pub(super) fn new_targets(
        &self,
        ctx: &Ctx<'_>,
        from: Side,
        request: &ReceivedRequest,
        answer: &Message,
    ) -> (Option<NewTarget>, Option<NewTarget>) {
        let new = |side: Side| {
            let dialog = self.dialog_within(side)?;
            let reach = self.reach(ctx, side);
            if side == from {
                dialogs::new_target(&dialog, &request.message, request.flow, reach)
            } else {
                dialogs::new_target(&dialog, answer, dialog.flow, reach)
            }
        };
        (new(Side::Caller), new(Side::Callee))
    }

    /// Relays a final response to the sender of the request.
    pub(super) fn relay_response(
        &mut self,
        ctx: &mut Ctx<'_>,
        from: Side,
        number: u32,
        message: &Message,
    ) {
        let index = self.transactions.relayed.iter().position(|known| known.is(from, number));
        let dialog = self.dialog_within(from).map(Cow::into_owned);
        let (Some(index), Some(dialog)) = (index, dialog) else {
            ctx.dropped(DropReason::StrayResponse);
            return;
        };
        let Some(exchange) = self.transactions.relayed.get_mut(index) else { return };
        let ReceivedRequest { flow, message: request } = exchange.request.as_ref();
        let answer = messages::relayed::answer(&self.record, &dialog, request, *flow, message);
        let to = messages::reply_flow(request, *flow);
        let method = messages::label(request.method());
        exchange.answer = answer.clone();
        exchange.over_at = ctx.now.plus_ms(ctx.options.timers.transaction_timeout_ms());
        ctx.respond(to, method, status_of(message), answer);
    }

    /// Drains the transactions of relayed requests and removes the expired ones.
    pub(super) fn drain_relayed(&mut self, ctx: &mut Ctx<'_>) {
        let mut gone = None;
        let call = self.record.call;
        let now = ctx.now;
        self.transactions.relayed.retain_mut(|exchange| {
            let flow = exchange.flow;
            let outcome = drain_request(&mut exchange.client, |bytes| ctx.send(flow, bytes));
            if outcome.gave_up {
                ctx.event(Event::GaveUp { call, what: Unconfirmed::Request });
                if *exchange.request.message.method() == Method::Update {
                    gone = Some(exchange.from.other());
                }
                // The sender has timed out too, so no 408 is sent (RFC 4320 section 4.2).
                return false;
            }
            exchange.is_pending() || now < exchange.over_at
        });
        if let Some(side) = gone {
            self.enqueue(ctx, CallEvent::Gone { side, status: 408 });
        }
    }

    pub(super) fn tick_relayed(&mut self, ctx: &mut Ctx<'_>) {
        let now = ctx.now;
        let mut any = false;
        for exchange in &mut self.transactions.relayed {
            if exchange.next_timer().is_some_and(|at| at <= now) {
                exchange.client.handle(now, NonInviteClientInput::Timer);
                any = true;
            }
        }
        if any {
            self.drain_relayed(ctx);
        }
        if self.transactions.relayed.is_empty() {
            self.transactions.relayed = Vec::new();
        }
    }

    /// Records a CSeq number sent to `side`.
    pub(super) fn used(&mut self, side: Side, cseq: u32) {
        let used = &mut self.party_mut(side).used_cseq;
        *used = (*used).max(cseq);
    }

    /// Returns the CSeq number for a request of our own. After a takeover it skips
    /// [`limits::CSEQ_AHEAD`] numbers, which previous owners may have used without a commit.
    pub(super) fn own_cseq(&self, side: Side) -> u32 {
        let Some(dialog) = self.dialog(side) else { return 0 };
        let ahead = if self.party(side).is_recovered { limits::CSEQ_AHEAD } else { 0 };
        let used = self.party(side).used_cseq;
        let next = dialog.local_cseq.saturating_add(ahead).max(used).saturating_add(1);
        next.min(Dialog::MAX_CSEQ)
    }

    /// Returns whether an out-of-order request may be a retransmission of one that a previous owner
    /// relayed.
    pub(super) fn may_predate_takeover(&self, ctx: &Ctx<'_>, side: Side, number: u32) -> bool {
        let committed = self.dialog(side).map_or(0, |dialog| dialog.remote_cseq);
        self.tolerate_reordering_until.is_some_and(|until| ctx.now < until) && number > committed
    }

    /// Accepts out-of-order CSeq numbers for 64 × T1 after a takeover.
    pub(super) fn tolerate_reordering(&mut self, ctx: &Ctx<'_>) {
        let timeout_ms = ctx.options.timers.transaction_timeout_ms();
        self.tolerate_reordering_until = Some(ctx.now.plus_ms(timeout_ms));
    }
}

/// Reads the status code of a response that we built.
pub(super) fn status_in(bytes: &[u8]) -> u16 {
    let digits = bytes.get(8..11).and_then(|digits| std::str::from_utf8(digits).ok());
    digits.and_then(|digits| digits.parse().ok()).unwrap_or(0)
}
