//! The final answer to an INVITE within the dialogs, its acknowledgement, and a takeover in between (RFC
//! 3261 sections 13.2.2.4, 13.3.1.4 and 14).

use bytes::Bytes;
use holdline_model::{
    EndReason, AckSeen, CallChange, Dialog, HangupBy, Flow, Millis, Reinvite, Reinvited, Side,
};
use holdline_sip::message::Message;
use holdline_sip::transaction::{InviteClient, InviteServer, InviteServerInput};

use super::call_event::{CallEvent, ReceivedRequest};
use super::reinvite::RelayedInvite;
use super::{Call, Ctx};
use crate::DropReason;
use crate::messages::{self, status_of};
use crate::session_timer;

impl Call {
    /// The final answer to an INVITE within the dialogs.
    pub(super) fn reinvite_final(
        &mut self,
        ctx: &mut Ctx<'_>,
        from: Side,
        number: u32,
        message: Message,
    ) {
        let is =
            |known: &&Reinvite| known.from == from && known.cseq == number && !known.is_pending();
        if self.reinvite_state().filter(is).is_some() {
            self.ack_reinvite(ctx);
            return;
        }
        let before = self.record.session.as_ref().and_then(|state| state.before.as_ref());
        if let Some(before) = before.filter(is) {
            if status_of(&message) < 300 {
                self.ack_one(ctx, before);
            } else {
                self.ack_reinvite_failure(ctx, from.other(), &message);
            }
            return;
        }
        let Some(invite) =
            self.transactions.reinvite.as_ref().filter(|_| self.is_current(from, number))
        else {
            if status_of(&message) >= 300 && self.previous_rejection(from, number).is_some() {
                // A predecessor passed it on; its sender has heard our refusal, and repeats nothing.
                self.ack_reinvite_failure(ctx, from.other(), &message);
                return;
            }
            // A predecessor passed it on; its sender repeats it until it hears an answer.
            ctx.dropped(DropReason::StrayResponse);
            return;
        };
        let status = status_of(&message);
        let trigger = CallEvent::Reinvited { from, number, message: message.clone() };
        if !invite.cancelled && self.propose_auth_retry(ctx, from, number, &message, trigger) {
            return;
        }
        let Some(invite) = &self.transactions.reinvite else { return };
        let (mut caller_target, mut callee_target) = (None, None);
        if status < 300 {
            (caller_target, callee_target) = self.new_targets(ctx, from, &invite.request, &message);
        }
        let timer = session_timer::within(&self.record, &invite.request.message, &message);
        let session_by = messages::relayed::session_by(&self.record, ctx.now, timer, &message);
        let change = CallChange::Reinvited(Box::new(Reinvited {
            from,
            cseq: number,
            flow: invite.request.flow,
            request: invite.request.message.bytes().clone(),
            status,
            response: message.bytes().clone(),
            caller_target,
            callee_target,
            session_by,
        }));
        self.propose(ctx, change, Some(CallEvent::Reinvited { from, number, message }));
    }

    /// Committed: it has its final answer.
    pub(super) fn on_reinvited(&mut self, ctx: &mut Ctx<'_>, trigger: Option<CallEvent>) {
        let Some(CallEvent::Reinvited { from, message, .. }) = trigger else { return };
        let status = status_of(&message);
        let response = self
            .transactions
            .reinvite
            .as_ref()
            .and_then(|invite| self.reinvite_response(invite, &message));
        if let (Some(invite), Some(response)) = (&mut self.transactions.reinvite, response) {
            invite.client = None;
            invite.cancel = None;
            let input = match status {
                200..=299 => InviteServerInput::Success { response, until_ack: true },
                _ => InviteServerInput::Failure(response),
            };
            invite.server.handle(ctx.now, input);
        }
        self.drain_reinvite(ctx);
        self.ack_reinvite(ctx);
        if matches!(status, 481 | 408) {
            // Section 12.2.1.2: that dialog is gone.
            self.enqueue(ctx, CallEvent::Gone { side: from.other(), status });
        }
    }

