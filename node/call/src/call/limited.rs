//! Applies the decisions of limits: rejected calls, delayed calls, and targets that are full.

use bytes::Bytes;
use holdline_model::limit::LimitRejection;
use holdline_model::{
    Attempt, CallChange, CancelCause, CdrId, Disposition, EndReason, Fail, HangupBy, Millis,
};

use super::{Call, CallFate, Ctx};
use crate::messages::{self, ErrorResponse};
use crate::{Event, RejectReason};

impl Call {
    /// Handles a limit's rejection of the call or of its next target. The decision is committed, so
    /// no other owner can respond differently.
    pub(super) fn limited(&mut self, ctx: &mut Ctx<'_>, rejection: LimitRejection) -> CallFate {
        let Some(proposal) = self.proposal.take() else { return CallFate::Keep };
        if let CallChange::Attempt(attempt) = &proposal.command.change {
            let change = self.after_full_target(attempt);
            ctx.event(limit_event(&rejection));
            self.propose(ctx, change, proposal.trigger);
            return CallFate::Keep;
        }
        if self.set_up.has_responded {
            // The caller has a provisional response and no longer retransmits, so the rejection
            // needs a transaction that retransmits it until the ACK.
            ctx.event(limit_event(&rejection));
            self.record.failed(&rejected_by_limit(&rejection), ctx.now, CdrId::default());
            self.on_fail(ctx, None);
            return CallFate::Keep;
        }
        if let Some(invite) = &self.set_up.invite {
            let LimitRejection { status, retry_after_ms, .. } = rejection;
            let error = ErrorResponse::Limited { status, retry_after_ms };
            let bytes = messages::reject(invite, self.record.admission.flow, error);
            ctx.event(limit_event(&rejection));
            self.report_rejection(ctx, RejectReason::Limited);
            ctx.respond(self.reply_to, "INVITE", status, bytes);
        }
        CallFate::Forget
    }

    /// Emits the event for a rejected INVITE.
    pub(super) fn report_rejection(&self, ctx: &mut Ctx<'_>, reason: RejectReason) {
        ctx.event(Event::RequestRejected {
            reason,
            method: "INVITE",
            flow: self.record.admission.flow,
        });
    }

    /// Returns the change to propose when a target's trunk is at its concurrent call limit: the
    /// next round, or the failure of the call.
    fn after_full_target(&self, full: &Attempt) -> CallChange {
        // The rejected change did not add its new targets, so the index stays the same.
        let is_added = !full.targets.is_empty();
        let index = if is_added { full.index } else { self.record.round_from(full.index).end };
        if usize::from(index) < self.record.targets.len() {
            let best = full.best.clone();
            return CallChange::Attempt(Box::new(Attempt { index, targets: Vec::new(), best }));
        }
        CallChange::Fail(Box::new(Fail {
            attempt: self.record.attempt,
            by: HangupBy::Switch,
            cause: EndReason::TrunkFull.cause(503),
            disposition: Disposition::Failed,
            response: Bytes::new(),
            late_answer: None,
        }))
    }

    /// Returns the time until which a limit delays the first INVITE, or `None` if it is not
    /// delayed.
    pub(super) fn held_until(&self, now: Millis) -> Option<Millis> {
        let admission = &self.record.admission;
        let until = admission.at.plus_ms(admission.permit.hold_ms);
        let is_first = self.record.attempt == admission.permit.first;
        let is_silent = self.record.early.is_empty();
        (is_first && is_silent && until > now).then_some(until)
    }

    /// Fails a call that was canceled before any INVITE was sent.
    pub(super) fn given_up_while_held(&mut self, ctx: &mut Ctx<'_>, cause: CancelCause) {
        self.set_up.release_at = None;
        self.propose(
            ctx,
            CallChange::Fail(Box::new(super::inviting::given_up(cause, self.record.attempt))),
            None,
        );
    }
}

/// Builds the failure of a call that a limit rejects after the caller got a provisional response.
fn rejected_by_limit(rejection: &LimitRejection) -> Fail {
    Fail {
        attempt: 0,
        by: HangupBy::Switch,
        cause: EndReason::LimitReached.cause_with(rejection.status, &rejection.class),
        disposition: Disposition::Failed,
        response: Bytes::new(),
        late_answer: None,
    }
}

fn limit_event(rejection: &LimitRejection) -> Event {
    let LimitRejection { class, shortage, status, .. } = rejection;
    Event::Limited { class: class.clone(), shortage: *shortage, status: *status }
}
