//! Acts on a committed change: sends, in order, the messages that "commit before you speak" held
//! back.

use holdline_model::{
    CallChange, CallCommand, CancelCause, CdrId, Disposition, HangupBy, Phase, Side,
};
use holdline_sip::message::Message;
use holdline_sip::transaction::InviteServerInput;

use super::call_event::CallEvent;
use super::{Call, Ctx};
use crate::Event;
use crate::messages;
use crate::redirect::superseded;

impl Call {
    pub(super) fn committed(
        &mut self,
        ctx: &mut Ctx<'_>,
        command: &CallCommand,
        trigger: Option<CallEvent>,
        cdr: Option<CdrId>,
    ) {
        let before = self.record.phase;
        let was_late_offer = self.is_late_offer();
        self.record.advance(command);
        self.record.change(&command.change, command.at, cdr.unwrap_or_default());
        if self.record.phase != Phase::Inviting {
            self.set_up.attempts = Vec::new();
        }
        match &command.change {
            CallChange::Admit(_) => self.on_admitted(ctx),
            CallChange::Attempt(_) => self.on_attempt(ctx, trigger),
            CallChange::Early(_) => {
                if let Some(CallEvent::Provisional { attempt, message }) = trigger {
                    self.set_up.ringing =
                        self.set_up.ringing.filter(|(other, _)| *other != attempt);
                    self.relay_provisional(ctx, attempt, &message);
                } else if let Some(CallEvent::Relay(side, request)) = trigger {
                    self.relay(ctx, side, request);
                }
            }
            CallChange::BranchFailed(over) => self.on_branch_over(ctx, over.attempt, trigger),
            CallChange::BranchesCanceled | CallChange::Merged(_) | CallChange::Verified(_) => {}
            CallChange::LocalRequest(local) => match trigger {
                None => self.send_probe(ctx, *local),
                Some(trigger) => self.retry_with_credentials(ctx, trigger),
            },
            CallChange::Cancel(_) => self.on_cancel(ctx, trigger),
            CallChange::Answer(answer) => {
                let setup_ms = command.at.since(self.record.admission.at);
                ctx.event(Event::Answered { call: self.record.call, setup_ms });
                self.on_answer(ctx, &answer.response, trigger);
            }
            CallChange::AckSeen(_) => self.on_ack_seen(ctx, was_late_offer),
            CallChange::Reinviting(_) => self.on_reinviting(ctx, trigger),
            CallChange::Reinvited(_) => {
                self.on_reinvited(ctx, trigger);
                self.session_changed(ctx);
            }
            CallChange::ReinviteAcked(_) => self.on_reinvite_acked(ctx, trigger),
            CallChange::Updated(_) => {
                if let Some(CallEvent::Updated { from, number, message }) = trigger {
                    self.relay_response(ctx, from, number, &message);
                }
                self.session_changed(ctx);
            }
            CallChange::Pracked(_) => {
                if let Some(CallEvent::Pracked { number, message }) = trigger {
                    self.relay_response(ctx, Side::Caller, number, &message);
                }
            }
            CallChange::CseqAdvanced(_) => {
                if let Some(CallEvent::Relay(side, request)) = trigger {
                    self.relay_queued(ctx, side, request);
                }
            }
            CallChange::Fail(fail) => {
                self.ended(ctx, fail.disposition, fail.by, cdr);
                self.on_fail(ctx, trigger);
            }
            CallChange::End(end) => {
                self.ended(ctx, Disposition::Answered, end.by, cdr);
                if before == Phase::Answered && was_late_offer {
                    // With a late offer the callee's 2xx is still unacknowledged. The ACK must
                    // precede the BYE.
                    self.ack_callee(ctx);
                }
                self.on_end(ctx, trigger);
            }
        }
    }

    fn ended(&self, ctx: &mut Ctx<'_>, disposition: Disposition, by: HangupBy, cdr: Option<CdrId>) {
        ctx.event(Event::Ended { call: self.record.call, disposition, by, cdr });
    }

    fn on_admitted(&mut self, ctx: &mut Ctx<'_>) {
        let trunk = self.record.admission.trunk.clone();
        ctx.event(Event::Admitted { call: self.record.call, trunk });
        if !self.record.admission.permit.marks.is_empty() {
            ctx.event(Event::Marked { call: self.record.call });
        }
        if self.record.targets.is_empty() {
            return;
        }
        let timeout_ms = ctx.options.timers.transaction_timeout_ms();
        if ctx.now.since(self.record.admission.at) >= timeout_ms {
            // The commit took longer than the caller's Timer B, so the caller has given up. Do not
            // ring.
            self.given_up_while_held(ctx, CancelCause::Caller);
            return;
        }
        self.send_trying(ctx);
        self.set_up.release_at = self.held_until(ctx.now);
        if self.set_up.release_at.is_none() {
            self.start_round(ctx);
        }
    }

    /// Re-evaluates probing, because a session change can change the refresher.
    fn session_changed(&mut self, ctx: &Ctx<'_>) {
        if self.record.phase == Phase::Confirmed {
            self.watch_both(ctx);
        }
    }