    /// Whether the offer came with the 2xx, so that the answer comes with the sender's ACK.
    pub(super) fn is_late_reinvite(&self) -> bool {
        let offered = |invite: &RelayedInvite| invite.request.message.has_sdp();
        self.transactions.reinvite.as_deref().is_some_and(|invite| !offered(invite))
            && self.reinvite_state().is_some_and(|known| known.is_success() && !known.acked)
    }

    /// The ACK of the final answer that is committed; with a late offer not before its sender's.
    pub(super) fn ack_reinvite(&mut self, ctx: &mut Ctx<'_>) {
        if !self.is_late_reinvite() || self.is_finished() {
            self.ack_reinvite_now(ctx);
        }
    }

    /// RFC 3261 section 17.1.1.3: the ACK of a failure goes as its INVITE went, which the failure tells.
    pub(super) fn ack_reinvite_failure(&self, ctx: &mut Ctx<'_>, to: Side, failure: &Message) {
        let Some(dialog) = self.dialog(to) else { return };
        let over = upgraded_flow(ctx, dialog, failure);
        let via = over.unwrap_or(dialog.flow);
        let bytes = messages::relayed::failure_ack(&self.record, dialog, via, failure);
        ctx.send(over.unwrap_or_else(|| self.flow_to(to, dialog.flow)), bytes);
    }

    pub(super) fn ack_reinvite_now(&mut self, ctx: &mut Ctx<'_>) {
        self.reinvite_ack.again_at = None;
        if let Some(known) = self.reinvite_state().filter(|known| !known.is_pending()) {
            self.ack_one(ctx, known);
        }
    }

    fn ack_one(&self, ctx: &mut Ctx<'_>, known: &Reinvite) {
        let to = known.from.other();
        let Some(dialog) = self.dialog(to) else { return };
        if known.is_success() {
            let bytes = messages::relayed::success_ack(&self.record, dialog, known);
            ctx.send(self.flow_to(to, dialog.flow), bytes);
            return;
        }
        if let Ok(failure) = Message::parse(known.response.clone()) {
            self.ack_reinvite_failure(ctx, to, &failure);
        }
    }

    /// An ACK within a dialog that is not of the call's first INVITE.
    pub(super) fn ack_within(&mut self, ctx: &mut Ctx<'_>, side: Side, request: ReceivedRequest) {
        let number = request.message.cseq().number;
        if !self.is_current(side, number) || !self.is_known_reinvite(side, number) {
            // Of a refusal, or a repeated one.
            ctx.dropped(DropReason::StrayAck);
            return;
        }
        if let Some(invite) = &mut self.transactions.reinvite {
            invite.server.handle(ctx.now, InviteServerInput::Ack);
        }
        self.drain_reinvite(ctx);
        if self.is_finished() {
            return;
        }
        if self.is_late_reinvite() {
            self.push(ctx, CallEvent::ReinviteAck(request));
            return;
        }
        self.transactions.reinvite = None;
        self.reinvite_ack.has_come = true;
        self.schedule_lazy_commit(ctx);
    }

    pub(super) fn reinvite_ack_came(&mut self, ctx: &mut Ctx<'_>, request: ReceivedRequest) {
        if self.is_late_reinvite() {
            let keep = request.message.has_sdp();
            let ack = if keep { request.message.bytes().clone() } else { Bytes::new() };
            let change = CallChange::ReinviteAcked(AckSeen { ack });
            self.propose(ctx, change, Some(CallEvent::ReinviteAck(request)));
        }
    }

    /// Committed: its sender has the answer.
    pub(super) fn on_reinvite_acked(&mut self, ctx: &mut Ctx<'_>, trigger: Option<CallEvent>) {
        self.reinvite_ack.has_come = false;
        if let Some(CallEvent::ReinviteAck(_)) = trigger {
            self.transactions.reinvite = None;
            self.ack_reinvite_now(ctx);
        }
    }

