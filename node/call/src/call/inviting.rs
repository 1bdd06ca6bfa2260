//! Event handling for a call that is not yet answered (RFC 3261 sections 13 and 9).

use bytes::Bytes;
use holdline_model::{
    Attempt, BranchFailure, CallChange, CalleeAnswer, Cancel, CancelCause, Dialog, Disposition,
    Early, EndReason, Fail, HangupBy, Side, Target, limits,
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
            // The caller may end an early dialog with BYE (section 15). Treat it like a CANCEL.
            CallEvent::Bye(Side::Caller, request) => {
                self.given_up_by_caller(ctx, CallEvent::Bye(Side::Caller, request));
            }
            // The callee must not send BYE in an early dialog (section 15).
            CallEvent::Bye(Side::Callee, request) => {
                ctx.reject(&request, ErrorResponse::NoDialog, RejectReason::NoDialog);
            }
            CallEvent::HangUp => self.give_up(ctx, CancelCause::Admin, None),
            // There is no 2xx to acknowledge yet (section 13.2.2.4).
            CallEvent::Ack(_) => ctx.dropped(DropReason::StrayAck),
            CallEvent::Relay(side, request) => self.commit_then_relay(ctx, side, request),
            CallEvent::Updated { from, number, message } => {
                self.on_update_success(ctx, from, number, message);
            }
            // An early dialog has no spare CSeq numbers for a retry with credentials.
            CallEvent::Challenged { from, number, message } => {
                self.relay_response(ctx, from, number, &message);
            }
            CallEvent::Pracked { number, message } => self.on_prack_success(ctx, number, message),
            // These occur only after the answer.
            CallEvent::NoAck
            | CallEvent::ReinviteProgress { .. }
            | CallEvent::Reinvited { .. }
            | CallEvent::ReinviteAck(_)
            | CallEvent::ReinviteNoAck
            | CallEvent::Refreshed { .. }
            // Section 12.2.1.2 covers confirmed dialogs. The INVITE transaction decides this one.
            | CallEvent::Gone { .. } => {}
        }
    }

    fn early_media(&mut self, ctx: &mut Ctx<'_>, attempt: u16, message: Message) {
        if !self.is_pending(attempt) || self.is_given_up() {
            return;
        }
        let response = message.bytes().clone();
        if let Some((_, reliable)) = self.record.reliable(&response) {
            // The callee retransmits it until the caller's PRACK has been relayed.
            if !reliable.acked {
                self.relay_provisional(ctx, attempt, &message);
            }
            return;
        }
        if self.record.early_of(attempt).is_some_and(|early| early.response == response) {
            // Already committed. The callee repeats it to keep the call from timing out (section
            // 13.3.1.1).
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
            // We have already failed over from this target.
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

    /// Handles a target's failure response: proposes a redirect, a retry, failover, or the failure
    /// of the call.
    fn target_failed(&mut self, ctx: &mut Ctx<'_>, attempt: u16, message: Message) {
        if !self.is_pending(attempt) {
            // The consequences are already committed, so the ACK may be sent.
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
            // The challenge concerns our credentials with the trunk. The caller cannot satisfy it.
            status if is_challenge(status) => 500,
            300..=399 | 485 if !self.may_redirect(ctx, attempt) => 480,
            status => status,
        };
        let failure = BranchFailure { attempt, status, response: message.bytes().clone() };
        self.branch_failed(ctx, failure, CallEvent::Failure { attempt, message });
    }

    /// Returns the targets that a failure produces: the contacts of a 3xx, or the same target with
    /// credentials (401, 407) or a longer session interval (422).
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

    /// Returns the failure that ends a call redirected to another number. A successor call takes
    /// over the INVITE.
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

    /// Returns whether a target's redirect may be relayed to the caller.
    fn may_redirect(&self, ctx: &Ctx<'_>, attempt: u16) -> bool {
        let target = self.record.targets.get(usize::from(attempt));
        !self.has_two_tenants
            && target.is_none_or(|it| {
                ctx.routing.may_direct(&self.record, &it.trunk, &self.record.admission.trunk)
            })
    }

    /// Returns a copy of the target with the session interval required by a 422, or `None` if the
    /// rejected interval was not ours.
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
        // Report the timeout even if the caller has canceled, since that is how callers react to a
        // dead trunk.
        self.trunk_silent(ctx, attempt);
        self.record_attempt_result(ctx.now, attempt, None);
        let failure = BranchFailure { attempt, status: REQUEST_TIMEOUT, response: Bytes::new() };
        self.branch_failed(ctx, failure, CallEvent::Silent { attempt });
    }

    fn given_up_by_caller(&mut self, ctx: &mut Ctx<'_>, trigger: CallEvent) {
        if self.record.cancel.is_some() {
            // The cancellation is already committed: this is a retransmission, or we canceled the
            // call first.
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
                CancelCause::Caller | CancelCause::NoAnswer | CancelCause::Replaced => None,
            });
            self.propose(ctx, CallChange::Cancel(Cancel { cause }), trigger);
        }
    }

    /// Proposes the failure of a call that has no route or is rejected by a rule.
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

    /// Lazily commits that a provisional response arrived. This runs only when nothing else is due,
    /// so that it does not get ahead of a more important proposal.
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

    /// Sends the 200 to a CANCEL or BYE whose effect is committed.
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

    /// Returns the To tag for a response to a request without one. The response to a CANCEL should
    /// carry the same tag as the response to the INVITE (section 9.2).
    fn tag_for(&self, request: &Message) -> String {
        debug_assert!(
            request.to().tag.is_some() || *request.cseq().method == Method::Cancel,
            "only a CANCEL can lack our To tag"
        );
        self.record.identifiers().caller_tag()
    }
}

/// Builds the failure of a canceled call, for which we generate the final response.
pub(super) fn given_up(cause: CancelCause, attempt: u16) -> Fail {
    let (by, status, reason, disposition) = match cause {
        CancelCause::Caller => (HangupBy::Caller, 487, EndReason::Canceled, Disposition::Canceled),
        CancelCause::NoAnswer => {
            (HangupBy::Timer, REQUEST_TIMEOUT, EndReason::NoAnswer, Disposition::NoAnswer)
        }
        CancelCause::Admin => (HangupBy::Admin, 480, EndReason::AdminHangup, Disposition::Failed),
        CancelCause::Replaced => {
            (HangupBy::Switch, 487, EndReason::Replaced, Disposition::Canceled)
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

/// Maps a callee's failure status to the CDR disposition.
pub(super) const fn disposition(status: u16) -> Disposition {
    match status {
        486 | 600 | 603 => Disposition::Busy,
        480 | 408 => Disposition::NoAnswer,
        _ => Disposition::Failed,
    }
}

pub(super) const REQUEST_TIMEOUT: u16 = 408;
