//! Relays re-INVITEs (RFC 3261 section 14), one at a time.
//!
//! A re-INVITE is relayed immediately, without a commit and without a 100. Its sender therefore
//! keeps retransmitting it, and any owner of the call relays an identical INVITE. If it stays
//! pending, it is committed and the sender gets a 100. The final response is committed before it is
//! relayed and acknowledged. A failure leaves the session unchanged.

use bytes::Bytes;
use holdline_model::{CallChange, Flow, Millis, Phase, Reinvite, Reinviting, Side};
use holdline_sip::message::{Message, Method};
use holdline_sip::transaction::{
    InviteClient, InviteClientEvent, InviteClientInput, InviteClientOutput, InviteClientState,
    InviteServer, InviteServerEvent, InviteServerInput, InviteServerOutput, NonInviteClient,
    NonInviteClientInput, ResponseClass,
};

use super::call_event::{CallEvent, ReceivedRequest};
use super::relay::status_in;
use super::transact::drain_request;
use super::{Call, Ctx};
use crate::messages::{self, ErrorResponse, status_of};
use crate::{DropReason, Event, RejectReason, Unconfirmed};

/// A relayed re-INVITE, kept until its final response is acknowledged.
#[derive(Debug)]
pub(crate) struct RelayedInvite {
    pub(crate) from: Side,
    /// The request as received.
    pub(crate) request: Box<ReceivedRequest>,
    /// The outgoing flow, if the request was too large for the dialog's UDP flow.
    pub(crate) over: Option<Flow>,
    /// The credentials header for a challenge to this request.
    pub(super) authorization: Option<String>,
    /// The outgoing transaction. `None` once the final response is committed.
    pub(crate) client: Option<InviteClient>,
    /// The incoming transaction.
    pub(crate) server: InviteServer,
    /// The sender has canceled it.
    pub(crate) cancelled: bool,
    pub(crate) cancel: Option<NonInviteClient>,
    /// A previous owner committed the final response, and may have received its ACK.
    pub(super) may_be_acked: bool,
}

impl RelayedInvite {
    pub(super) fn number(&self) -> u32 {
        self.request.message.cseq().number
    }

    /// Returns whether the final response is not yet committed.
    pub(crate) fn is_pending(&self) -> bool {
        self.client.is_some()
    }

    /// Returns the earliest timer of its transactions.
    pub(crate) fn next_timer(&self) -> Option<Millis> {
        let client = self.client.as_ref().and_then(InviteClient::next_timer);
        let cancel = self.cancel.as_ref().and_then(NonInviteClient::next_timer);
        [client, cancel, self.server.next_timer()].into_iter().flatten().min()
    }
}

impl Call {
    /// Falls back to UDP for a large re-INVITE that could not be sent over TCP.
    pub(super) fn reinvite_over_udp(&mut self, ctx: &mut Ctx<'_>, to: Side, number: u32) {
        let Some(invite) = self.transactions.reinvite.as_deref() else { return };
        if !self.is_current(to.other(), number) || invite.over.is_none() || !invite.is_pending() {
            return;
        }
        self.send_reinvite(ctx, to);
    }

    /// Rebuilds the re-INVITE from the current dialog and credentials, and sends it in a new
    /// transaction.
    pub(super) fn send_reinvite(&mut self, ctx: &mut Ctx<'_>, to: Side) {
        let Some(invite) = self.transactions.reinvite.as_deref() else { return };
        let Some(dialog) = self.dialog(to) else { return };
        let (request, authorization) = (&invite.request.message, invite.authorization.as_deref());
        let (bytes, flow) = self.build_relayed(ctx, to, dialog, request, None, authorization);
        let over = (flow != dialog.flow).then_some(flow);
        let reliable = flow.transport.is_reliable();
        let client = InviteClient::new(ctx.now, ctx.options.timers, reliable, bytes);
        if let Some(invite) = &mut self.transactions.reinvite {
            (invite.over, invite.client) = (over, Some(client));
        }
        self.drain_reinvite(ctx);
    }