    fn on_attempt(&mut self, ctx: &mut Ctx<'_>, trigger: Option<CallEvent>) {
        for attempt in self.record.round() {
            if let Some(target) = self.record.targets.get(usize::from(attempt)) {
                let trunk = target.trunk.clone();
                ctx.event(Event::Attempted { call: self.record.call, trunk });
            }
        }
        self.settle_target(ctx, trigger.as_ref());
        self.transactions.branches.clear();
        self.leave_early_dialog(ctx);
        self.set_up.forget_ringing();
        self.start_round(ctx);
    }

    /// Sends the 200 to the BYE or CANCEL that ends the call, and keeps the request so that its
    /// Reason and body can be relayed.
    fn confirm_termination(&mut self, ctx: &mut Ctx<'_>, trigger: Option<CallEvent>) {
        let Some(trigger) = trigger else { return };
        self.confirm_request(ctx, &trigger);
        if let CallEvent::Bye(_, request) | CallEvent::Cancel(request) = trigger {
            self.transactions.terminating_request = Some(Box::new(request.message));
        }
    }

    fn on_cancel(&mut self, ctx: &mut Ctx<'_>, trigger: Option<CallEvent>) {
        self.confirm_termination(ctx, trigger);
        self.set_up.forget_ringing();
        self.cancel_unwanted(ctx);
        self.wait_for_losers(ctx.now);
    }

    fn on_answer(
        &mut self,
        ctx: &mut Ctx<'_>,
        response: &bytes::Bytes,
        trigger: Option<CallEvent>,
    ) {
        let message = match trigger {
            Some(CallEvent::Success { message, .. }) => Some(message),
            Some(_) | None => Message::parse(response.clone()).ok(),
        };
        self.set_up.forget_ringing();
        self.set_up.early_again_at = None;
        if let Some(message) = &message {
            self.relay_answer(ctx, message);
        }
        if !self.is_late_offer() {
            self.ack_callee(ctx);
        }
        self.cancel_losers(ctx);
    }

    /// Relays the callee's 2xx to the caller and retransmits it until the ACK arrives.
    pub(super) fn relay_answer(&mut self, ctx: &mut Ctx<'_>, message: &Message) {
        let Some(invite) = self.set_up.current_invite() else { return };
        let response = messages::answer(&self.record, invite, message);
        self.respond_to_caller(ctx, InviteServerInput::Success { response, until_ack: true });
    }

    fn on_ack_seen(&mut self, ctx: &mut Ctx<'_>, was_late_offer: bool) {
        if was_late_offer {
            self.ack_callee(ctx);
        }
        self.transactions.caller = None;
        self.set_up.invite = None;
        self.watch_both(ctx);
    }

    pub(super) fn on_fail(&mut self, ctx: &mut Ctx<'_>, trigger: Option<CallEvent>) {
        self.settle_target(ctx, trigger.as_ref());
        self.set_up.forget_ringing();
        self.set_up.early_again_at = None;
        if self.record.end.as_ref().is_some_and(|end| end.late_answer.is_some()) {
            self.ack_callee(ctx);
            self.start_bye(ctx, Side::Callee, None);
        }
        if superseded(&self.record) {
            // The successor call has taken over the caller's INVITE transaction.
            self.transactions.caller = None;
        } else if let Some(failure) = self.failure_to_caller() {
            self.respond_to_caller(ctx, InviteServerInput::Failure(failure));
        }
        self.leave_early_dialog(ctx);
        self.cancel_losers(ctx);
    }

    /// Builds the caller's final response from the record of a failed call. Returns `None` if a
    /// redirect superseded the call.
    pub(super) fn failure_to_caller(&self) -> Option<bytes::Bytes> {
        let end = self.record.end.as_ref().filter(|_| !superseded(&self.record))?;
        let invite = self.set_up.current_invite()?;
        let response =
            (!end.response.is_empty()).then(|| Message::parse(end.response.clone()).ok()).flatten();
        Some(messages::failure(&self.record, invite, end.cause.status, response.as_ref()))
    }

    fn on_end(&mut self, ctx: &mut Ctx<'_>, trigger: Option<CallEvent>) {
        self.confirm_termination(ctx, trigger);
        self.transactions.watches = [None, None];
        let (to_caller, to_callee, status) = match &self.record.end {
            Some(end) => (end.bye_caller, end.bye_callee, end.cause.status),
            None => (false, false, 200),
        };
        self.end_reinvite(ctx, if status == 200 { 487 } else { status });
        // The 2xx of a late-offer re-INVITE must be acknowledged before the BYE.
        if self.is_late_reinvite() {
            self.ack_reinvite(ctx);
        }
        if to_callee {
            self.start_bye(ctx, Side::Callee, None);
        }
        // The BYE to the caller waits until its ACK arrives or times out (RFC 3261 section 15).
        let awaits_ack =
            self.transactions.caller.as_ref().is_some_and(|server| server.awaits_ack());
        if to_caller && !awaits_ack {
            self.start_bye(ctx, Side::Caller, None);
        }
        if !to_caller || !awaits_ack {
            self.transactions.caller = None;
            self.set_up.invite = None;
        }
    }
}
