//! The final response to a re-INVITE, its ACK, and recovery from a takeover between the two (RFC
//! 3261 sections 13.2.2.4, 13.3.1.4 and 14).

use bytes::Bytes;
use holdline_model::{
    AckSeen, CallChange, Dialog, EndReason, Flow, HangupBy, Millis, Reinvite, Reinvited, Side,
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
    /// Handles the final response to a relayed re-INVITE.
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
                // A previous owner relayed it and we rejected it since, so the sender will not
                // retransmit it.
                self.ack_reinvite_failure(ctx, from.other(), &message);
                return;
            }
            // A previous owner relayed it. The sender retransmits it, and we then relay it again.
            ctx.dropped(DropReason::StrayResponse);
            return;
        };
        let status = status_of(&message);
        let trigger = CallEvent::Reinvited { from, number, message: message.clone() };
        if !invite.cancelled && self.propose_auth_retry(ctx, from, number, &message, trigger) {
            return;
        }
        if !matches!(status, 481 | 408) {
            self.mark_active(from.other());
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

    /// Relays and acknowledges the final response, which is now committed.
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
            // A 481 or 408 terminates the dialog (section 12.2.1.2).
            self.enqueue(ctx, CallEvent::Gone { side: from.other(), status });
        }
    }

    /// Returns whether the 2xx carried the SDP offer, and the sender's ACK with the SDP answer is
    /// not yet committed.
    pub(super) fn is_late_reinvite(&self) -> bool {
        let offered = |invite: &RelayedInvite| invite.request.message.has_sdp();
        self.transactions.reinvite.as_deref().is_some_and(|invite| !offered(invite))
            && self.reinvite_state().is_some_and(|known| known.is_success() && !known.acked)
    }

    /// Acknowledges the committed final response. With a late offer this waits for the sender's
    /// ACK.
    pub(super) fn ack_reinvite(&mut self, ctx: &mut Ctx<'_>) {
        if !self.is_late_reinvite() || self.is_finished() {
            self.ack_reinvite_now(ctx);
        }
    }

    /// Acknowledges a failure over the transport that the INVITE used, as shown by the response's
    /// Via (RFC 3261 section 17.1.1.3).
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

    /// Handles the ACK of a re-INVITE.
    pub(super) fn ack_within(&mut self, ctx: &mut Ctx<'_>, side: Side, request: ReceivedRequest) {
        let number = request.message.cseq().number;
        if !self.is_current(side, number) || !self.is_known_reinvite(side, number) {
            // The ACK of a local rejection, or a retransmission.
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

    /// Acts on the committed ACK of a re-INVITE. With a late offer it relays the ACK.
    pub(super) fn on_reinvite_acked(&mut self, ctx: &mut Ctx<'_>, trigger: Option<CallEvent>) {
        self.reinvite_ack.has_come = false;
        if let Some(CallEvent::ReinviteAck(_)) = trigger {
            self.transactions.reinvite = None;
            self.ack_reinvite_now(ctx);
        }
    }

    /// Returns the re-INVITE change to commit lazily: that it was acknowledged, or that it is still
    /// pending.
    pub(super) fn lazy_reinvite_change(&self) -> Option<CallChange> {
        if self.reinvite_ack.has_come && self.reinvite_state().is_some_and(|known| !known.acked) {
            return Some(CallChange::ReinviteAcked(AckSeen { ack: Bytes::new() }));
        }
        let invite = self.transactions.reinvite.as_ref().filter(|invite| invite.is_pending())?;
        let is_committed = self.is_known_reinvite(invite.from, invite.number());
        if is_committed { None } else { self.reinviting() }
    }

    /// Handles the timeout of a re-INVITE's ACK. An unacknowledged 2xx ends the call (section
    /// 13.3.1.4).
    pub(super) fn reinvite_ack_missing(&mut self, ctx: &mut Ctx<'_>) {
        let unacked = |known: &Reinvite| known.is_success() && !known.acked;
        if self.reinvite_state().is_some_and(unacked) && !self.reinvite_ack.has_come {
            let reason = EndReason::ReinviteAckTimeout;
            self.end_both(ctx, HangupBy::Timer, 408, reason, CallEvent::ReinviteNoAck);
        }
    }

    /// Ends the call because a side has lost its dialog or stopped responding.
    pub(super) fn side_gone(&mut self, ctx: &mut Ctx<'_>, side: Side, status: u16) {
        let reason = match side {
            Side::Caller => EndReason::CallerGone,
            Side::Callee => EndReason::CalleeGone,
        };
        self.end_both(ctx, HangupBy::Switch, status, reason, CallEvent::Gone { side, status });
    }

    /// Resumes a re-INVITE that a previous owner committed. Returns whether anything must be
    /// retransmitted.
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
            may_be_acked: !known.is_pending(),
        });
        if known.is_pending() {
            let to = known.from.other();
            let (bytes, flow) =
                self.build_relayed(ctx, to, dialog, &invite.request.message, None, None);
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

/// Returns the TCP flow of our request if the response's Via shows that it was moved from UDP to
/// TCP.
fn upgraded_flow(ctx: &Ctx<'_>, dialog: &Dialog, answer: &Message) -> Option<Flow> {
    let went_over_tcp = answer.top_via().transport.eq_ignore_ascii_case("TCP");
    if went_over_tcp { ctx.large.known_over_tcp(dialog.flow) } else { None }
}