    /// Returns the latest committed re-INVITE.
    pub(super) fn reinvite_state(&self) -> Option<&Reinvite> {
        self.record.session.as_ref()?.reinvite.as_ref()
    }

    /// Returns whether the latest committed re-INVITE has this sender and CSeq number.
    pub(super) fn is_known_reinvite(&self, from: Side, number: u32) -> bool {
        self.reinvite_state().is_some_and(|known| known.from == from && known.cseq == number)
    }

    pub(super) fn is_current(&self, from: Side, number: u32) -> bool {
        let current = self.transactions.reinvite.as_ref();
        current.is_some_and(|invite| invite.from == from && invite.number() == number)
    }

    /// Handles a retransmitted re-INVITE. Returns `false` if the request is new.
    pub(super) fn handle_reinvite_retransmission(
        &mut self,
        ctx: &mut Ctx<'_>,
        side: Side,
        request: &ReceivedRequest,
    ) -> bool {
        let number = request.message.cseq().number;
        if !self.is_current(side, number) {
            // Absorb a late copy of a completed re-INVITE. Its final response has arrived or is
            // being retransmitted.
            let is = |known: &Reinvite| {
                known.from == side && known.cseq == number && !known.is_pending()
            };
            let state = self.record.session.as_deref();
            let known = state.into_iter().flat_map(|state| [&state.reinvite, &state.before]);
            return known.flatten().any(is);
        }
        let is_committed = self.is_known_reinvite(side, number);
        let Some(invite) = &mut self.transactions.reinvite else { return false };
        if is_committed && invite.is_pending() {
            let trying = messages::trying(&invite.request.message, invite.request.flow);
            invite.server.handle(ctx.now, InviteServerInput::Provisional(trying));
        } else {
            invite.server.handle(ctx.now, InviteServerInput::Invite);
        }
        self.drain_reinvite(ctx);
        true
    }

    /// Handles a new re-INVITE.
    pub(super) fn reinvite(&mut self, ctx: &mut Ctx<'_>, side: Side, request: ReceivedRequest) {
        let number = request.message.cseq().number;
        // The previous owner may have received the last ACK and already relayed this request, in
        // which case a 491 would leave the other side's 2xx unacknowledged. Over UDP both the ACK
        // and this request are retransmitted, so wait for the ACK.
        let is_udp = |request: &ReceivedRequest| !request.flow.transport.is_reliable();
        if let Some(last) = self.transactions.reinvite.as_deref()
            && last.may_be_acked
            && last.from != side
            && is_udp(&last.request)
            && is_udp(&request)
        {
            ctx.dropped(DropReason::Waiting);
            return;
        }
        if let Some((error, reason)) = self.check_reinvite(side, &request.message) {
            self.reject_relay(ctx, side, &request, error, reason);
            return;
        }
        if self.must_wait(side, number) {
            self.push(ctx, CallEvent::Relay(side, request));
            return;
        }
        if !self.may_change(ctx, side) {
            let rejected = (ErrorResponse::Overlapping, RejectReason::TooManyRequests);
            self.reject_relay(ctx, side, &request, rejected.0, rejected.1);
            return;
        }
        let to = side.other();
        let Some(dialog) = self.dialog(to) else {
            self.reject_relay(ctx, side, &request, ErrorResponse::NoDialog, RejectReason::NoDialog);
            return;
        };
        let (bytes, flow) = self.build_relayed(ctx, to, dialog, &request.message, None, None);
        let (timers, reliable) = (ctx.options.timers, flow.transport.is_reliable());
        let over = (flow != dialog.flow).then_some(flow);
        let passed = dialog.passed_cseq(number);
        self.used(to, passed);
        if side == Side::Caller {
            self.mark_answer_received();
        }
        self.reinvite_ack.has_come = false;
        self.transactions.reinvite = Some(Box::new(RelayedInvite {
            from: side,
            over,
            authorization: None,
            server: InviteServer::new(timers, request.flow.transport.is_reliable()),
            request: Box::new(request),
            client: Some(InviteClient::new(ctx.now, timers, reliable, bytes)),
            cancelled: false,
            cancel: None,
            may_be_acked: false,
        }));
        self.drain_reinvite(ctx);
        self.schedule_lazy_commit(ctx);
    }

