//! A call that the callee has not answered yet: what each event leads to (RFC 3261 section 13, and
//! section 9 for CANCEL). Every branch either proposes or needs no proposal.

use bytes::Bytes;
use holdline_model::{
    Attempt, BranchFailure, CallChange, CalleeAnswer, Cancel, CancelCause, EndReason, Dialog,
    Disposition, Early, Fail, HangupBy, Side, Target, limits,
};
use holdline_sip::message::{Message, Method};

use super::call_event::{CallEvent, ReceivedRequest};
use super::challenged::is_challenge;
use super::{Call, Ctx};
use crate::dialogs;
use crate::messages::{self, ErrorResponse, status_of};
use crate::redirect::{Redirected, is_redirection};
use crate::{DropReason, RejectReason, session_timer};
use holdline_routing::Routing;

impl Call {
    pub(super) fn work_inviting(&mut self, ctx: &mut Ctx<'_>, work: CallEvent) {
        match work {
            CallEvent::Provisional { attempt, message } => self.early_media(ctx, attempt, message),
            CallEvent::Success { attempt, message } => self.picked_up(ctx, attempt, message),
            CallEvent::Failure { attempt, message } => self.target_failed(ctx, attempt, message),
            CallEvent::Silent { attempt } => self.target_silent(ctx, attempt),
            CallEvent::Cancel(request) => self.given_up_by_caller(ctx, CallEvent::Cancel(request)),
            // Section 15: the caller may end an early dialog with BYE; it is a CANCEL with a 200.
            CallEvent::Bye(Side::Caller, request) => {
                self.given_up_by_caller(ctx, CallEvent::Bye(Side::Caller, request));
            }
            // Section 15: the callee cannot; an early dialog is ended with a failure.
            CallEvent::Bye(Side::Callee, request) => {
                ctx.reject(&request, ErrorResponse::NoDialog, RejectReason::NoDialog);
            }
            CallEvent::HangUp => self.give_up(ctx, CancelCause::Admin, None),
            // Section 13.2.2.4: there is no 2xx yet that it could be for.
            CallEvent::Ack(_) => ctx.dropped(DropReason::StrayAck),
            CallEvent::Relay(side, request) => self.commit_then_relay(ctx, side, request),
            CallEvent::Updated { from, number, message } => {
                self.on_update_success(ctx, from, number, message);
            }
            // An early dialog has no numbers for a second try.
            CallEvent::Challenged { from, number, message } => {
                self.relay_response(ctx, from, number, &message);
            }
            CallEvent::Pracked { number, message } => self.on_prack_success(ctx, number, message),
            // Within an answered call only.
            CallEvent::NoAck
            | CallEvent::ReinviteProgress { .. }
            | CallEvent::Reinvited { .. }
            | CallEvent::ReinviteAck(_)
            | CallEvent::ReinviteNoAck
            | CallEvent::Refreshed { .. }
            // Section 12.2.1.2 is about confirmed dialogs; the INVITE tells what becomes of this.
            | CallEvent::Gone { .. } => {}
        }
    }

    fn early_media(&mut self, ctx: &mut Ctx<'_>, attempt: u16, message: Message) {
        if !self.is_pending(attempt) || self.is_given_up() {
            return;
        }
        let response = message.bytes().clone();
        if let Some((_, reliable)) = self.record.reliable(&response) {
            // The callee repeats it until the caller's PRACK comes through.
            if !reliable.acked {
                self.relay_provisional(ctx, attempt, &message);
            }
            return;
        }
        if self.record.early_of(attempt).is_some_and(|early| early.response == response) {
            // Committed before; the callee repeats it to keep the call from timing out (13.3.1.1).
            self.relay_provisional(ctx, attempt, &message);
            return;
        }
        let rseq = self.rseq_of(attempt, &message);
        let known = self.record.session.as_ref().map_or(0, |state| state.reliable.len());
        if (rseq.is_some() && known >= limits::MAX_RELIABLE) || !self.may_change(ctx, Side::Callee)
        {
            ctx.dropped(DropReason::QueueFull);
            return;
        }
        let early = Early { attempt, status: status_of(&message), response, rseq };
        let trigger = CallEvent::Provisional { attempt, message };
        self.propose(ctx, CallChange::Early(early), Some(trigger));
    }

    fn picked_up(&mut self, ctx: &mut Ctx<'_>, attempt: u16, message: Message) {
        let invite = self.set_up.invite.as_deref();
        let Some(callee) = dialogs::callee(&self.record, invite, attempt, &message, ctx.hosts())
        else {
            ctx.dropped(DropReason::StrayResponse);
            return;
        };
        if !self.is_pending(attempt) {
            // This target was given up for the next one.
            self.hang_up_fork(ctx, attempt, callee);
            return;
        }
        let trigger = Some(CallEvent::Success { attempt, message: message.clone() });
        if let Some(cause) = self.record.cancel {
            let fail = Fail { late_answer: Some(Box::new(callee)), ..given_up(cause, attempt) };
            self.propose(ctx, CallChange::Fail(Box::new(fail)), trigger);
            return;
        }
        match self.answer(ctx, attempt, callee, &message) {
            Some(answer) => self.propose(ctx, CallChange::Answer(Box::new(answer)), trigger),
            None => ctx.dropped(DropReason::StrayResponse),
        }
    }

