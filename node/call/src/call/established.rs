//! Event handling for an answered call, before and after the caller's ACK (RFC 3261 sections
//! 13.2.2.4, 13.3.1.4 and 15).

use bytes::Bytes;
use holdline_model::{AckSeen, CallChange, Cause, End, EndReason, HangupBy, Phase, Side};
use holdline_sip::message::Message;

use super::call_event::CallEvent;
use super::{Call, Ctx};

impl Call {
    pub(super) fn work_established(&mut self, ctx: &mut Ctx<'_>, work: CallEvent) {
        match work {
            CallEvent::Success { attempt, message } => self.answered_again(ctx, attempt, &message),
            // A losing branch failed, or a late retransmission. The outcome is already committed.
            CallEvent::Failure { attempt, message } => {
                self.ack_failure(ctx, attempt, &message);
                self.loser_over(ctx, attempt);
            }
            CallEvent::Ack(request) => self.ack_came(ctx, request),
            CallEvent::NoAck => self.ack_missing(ctx),
            // A CANCEL has no effect after the final response (section 9.2).
            CallEvent::Cancel(request) => self.reply_ok(ctx, &request),
            CallEvent::Bye(side, request) => self.hung_up(ctx, side, CallEvent::Bye(side, request)),
            CallEvent::HangUp => {
                self.end_both(ctx, HangupBy::Admin, 200, EndReason::AdminHangup, CallEvent::HangUp);
            }
            CallEvent::Relay(side, request) => self.commit_then_relay(ctx, side, request),
            CallEvent::Updated { from, number, message } => {
                self.on_update_success(ctx, from, number, message);
            }
            CallEvent::Challenged { from, number, message } => {
                self.challenged_within(ctx, from, number, message);
            }
            CallEvent::Pracked { number, message } => self.on_prack_success(ctx, number, message),
            CallEvent::ReinviteProgress { from, number, message } => {
                self.reinvite_progress(ctx, from, number, message);
            }
            CallEvent::Reinvited { from, number, message } => {
                self.reinvite_final(ctx, from, number, message);
            }
            CallEvent::ReinviteAck(request) => self.reinvite_ack_came(ctx, request),
            CallEvent::ReinviteNoAck => self.reinvite_ack_missing(ctx),
            CallEvent::Refreshed { side, message } => self.refreshed(ctx, side, &message),
            CallEvent::Gone { side, status } => self.side_gone(ctx, side, status),
            // Provisional responses after the 2xx are ignored (section 13.2.2.4).
            CallEvent::Provisional { .. } => {}
            CallEvent::Silent { attempt } => self.loser_over(ctx, attempt),
        }
    }

    /// Handles a further 2xx: a retransmission, or the response of another fork.
    fn answered_again(&mut self, ctx: &mut Ctx<'_>, attempt: u16, message: &Message) {
        if self.is_recorded_answer(attempt, message) {
            if self.may_ack_callee() {
                self.ack_callee(ctx);
            }
        } else {
            self.hang_up_other(ctx, attempt, message);
            self.loser_over(ctx, attempt);
        }
    }

    /// Returns whether the callee's 2xx may be acknowledged. That requires the committed answer
    /// and, with a late offer, the caller's committed ACK, which carries the SDP answer.
    fn may_ack_callee(&self) -> bool {
        self.record.phase == Phase::Confirmed || !self.is_late_offer()
    }

    fn ack_came(&mut self, ctx: &mut Ctx<'_>, request: super::ReceivedRequest) {
        if self.record.phase != Phase::Answered || self.ack.has_come {
            return;
        }
        if self.is_late_offer() {
            let keep = request.message.has_sdp();
            let ack = if keep { request.message.bytes().clone() } else { Bytes::new() };
            self.propose(ctx, CallChange::AckSeen(AckSeen { ack }), Some(CallEvent::Ack(request)));
            return;
        }
        // Safe to commit lazily: a new owner retransmits the 2xx and receives another ACK.
        self.mark_answer_received();
        self.schedule_lazy_commit(ctx);
    }

    /// Records that the caller has received the 2xx, as shown by its ACK or by a later request.
    pub(super) fn mark_answer_received(&mut self) {
        if self.record.phase == Phase::Answered {
            self.ack.has_come = true;
            self.transactions.caller = None;
            self.set_up.invite = None;
        }
    }

    /// Returns the change that records the caller's ACK, if it is not yet committed.
    fn lazy_ack_change(&self) -> Option<CallChange> {
        let is_new = self.ack.has_come && self.record.phase == Phase::Answered;
        is_new.then(|| CallChange::AckSeen(AckSeen { ack: Bytes::new() }))
    }

    /// Returns the next change to commit lazily.
    pub(super) fn next_lazy_change(&self) -> Option<CallChange> {
        self.lazy_ack_change()
            .or_else(|| self.lazy_reinvite_change())
            .or_else(|| self.lazy_losers_change())
    }