    fn check_reinvite(
        &self,
        side: Side,
        request: &Message,
    ) -> Option<(ErrorResponse, RejectReason)> {
        if let Some(rejection) = self.check_in_dialog(side, request) {
            return Some(rejection);
        }
        let overlapping = Some((ErrorResponse::Overlapping, RejectReason::Overlapping));
        let glare = Some((ErrorResponse::Pending, RejectReason::Glare));
        match self.record.phase {
            // No INVITE may start while another is in progress (section 14.1).
            Phase::Inviting => return overlapping,
            // The initial INVITE is incomplete: the caller may lack the 2xx, or the callee the SDP
            // answer.
            Phase::Answered if side == Side::Callee && !self.ack.has_come => return glare,
            Phase::Answered if self.is_late_offer() => return overlapping,
            Phase::Answered | Phase::Confirmed | Phase::Finished => {}
        }
        match self.transactions.reinvite.as_deref() {
            Some(known) if known.from != side => glare,
            Some(known) if known.is_pending() => overlapping,
            // A new re-INVITE implies that the sender has the final response to the previous one.
            Some(_) | None => None,
        }
    }

    /// Handles a response to a re-INVITE that was relayed to `to`.
    pub(super) fn on_reinvite_response(
        &mut self,
        ctx: &mut Ctx<'_>,
        to: Side,
        number: u32,
        message: Message,
    ) {
        let from = to.other();
        let class = ResponseClass::of(status_of(&message));
        if self.matches_last_try(to, number, &message) == Some(false) {
            // A retransmitted challenge to an earlier try, whose ACK was lost.
            if class == ResponseClass::Failure {
                self.ack_reinvite_failure(ctx, to, &message);
            }
            return;
        }
        if self.is_current(from, number)
            && let Some(invite) = &mut self.transactions.reinvite
            && let Some(client) = &mut invite.client
        {
            client.handle(ctx.now, InviteClientInput::Response(class));
            self.drain_reinvite(ctx);
        }
        match class {
            ResponseClass::Provisional => {
                self.cancel_reinvite_if_proceeding(ctx);
                if status_of(&message) > 100 && self.is_current(from, number) {
                    self.push(ctx, CallEvent::ReinviteProgress { from, number, message });
                }
            }
            ResponseClass::Success | ResponseClass::Failure => {
                self.push(ctx, CallEvent::Reinvited { from, number, message });
            }
        }
    }

    /// Relays a provisional response to a re-INVITE, after committing the re-INVITE if necessary.
    pub(super) fn reinvite_progress(
        &mut self,
        ctx: &mut Ctx<'_>,
        from: Side,
        number: u32,
        message: Message,
    ) {
        if !self.is_current(from, number)
            || !self.transactions.reinvite.as_ref().is_some_and(|invite| invite.is_pending())
        {
            return;
        }
        if self.is_known_reinvite(from, number) {
            self.relay_reinvite_progress(ctx, &message);
        } else if let Some(change) = self.reinviting() {
            self.propose(ctx, change, Some(CallEvent::ReinviteProgress { from, number, message }));
        }
    }

    pub(super) fn reinviting(&self) -> Option<CallChange> {
        let invite = self.transactions.reinvite.as_ref()?;
        Some(CallChange::Reinviting(Box::new(Reinviting {
            from: invite.from,
            cseq: invite.number(),
            flow: invite.request.flow,
            request: invite.request.message.bytes().clone(),
        })))
    }

    pub(super) fn relay_reinvite_progress(&mut self, ctx: &mut Ctx<'_>, message: &Message) {
        let Some(invite) = &self.transactions.reinvite else { return };
        let Some(response) = self.reinvite_response(invite, message) else { return };
        if let Some(invite) = &mut self.transactions.reinvite {
            invite.server.handle(ctx.now, InviteServerInput::Provisional(response));
        }
        self.drain_reinvite(ctx);
    }