    fn answer(
        &self,
        ctx: &Ctx<'_>,
        attempt: u16,
        callee: Dialog,
        message: &Message,
    ) -> Option<CalleeAnswer> {
        let invite = self.set_up.invite.as_deref()?;
        let caller = dialogs::caller(&self.record, invite, attempt, message, ctx.hosts());
        let longest =
            self.record.terms().map_or(ctx.options.max_call_duration, |it| it.max_duration);
        let end_by = longest.map(|limit| ctx.now + limit);
        let timer = session_timer::to_caller(&self.record, invite, message);
        let session_by = messages::relayed::session_by(&self.record, ctx.now, timer, message);
        let response = message.bytes().clone();
        Some(CalleeAnswer { attempt, response, caller, callee, end_by, session_by })
    }

    /// A target has refused the call, with a 486, say: the next one is tried, or the failure is relayed to the caller once
    /// that is committed.
    fn target_failed(&mut self, ctx: &mut Ctx<'_>, attempt: u16, message: Message) {
        if !self.is_pending(attempt) {
            // What followed from it is committed: it may be acknowledged.
            self.ack_failure(ctx, attempt, &message);
            return;
        }
        if let Some(fail) = self.superseded_by_redirect(attempt, &message) {
            let trigger = CallEvent::Failure { attempt, message };
            self.propose(ctx, CallChange::Fail(Box::new(fail)), Some(trigger));
            return;
        }
        let targets = self.follow_up_targets(ctx, attempt, &message);
        if !targets.is_empty() {
            let change = Attempt { index: self.record.round().end, targets, best: None };
            let trigger = CallEvent::Failure { attempt, message };
            self.propose(ctx, CallChange::Attempt(Box::new(change)), Some(trigger));
            return;
        }
        let status = match status_of(&message) {
            // The caller has nothing to do with who we are to a trunk.
            status if is_challenge(status) => 500,
            300..=399 | 485 if !self.may_redirect(ctx, attempt) => 480,
            status => status,
        };
        let failure = BranchFailure { attempt, status, response: message.bytes().clone() };
        self.branch_failed(ctx, failure, CallEvent::Failure { attempt, message });
    }

    /// The targets that a failure itself leads to: those of a redirection, or the same once more with what
    /// it asks for.
    fn follow_up_targets(&mut self, ctx: &Ctx<'_>, attempt: u16, message: &Message) -> Vec<Target> {
        if self.is_forking() || self.is_given_up() {
            return Vec::new();
        }
        if is_redirection(message) {
            return match self.set_up.redirected.take() {
                Some((other, Redirected::Targets(targets))) if other == attempt => targets,
                Some(_) | None => Vec::new(),
            };
        }
        let again = match status_of(message) {
            422 => self.with_longer_timer(attempt, message),
            status if is_challenge(status) => self.challenged(ctx, attempt, message),
            _ => None,
        };
        again.into_iter().collect()
    }

    /// How the call ends that is redirected to another number: it goes on as a call to that.
    fn superseded_by_redirect(&self, attempt: u16, message: &Message) -> Option<Fail> {
        let (by, to) = self.set_up.redirected.as_ref()?;
        let Redirected::Number(uri, _) = to else { return None };
        let is_open = !self.is_forking() && !self.is_given_up();
        let is_followed = is_open && *by == attempt && is_redirection(message);
        is_followed.then(|| Fail {
            attempt,
            by: HangupBy::Switch,
            cause: EndReason::Redirected.cause_with(status_of(message), Routing::number(uri)),
            disposition: Disposition::Failed,
            response: message.bytes().clone(),
            late_answer: None,
        })
    }

    /// Whether the caller may be told other places to call by a target.
    fn may_redirect(&self, ctx: &Ctx<'_>, attempt: u16) -> bool {
        let target = self.record.targets.get(usize::from(attempt));
        !self.has_two_tenants
            && target.is_none_or(|it| {
                ctx.routing.may_direct(&self.record, &it.trunk, &self.record.admission.trunk)
            })
    }

    /// A target with the session timer that it wants; `None` if it was not ours that it refused.
    fn with_longer_timer(&self, attempt: u16, message: &Message) -> Option<Target> {
        if self.record.targets.len() >= limits::MAX_TARGETS {
            return None;
        }
        let target = self.record.targets.get(usize::from(attempt))?;
        let fields = session_timer::longer(target, message)?;
        Some(Target { fields, parallel: false, ..target.clone() })
    }

    fn target_silent(&mut self, ctx: &mut Ctx<'_>, attempt: u16) {
        if !self.is_pending(attempt) {
            return;
        }
        // Also if the caller gave up before: that is what callers do at a trunk that is silent.
        self.trunk_silent(ctx, attempt);
        self.record_attempt_result(ctx.now, attempt, None);
        let failure = BranchFailure { attempt, status: REQUEST_TIMEOUT, response: Bytes::new() };
        self.branch_failed(ctx, failure, CallEvent::Silent { attempt });
    }