    /// Proposes the next due change of an answered call. Returns `false` if nothing is due.
    pub(super) fn due_established(&mut self, ctx: &mut Ctx<'_>) -> bool {
        let end_by = self.record.answer.as_ref().and_then(|answer| answer.end_by);
        let session_by = self.record.answer.as_ref().and_then(|answer| answer.session_by);
        let is_over = [end_by, session_by].into_iter().flatten().any(|at| at <= ctx.now);
        if is_over && self.confirm_survival(ctx) {
            return true;
        }
        if end_by.is_some_and(|at| at <= ctx.now) {
            self.end_by_duration(ctx);
            return true;
        }
        if session_by.is_some_and(|at| at <= ctx.now) {
            // The session was not refreshed in time (RFC 4028 section 10).
            let cause = EndReason::SessionExpired.cause(408);
            let end = self.end(HangupBy::Timer, cause);
            self.propose(ctx, CallChange::End(end), None);
            return true;
        }
        if self.is_lazy_commit_due(ctx.now)
            && let Some(change) = self.next_lazy_change()
        {
            self.propose(ctx, change, None);
            return true;
        }
        self.lazy_commit_at = self.lazy_commit_at.filter(|at| ctx.now < *at);
        self.conclude_verification(ctx) || self.probe_if_due(ctx)
    }

    fn ack_missing(&mut self, ctx: &mut Ctx<'_>) {
        if self.record.phase != Phase::Answered {
            return;
        }
        if self.party(Side::Caller).has_sent_request && !self.is_late_offer() {
            // An in-dialog request shows that the caller has the 2xx. Its ACKs were lost or reached
            // only a previous owner.
            self.mark_answer_received();
            self.schedule_lazy_commit(ctx);
            return;
        }
        let cause = EndReason::AckTimeout.cause(408);
        let end = End { ack_timed_out: true, ..self.end(HangupBy::Timer, cause) };
        self.propose(ctx, CallChange::End(end), Some(CallEvent::NoAck));
    }

    fn hung_up(&mut self, ctx: &mut Ctx<'_>, side: Side, trigger: CallEvent) {
        let CallEvent::Bye(_, request) = &trigger else { return };
        let (by, reason) = match side {
            Side::Caller => (HangupBy::Caller, EndReason::CallerHangup),
            Side::Callee => (HangupBy::Callee, EndReason::CalleeHangup),
        };
        let number = request.message.cseq().number;
        let cause = reason.cause(200);
        let mut end = self.end(by, cause);
        end.bye_cseq = Some(number);
        // The relayed BYE takes its translated CSeq number in the other dialog.
        let passed = self.dialog(side.other()).map_or(0, |dialog| dialog.passed_cseq(number));
        match side {
            Side::Caller => {
                end.bye_caller = false;
                end.callee_cseq = end.callee_cseq.max(passed);
            }
            Side::Callee => {
                end.bye_callee = false;
                end.caller_cseq = end.caller_cseq.max(passed);
            }
        }
        self.propose(ctx, CallChange::End(end), Some(trigger));
    }

    /// Builds an `End` that sends a BYE to both sides.
    fn end(&self, by: HangupBy, cause: Cause) -> End {
        End {
            by,
            cause,
            ack_timed_out: false,
            bye_caller: true,
            bye_callee: true,
            bye_cseq: None,
            caller_cseq: self.own_cseq(Side::Caller),
            callee_cseq: self.own_cseq(Side::Callee),
        }
    }

    /// Ends a call that has reached its maximum duration.
    fn end_by_duration(&mut self, ctx: &mut Ctx<'_>) {
        let cause = EndReason::MaxDuration.cause(200);
        let end = self.end(HangupBy::Timer, cause);
        self.propose(ctx, CallChange::End(end), None);
    }

    pub(super) fn end_both(
        &mut self,
        ctx: &mut Ctx<'_>,
        by: HangupBy,
        status: u16,
        reason: EndReason,
        trigger: CallEvent,
    ) {
        // Only a 481 from a side that has not been up since an outage outweighs the other side.
        let is_hung_up =
            matches!(&trigger, CallEvent::Gone { side, status: 481 } if !self.is_up(*side));
        if by != HangupBy::Admin && !is_hung_up && self.confirm_survival(ctx) {
            self.enqueue(ctx, trigger);
            return;
        }
        let cause = reason.cause(status);
        let mut end = self.end(by, cause);
        if let CallEvent::Gone { side, status: 481 } = &trigger {
            // A 481 means that this side has no dialog, so it needs no BYE.
            match side {
                Side::Caller => end.bye_caller = false,
                Side::Callee => end.bye_callee = false,
            }
        }
        self.propose(ctx, CallChange::End(end), Some(trigger));
    }
}
