//! An answered call, before and after the caller's ACK: what each event leads to (RFC 3261 sections
//! 13.2.2.4, 13.3.1.4 and 15).

use bytes::Bytes;
use holdline_model::{EndReason, AckSeen, CallChange, Cause, End, HangupBy, Phase, Side};
use holdline_sip::message::Message;

use super::call_event::CallEvent;
use super::{Call, Ctx};

impl Call {
    pub(super) fn work_established(&mut self, ctx: &mut Ctx<'_>, work: CallEvent) {
        match work {
            CallEvent::Success { attempt, message } => self.answered_again(ctx, attempt, &message),
            // A fork's failure, or a late repetition; what followed from it is committed.
            CallEvent::Failure { attempt, message } => {
                self.ack_failure(ctx, attempt, &message);
                self.loser_over(ctx, attempt);
            }
            CallEvent::Ack(request) => self.ack_came(ctx, request),
            CallEvent::NoAck => self.ack_missing(ctx),
            // Section 9.2: a CANCEL has no effect on an INVITE that has its final answer.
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
            // Section 13.2.2.4: provisional answers after the 2xx mean nothing any more.
            CallEvent::Provisional { .. } => {}
            CallEvent::Silent { attempt } => self.loser_over(ctx, attempt),
        }
    }

    /// A 2xx after the answer: a repetition, or another fork's.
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

    /// The callee is acknowledged as soon as the answer is committed; with a late offer, when the
    /// caller's ACK is, which carries the SDP that the callee waits for.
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
        // Nothing hangs on it: a new owner that does not know repeats the answer, and is ACKed.
        self.mark_answer_received();
        self.schedule_lazy_commit(ctx);
    }

    /// The caller has the answer to its INVITE: it has acknowledged it, or begun the next.
    pub(super) fn mark_answer_received(&mut self) {
        if self.record.phase == Phase::Answered {
            self.ack.has_come = true;
            self.transactions.caller = None;
            self.set_up.invite = None;
        }
    }

    /// That the caller has acknowledged the answer, if the record does not know it yet.
    fn lazy_ack_change(&self) -> Option<CallChange> {
        let is_new = self.ack.has_come && self.record.phase == Phase::Answered;
        is_new.then(|| CallChange::AckSeen(AckSeen { ack: Bytes::new() }))
    }

    /// What is to be noted next.
    pub(super) fn next_lazy_change(&self) -> Option<CallChange> {
        self.lazy_ack_change().or_else(|| self.lazy_reinvite_change()).or_else(|| self.lazy_losers_change())
    }

    /// Proposes what is due in an answered call; false if there is nothing.
    pub(super) fn due_established(&mut self, ctx: &mut Ctx<'_>) -> bool {
        let end_by = self.record.answer.as_ref().and_then(|answer| answer.end_by);
        if end_by.is_some_and(|at| at <= ctx.now) {
            self.end_by_duration(ctx);
            return true;
        }
        let session_by = self.record.answer.as_ref().and_then(|answer| answer.session_by);
        if session_by.is_some_and(|at| at <= ctx.now) {
            // RFC 4028 section 10: nobody has refreshed it.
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
        self.probe_if_due(ctx)
    }

    fn ack_missing(&mut self, ctx: &mut Ctx<'_>) {
        if self.record.phase != Phase::Answered {
            return;
        }
        if self.party(Side::Caller).has_sent_request && !self.is_late_offer() {
            // It speaks within the dialog, so it has the answer: its ACKs are lost, or only a former owner saw one.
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
        // The BYE goes on with the number that it has in the other dialog.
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

    /// How the call ends: with a BYE to both.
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

    /// The call has lasted as long as it may.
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
        let cause = reason.cause(status);
        let mut end = self.end(by, cause);
        if let CallEvent::Gone { side, status: 481 } = &trigger {
            // It has no dialog that a BYE could end.
            match side {
                Side::Caller => end.bye_caller = false,
                Side::Callee => end.bye_callee = false,
            }
        }
        self.propose(ctx, CallChange::End(end), Some(trigger));
    }
}
