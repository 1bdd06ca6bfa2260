//! Connects a call to its SIP transactions: sends their messages on the right flow, turns their
//! events into call events, and drops them when they terminate.

use bytes::Bytes;
use holdline_model::{Dialog, Flow, Millis, Phase, Side};
use holdline_sip::message::{Message, Method};
use holdline_sip::transaction::{
    InviteServer, InviteServerEvent, InviteServerInput, InviteServerOutput, NonInviteClient,
    NonInviteClientEvent, NonInviteClientOutput,
};

use super::call_event::CallEvent;
use super::relay::status_in;
use super::{Call, Ctx, ReceivedRequest};
use crate::messages::{self, ErrorResponse, status_of};
use crate::{Event, RejectReason, Unconfirmed};

/// The result of draining a non-INVITE client transaction.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct RequestOutcome {
    /// The transaction has terminated.
    pub(super) over: bool,
    /// It ended with a timeout or a transport error.
    pub(super) gave_up: bool,
}

/// Sends the pending messages of a non-INVITE client transaction and reports its state.
pub(super) fn drain_request(
    client: &mut NonInviteClient,
    mut send: impl FnMut(Bytes),
) -> RequestOutcome {
    let mut outcome = RequestOutcome::default();
    while let Some(output) = client.poll() {
        match output {
            NonInviteClientOutput::Send(bytes) => send(bytes),
            NonInviteClientOutput::Event(event) => match event {
                NonInviteClientEvent::Terminated => outcome.over = true,
                NonInviteClientEvent::Timeout | NonInviteClientEvent::TransportError => {
                    outcome.gave_up = true;
                }
                NonInviteClientEvent::Provisional | NonInviteClientEvent::Final => {}
            },
        }
    }
    outcome
}

impl Call {
    pub(crate) fn send_trying(&mut self, ctx: &mut Ctx<'_>) {
        let Some(invite) = self.set_up.current_invite() else { return };
        let trying = messages::trying(invite, self.record.admission.flow);
        self.respond_to_caller(ctx, InviteServerInput::Provisional(trying));
    }

    /// Relays a provisional response to the caller.
    pub(super) fn relay_provisional(&mut self, ctx: &mut Ctx<'_>, attempt: u16, message: &Message) {
        let Some(invite) = self.set_up.current_invite() else { return };
        let response = messages::provisional(&self.record, invite, attempt, message);
        self.respond_to_caller(ctx, InviteServerInput::Provisional(response));
    }

    /// Sends a response to the caller's INVITE, creating the server transaction if necessary.
    pub(super) fn respond_to_caller(&mut self, ctx: &mut Ctx<'_>, input: InviteServerInput) {
        self.set_up.has_responded = true;
        let reliable = self.caller_is_reliable();
        let server = self
            .transactions
            .caller
            .get_or_insert_with(|| Box::new(InviteServer::new(ctx.options.timers, reliable)));
        server.handle(ctx.now, input);
        self.drain_caller(ctx);
    }

    pub(super) fn drain_caller(&mut self, ctx: &mut Ctx<'_>) {
        let (to, call) = (self.reply_to, self.record.call);
        let finished = self.is_finished();
        let Some(server) = &mut self.transactions.caller else { return };
        let (mut over, mut ack_missing) = (false, false);
        while let Some(output) = server.poll() {
            match output {
                InviteServerOutput::Send(bytes) => {
                    let status = status_in(&bytes);
                    ctx.respond(to, "INVITE", status, bytes);
                }
                InviteServerOutput::Event(InviteServerEvent::AckMissing) => ack_missing = true,
                InviteServerOutput::Event(InviteServerEvent::Terminated) => over = true,
                // The ACK is handled where it is received. After a transport error the response is
                // retransmitted anyway.
                InviteServerOutput::Event(
                    InviteServerEvent::Ack | InviteServerEvent::TransportError,
                ) => {}
            }
        }
        if ack_missing {
            let answered = self.record.answer.is_some();
            let what = if answered { Unconfirmed::Answer } else { Unconfirmed::Failure };
            ctx.event(Event::GaveUp { call, what });
            if finished {
                self.release_bye_to_caller(ctx);
            } else {
                self.enqueue(ctx, CallEvent::NoAck);
            }
        }
        if over {
            self.transactions.caller = None;
        }
    }