    /// What may be lost, and is proposed when there is nothing else: that an INVITE takes long, and
    /// that its answer was acknowledged.
    pub(super) fn lazy_reinvite_change(&self) -> Option<CallChange> {
        if self.reinvite_ack.has_come && self.reinvite_state().is_some_and(|known| !known.acked) {
            return Some(CallChange::ReinviteAcked(AckSeen { ack: Bytes::new() }));
        }
        let invite = self.transactions.reinvite.as_ref().filter(|invite| invite.is_pending())?;
        let is_committed = self.is_known_reinvite(invite.from, invite.number());
        if is_committed { None } else { self.reinviting() }
    }

    /// The ACK of the answer to an INVITE within the dialogs never came. Without that of a 2xx the
    /// dialog is to be ended (section 13.3.1.4).
    pub(super) fn reinvite_ack_missing(&mut self, ctx: &mut Ctx<'_>) {
        let unacked = |known: &Reinvite| known.is_success() && !known.acked;
        if self.reinvite_state().is_some_and(unacked) && !self.reinvite_ack.has_come {
            let reason = EndReason::ReinviteAckTimeout;
            self.end_both(ctx, HangupBy::Timer, 408, reason, CallEvent::ReinviteNoAck);
        }
    }

    /// A side's dialog is gone, or it does not answer any more: the call is over.
    pub(super) fn side_gone(&mut self, ctx: &mut Ctx<'_>, side: Side, status: u16) {
        let reason = match side {
            Side::Caller => EndReason::CallerGone,
            Side::Callee => EndReason::CalleeGone,
        };
        self.end_both(ctx, HangupBy::Switch, status, reason, CallEvent::Gone { side, status });
    }

    /// Goes on with the INVITE within the dialogs that a predecessor has committed something of;
    /// the flag tells whether there is something to send.
    pub(super) fn recover_reinvite(
        &mut self,
        ctx: &mut Ctx<'_>,
        resend_at: Millis,
    ) -> Result<bool, super::recover::BadRecord> {
        let Some(known) = self.reinvite_state().filter(|known| !known.acked).cloned() else {
            let late = self.reinvite_state().is_some_and(|known| !known.ack.is_empty());
            self.reinvite_ack.again_at = late.then_some(resend_at);
            return Ok(late);
        };
        if known.request.is_empty() {
            return Ok(false);
        }
        let request =
            ReceivedRequest { flow: known.flow, message: Message::parse(known.request.clone())? };
        let Some(dialog) = self.dialog(known.from.other()) else { return Ok(false) };
        let (now, timers) = (ctx.now, ctx.options.timers);
        let near = known.flow.transport.is_reliable();
        let mut invite = Box::new(RelayedInvite {
            from: known.from,
            over: None,
            authorization: None,
            client: None,
            server: InviteServer::new(timers, near),
            request: Box::new(request),
            cancelled: false,
            cancel: None,
        });
        if known.is_pending() {
            let to = known.from.other();
            let (bytes, flow) = self.build_relayed(ctx, to, dialog, &invite.request.message, None, None);
            invite.over = (flow != dialog.flow).then_some(flow);
            let far = flow.transport.is_reliable();
            invite.client = Some(InviteClient::recover_calling(now, timers, far, bytes, resend_at));
        } else {
            let answer = Message::parse(known.response.clone())?;
            let Some(response) = self.reinvite_response(&invite, &answer) else {
                return Ok(false);
            };
            invite.server = if known.is_success() {
                let at = known.answered_at;
                InviteServer::recover_accepted(now, timers, near, response, at, resend_at)
            } else {
                InviteServer::recover_completed(now, timers, near, response, resend_at)
            };
        }
        self.transactions.reinvite = Some(invite);
        if !known.is_pending() && !self.is_late_reinvite() {
            self.reinvite_ack.again_at = Some(resend_at);
        }
        self.drain_reinvite(ctx);
        Ok(true)
    }
}

/// How a request of ours went that this is the answer to, if not as the dialog says.
fn upgraded_flow(ctx: &Ctx<'_>, dialog: &Dialog, answer: &Message) -> Option<Flow> {
    let went_over_tcp = answer.top_via().transport.eq_ignore_ascii_case("TCP");
    if went_over_tcp { ctx.large.known_over_tcp(dialog.flow) } else { None }
}