    pub(super) fn reinvite_response(
        &self,
        invite: &RelayedInvite,
        message: &Message,
    ) -> Option<Bytes> {
        let ReceivedRequest { flow, message: request } = invite.request.as_ref();
        let dialog = self.dialog(invite.from)?;
        Some(messages::relayed::answer(&self.record, dialog, request, *flow, message))
    }

    /// Sends a provisional response now that the pending re-INVITE is committed.
    pub(super) fn on_reinviting(&mut self, ctx: &mut Ctx<'_>, trigger: Option<CallEvent>) {
        if let Some(CallEvent::ReinviteProgress { message, .. }) = trigger {
            self.relay_reinvite_progress(ctx, &message);
            return;
        }
        if let Some(invite) = &mut self.transactions.reinvite {
            let trying = messages::trying(&invite.request.message, invite.request.flow);
            invite.server.handle(ctx.now, InviteServerInput::Provisional(trying));
        }
        self.drain_reinvite(ctx);
    }

    /// Handles the CANCEL of a re-INVITE (section 9.2). It needs no commit, because a re-INVITE can
    /// always succeed despite a CANCEL.
    pub(super) fn cancel_within(
        &mut self,
        ctx: &mut Ctx<'_>,
        side: Side,
        request: &ReceivedRequest,
    ) {
        let number = request.message.cseq().number;
        let branch = request.message.top_via().branch;
        let same = |invite: &RelayedInvite| invite.request.message.top_via().branch == branch;
        let is_ours = self.is_current(side, number)
            && self.transactions.reinvite.as_deref().is_some_and(same);
        // A CANCEL after the final response has no effect, but still gets a 200 (section 9.2).
        if !is_ours && !self.is_known_reinvite(side, number) {
            ctx.reject(request, ErrorResponse::NoDialog, RejectReason::NoDialog);
            return;
        }
        let bytes = messages::relayed::own_response(&request.message, request.flow, 200);
        let to = messages::reply_flow(&request.message, request.flow);
        ctx.respond(to, "CANCEL", 200, bytes);
        if let Some(invite) = self.transactions.reinvite.as_mut().filter(|_| is_ours) {
            invite.cancelled = true;
        }
        self.cancel_reinvite_if_proceeding(ctx);
    }

    fn cancel_reinvite_if_proceeding(&mut self, ctx: &mut Ctx<'_>) {
        let Some(invite) = &self.transactions.reinvite else { return };
        let is_proceeding = |client: &InviteClient| client.state() == InviteClientState::Proceeding;
        if !invite.cancelled
            || invite.cancel.is_some()
            || !invite.client.as_ref().is_some_and(is_proceeding)
        {
            return;
        }
        let to = invite.from.other();
        let Some(dialog) = self.dialog(to) else { return };
        let via = invite.over.unwrap_or(dialog.flow);
        let bytes = messages::relayed::cancel(&self.record, to, dialog, via, invite.number());
        let (timers, reliable) = (ctx.options.timers, via.transport.is_reliable());
        if let Some(invite) = &mut self.transactions.reinvite {
            if let Some(client) = &mut invite.client {
                client.handle(ctx.now, InviteClientInput::CancelSent);
            }
            invite.cancel = Some(NonInviteClient::new(ctx.now, timers, reliable, bytes));
        }
        self.drain_reinvite(ctx);
    }

    /// Handles the response to our CANCEL of a relayed re-INVITE.
    pub(super) fn on_reinvite_cancel_response(&mut self, ctx: &mut Ctx<'_>, message: &Message) {
        let class = ResponseClass::of(status_of(message));
        if let Some(cancel) =
            self.transactions.reinvite.as_mut().and_then(|invite| invite.cancel.as_mut())
        {
            cancel.handle(ctx.now, NonInviteClientInput::Response(class));
        }
        self.drain_reinvite(ctx);
    }