    pub(super) fn drain_bye(&mut self, ctx: &mut Ctx<'_>, side: Side) {
        let Some(flow) = self.dialog(side).map(|dialog| self.flow_to(side, dialog.flow)) else {
            return;
        };
        let slot = match side {
            Side::Caller => &mut self.transactions.bye_caller,
            Side::Callee => &mut self.transactions.bye_callee,
        };
        let Some(client) = slot else { return };
        let outcome = drain_request(client, |bytes| ctx.send(flow, bytes));
        if outcome.gave_up {
            let (call, what) = (self.record.call, Unconfirmed::Bye);
            ctx.event(Event::GaveUp { call, what });
        }
        if outcome.over {
            *slot = None;
        }
    }

    /// Returns the committed dialog with a side.
    pub(super) fn dialog(&self, side: Side) -> Option<&Dialog> {
        match side {
            Side::Caller => self.record.answer.as_ref().map(|answer| &answer.caller),
            Side::Callee => self.callee_dialog(),
        }
    }

    /// Starts our BYE transaction: immediately, or at `resend_at` after a takeover.
    pub(super) fn start_bye(&mut self, ctx: &mut Ctx<'_>, side: Side, resend_at: Option<Millis>) {
        let Some(dialog) = self.dialog(side) else { return };
        let cseq = messages::bye_cseq(dialog);
        let credentials = self.credentials_within(ctx, side, dialog, "BYE", cseq);
        let bye = messages::bye(
            &self.record,
            side,
            dialog,
            credentials.as_deref(),
            self.terminating_request(side),
        );
        let (timers, reliable) = (ctx.options.timers, dialog.flow.transport.is_reliable());
        let client = match resend_at {
            None => NonInviteClient::new(ctx.now, timers, reliable, bye),
            Some(at) => NonInviteClient::recover_trying(ctx.now, timers, reliable, bye, at),
        };
        match side {
            Side::Caller => self.transactions.bye_caller = Some(Box::new(client)),
            Side::Callee => self.transactions.bye_callee = Some(Box::new(client)),
        }
        self.drain_bye(ctx, side);
    }

    /// Returns the BYE received from the side opposite `to`.
    fn terminating_request(&self, to: Side) -> Option<&Message> {
        let terminating_request = self.transactions.terminating_request.as_deref();
        terminating_request
            .filter(|bye| *bye.method() == Method::Bye && self.side_of(bye) == Some(to.other()))
    }

    /// Retries our BYE with credentials.
    pub(super) fn repeat_bye(&mut self, ctx: &mut Ctx<'_>, side: Side, credentials: &str) {
        let Some(dialog) = self.dialog(side) else { return };
        let bye = messages::bye_again(
            &self.record,
            side,
            dialog,
            credentials,
            self.terminating_request(side),
        );
        let (timers, reliable) = (ctx.options.timers, dialog.flow.transport.is_reliable());
        let client = Some(Box::new(NonInviteClient::new(ctx.now, timers, reliable, bye)));
        self.party_mut(side).has_bye_again = true;
        match side {
            Side::Caller => self.transactions.bye_caller = client,
            Side::Callee => self.transactions.bye_callee = client,
        }
        self.drain_bye(ctx, side);
    }

    pub(super) fn is_bye_repeated(&self, side: Side) -> bool {
        self.party(side).has_bye_again
    }