    fn given_up_by_caller(&mut self, ctx: &mut Ctx<'_>, trigger: CallEvent) {
        if self.record.cancel.is_some() {
            // Committed before: a retransmission, or the caller gives up what we gave up already.
            self.confirm_request(ctx, &trigger);
            return;
        }
        self.give_up(ctx, CancelCause::Caller, Some(trigger));
    }

    pub(super) fn give_up(
        &mut self,
        ctx: &mut Ctx<'_>,
        cause: CancelCause,
        trigger: Option<CallEvent>,
    ) {
        if self.record.cancel.is_none() {
            let trigger = trigger.or(match cause {
                CancelCause::Admin => Some(CallEvent::HangUp),
                CancelCause::Caller | CancelCause::NoAnswer => None,
            });
            self.propose(ctx, CallChange::Cancel(Cancel { cause }), trigger);
        }
    }

    /// No route leads to the dialled number, or a rule refuses the call.
    pub(super) fn fail_without_route(&mut self, ctx: &mut Ctx<'_>) {
        let (cause, reason) = crate::terms::rejection(&self.record);
        self.report_rejection(ctx, reason);
        let fail = Fail {
            attempt: 0,
            by: HangupBy::Switch,
            cause,
            disposition: Disposition::Failed,
            response: Bytes::new(),
            late_answer: None,
        };
        self.propose(ctx, CallChange::Fail(Box::new(fail)), None);
    }

    /// Tells the record that a provisional answer came: asynchronously, when there is nothing else
    /// to propose, so that it never holds up anything that matters more.
    pub(super) fn propose_ringing(&mut self, ctx: &mut Ctx<'_>) -> bool {
        if !self.is_lazy_commit_due(ctx.now) {
            return false;
        }
        self.lazy_commit_at = None;
        let Some((attempt, status)) = self.set_up.ringing.take() else { return false };
        let is_known = self.record.early_of(attempt).is_some();
        if is_known || !self.is_pending(attempt) || self.record.cancel.is_some() {
            return false;
        }
        let early = Early { attempt, status, response: Bytes::new(), rseq: None };
        self.propose(ctx, CallChange::Early(early), None);
        true
    }

    /// The 200 to a CANCEL or BYE whose effect is committed.
    pub(super) fn confirm_request(&self, ctx: &mut Ctx<'_>, trigger: &CallEvent) {
        match trigger {
            CallEvent::Cancel(request) | CallEvent::Bye(_, request) => self.reply_ok(ctx, request),
            CallEvent::Provisional { .. }
            | CallEvent::Success { .. }
            | CallEvent::Failure { .. }
            | CallEvent::Silent { .. }
            | CallEvent::Ack(_)
            | CallEvent::NoAck
            | CallEvent::Relay(..)
            | CallEvent::Updated { .. }
            | CallEvent::Challenged { .. }
            | CallEvent::Pracked { .. }
            | CallEvent::ReinviteProgress { .. }
            | CallEvent::Reinvited { .. }
            | CallEvent::ReinviteAck(_)
            | CallEvent::ReinviteNoAck
            | CallEvent::Refreshed { .. }
            | CallEvent::Gone { .. }
            | CallEvent::HangUp => {}
        }
    }

    pub(super) fn reply_ok(&self, ctx: &mut Ctx<'_>, request: &ReceivedRequest) {
        let tag = self.tag_for(&request.message);
        let bytes = messages::ok(&request.message, request.flow, &tag);
        let to = messages::reply_flow(&request.message, request.flow);
        let method = messages::label(request.message.cseq().method);
        ctx.respond(to, method, 200, bytes);
    }

    /// The To tag of an answer to a request that may have none: a CANCEL's answer carries the same
    /// tag as the answers to its INVITE (section 9.2).
    fn tag_for(&self, request: &Message) -> String {
        debug_assert!(
            request.to().tag.is_some() || *request.cseq().method == Method::Cancel,
            "only a CANCEL comes without our tag"
        );
        self.record.identifiers().caller_tag()
    }
}

/// How a call ends that was given up before an answer. The final answer is ours.
pub(super) fn given_up(cause: CancelCause, attempt: u16) -> Fail {
    let (by, status, reason, disposition) = match cause {
        CancelCause::Caller => (HangupBy::Caller, 487, EndReason::Canceled, Disposition::Canceled),
        CancelCause::NoAnswer => {
            (HangupBy::Timer, REQUEST_TIMEOUT, EndReason::NoAnswer, Disposition::NoAnswer)
        }
        CancelCause::Admin => {
            (HangupBy::Admin, 480, EndReason::AdminHangup, Disposition::Failed)
        }
    };
    Fail {
        attempt,
        by,
        cause: reason.cause(status),
        disposition,
        response: Bytes::new(),
        late_answer: None,
    }
}

/// How a failure of the callee's is billed.
pub(super) const fn disposition(status: u16) -> Disposition {
    match status {
        486 | 600 | 603 => Disposition::Busy,
        480 | 408 => Disposition::NoAnswer,
        _ => Disposition::Failed,
    }
}

pub(super) const REQUEST_TIMEOUT: u16 = 408;