    /// Terminates a pending re-INVITE when the call ends, normally with 487 (section 15.1.2).
    pub(super) fn end_reinvite(&mut self, ctx: &mut Ctx<'_>, status: u16) {
        let Some(invite) = &mut self.transactions.reinvite else { return };
        let Some(_client) = invite.client.take() else {
            let end = self.record.end.as_ref();
            let awaits_bye = end.is_some_and(|end| match invite.from {
                Side::Caller => end.bye_caller,
                Side::Callee => end.bye_callee,
            });
            if !awaits_bye {
                // The sender has hung up and no longer needs the response.
                self.transactions.reinvite = None;
            }
            return;
        };
        invite.cancel = None;
        let ReceivedRequest { flow, message } = invite.request.as_ref();
        let response = messages::relayed::own_response(message, *flow, status);
        invite.server.handle(ctx.now, InviteServerInput::Failure(response));
        self.drain_reinvite(ctx);
    }

    /// Drains the transactions of the re-INVITE: sends their messages and queues their timeouts.
    pub(super) fn drain_reinvite(&mut self, ctx: &mut Ctx<'_>) {
        let Some(invite) = &self.transactions.reinvite else { return };
        let from = invite.from;
        let to = from.other();
        let Some(flow) = self.dialog(to).map(|dialog| self.flow_to(to, dialog.flow)) else {
            return;
        };
        let flow = invite.over.unwrap_or(flow);
        let call = self.record.call;
        let Some(invite) = &mut self.transactions.reinvite else { return };
        let mut silent = false;
        while let Some(output) = invite.client.as_mut().and_then(InviteClient::poll) {
            match output {
                InviteClientOutput::Send(bytes) => ctx.send(flow, bytes),
                InviteClientOutput::Event(
                    InviteClientEvent::Timeout | InviteClientEvent::TransportError,
                ) => silent = true,
                // Responses are queued where they are received, together with the message.
                InviteClientOutput::Event(
                    InviteClientEvent::Provisional
                    | InviteClientEvent::Success
                    | InviteClientEvent::Failure
                    | InviteClientEvent::Terminated,
                ) => {}
            }
        }
        if let Some(cancel) = &mut invite.cancel {
            drain_request(cancel, |bytes| ctx.send(flow, bytes));
        }
        let to = messages::reply_flow(&invite.request.message, invite.request.flow);
        let (mut over, mut ack_missing) = (false, false);
        while let Some(output) = invite.server.poll() {
            match output {
                InviteServerOutput::Send(bytes) => {
                    ctx.respond(to, "INVITE", status_in(&bytes), bytes);
                }
                InviteServerOutput::Event(InviteServerEvent::AckMissing) => ack_missing = true,
                InviteServerOutput::Event(InviteServerEvent::Terminated) => over = true,
                InviteServerOutput::Event(
                    InviteServerEvent::Ack | InviteServerEvent::TransportError,
                ) => {}
            }
        }
        if silent {
            self.enqueue(ctx, CallEvent::Gone { side: from.other(), status: 408 });
        }
        if ack_missing {
            ctx.event(Event::GaveUp { call, what: Unconfirmed::Answer });
            self.enqueue(ctx, CallEvent::ReinviteNoAck);
        }
        if over {
            self.transactions.reinvite = None;
        }
    }

    pub(super) fn tick_reinvite(&mut self, ctx: &mut Ctx<'_>) {
        let now = ctx.now;
        if self.reinvite_ack.again_at.is_some_and(|at| at <= now) {
            self.ack_reinvite_now(ctx);
        }
        let Some(invite) = &mut self.transactions.reinvite else { return };
        if invite.next_timer().is_none_or(|at| at > now) {
            return;
        }
        if let Some(client) = &mut invite.client {
            client.handle(now, InviteClientInput::Timer);
        }
        if let Some(cancel) = &mut invite.cancel {
            cancel.handle(now, NonInviteClientInput::Timer);
        }
        invite.server.handle(now, InviteServerInput::Timer);
        self.drain_reinvite(ctx);
    }

    /// Returns whether in-dialog requests with this method are relayed by the `relay` module.
    pub(super) const fn is_relayed_method(method: &Method) -> bool {
        matches!(
            method,
            Method::Update
                | Method::Info
                | Method::Refer
                | Method::Notify
                | Method::Subscribe
                | Method::Message
        )
    }
}