    /// A deliberate bug for mutation tests (`holdline_model::mutant`): sends the BYEs for an
    /// expired call without committing first.
    pub(crate) fn hang_up_without_commit(&mut self, ctx: &mut Ctx<'_>) {
        let end_by = self.record.answer.as_ref().and_then(|answer| answer.end_by);
        if !self.is_finished() && end_by.is_some_and(|at| at <= ctx.now) {
            self.start_bye(ctx, Side::Caller, None);
            self.start_bye(ctx, Side::Callee, None);
        }
    }

    /// Sends the BYE that was waiting for the caller's ACK or its timeout.
    pub(super) fn release_bye_to_caller(&mut self, ctx: &mut Ctx<'_>) {
        let owed = self.record.end.as_ref().is_some_and(|end| end.bye_caller);
        if self.record.answer.is_some() && owed && self.transactions.caller.is_some() {
            self.transactions.caller = None;
            self.set_up.invite = None;
            self.start_bye(ctx, Side::Caller, None);
        }
    }

    /// Acknowledges the callee's recorded 2xx.
    pub(super) fn ack_callee(&mut self, ctx: &mut Ctx<'_>) {
        let Some(dialog) = self.callee_dialog() else { return };
        let offer = self.record.answer.as_ref().filter(|answer| !answer.ack.is_empty());
        let offer = offer.and_then(|answer| Message::parse(answer.ack.clone()).ok());
        let attempt = self.record.attempt;
        let credentials = self.credentials_of(attempt);
        let bytes = messages::ack(&self.record, attempt, dialog, offer.as_ref(), credentials);
        let flow = self.flow_to(Side::Callee, dialog.flow);
        self.ack.again_at = None;
        ctx.send(flow, bytes);
    }

    /// Acknowledges a target's failure. Its consequences must already be committed.
    pub(super) fn ack_failure(&self, ctx: &mut Ctx<'_>, attempt: u16, failure: &Message) {
        let Some(target) = self.record.targets.get(usize::from(attempt)) else { return };
        let invite = self.set_up.invite.as_deref();
        if let Some(ack) = messages::failure_ack(&self.record, invite, attempt, failure) {
            ctx.send(target.flow, ack);
        }
    }

    /// Returns whether the caller uses a reliable transport.
    pub(super) const fn caller_is_reliable(&self) -> bool {
        self.record.admission.flow.transport.is_reliable()
    }

    /// Returns whether a target uses a reliable transport.
    pub(super) fn is_target_reliable(&self, attempt: u16) -> bool {
        let target = self.record.targets.get(usize::from(attempt));
        target.is_some_and(|target| target.flow.transport.is_reliable())
    }

    /// Returns whether the SDP offer comes in the callee's 2xx and the SDP answer in the caller's
    /// ACK.
    pub(super) fn is_late_offer(&self) -> bool {
        match self.record.phase {
            Phase::Inviting | Phase::Answered => {
                self.set_up.invite.as_ref().is_some_and(|invite| !invite.has_sdp())
            }
            Phase::Confirmed | Phase::Finished => false,
        }
    }
}

impl Ctx<'_> {
    /// Sends a response and counts it.
    pub(crate) fn respond(&mut self, to: Flow, method: &'static str, status: u16, bytes: Bytes) {
        self.send(to, bytes);
        self.event(Event::ResponseSent { method, class: status / 100 });
    }

    /// Rejects a request statelessly.
    pub(crate) fn reject(
        &mut self,
        request: &ReceivedRequest,
        error: ErrorResponse,
        reason: RejectReason,
    ) {
        let bytes = messages::reject(&request.message, request.flow, error);
        let to = messages::reply_flow(&request.message, request.flow);
        let method = messages::label(request.message.method());
        self.event(Event::RequestRejected { reason, method, flow: request.flow });
        self.respond(to, method, error.status(), bytes);
    }

    /// Counts a received response.
    pub(crate) fn count_response(&mut self, message: &Message) {
        let method = messages::label(message.method());
        self.event(Event::ResponseReceived { method, class: status_of(message) / 100 });
    }
}
