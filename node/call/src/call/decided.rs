//! Handles the outcome of a proposal.

use holdline_model::{CallChange, CdrId, Millis, Phase, Rejection, Reply, Step};

use super::{Call, Ctx};
use crate::messages::{self, ErrorResponse};
use crate::{DropReason, Event, RejectReason, Undecided};

/// The maximum exponent of the backoff between retries of an undecided proposal. Backing off avoids
/// adding load to a cluster that is already slow.
pub(super) const MAX_DOUBLINGS: u32 = 4;

/// Whether the engine keeps the state machine of a call.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum CallFate {
    Keep,
    /// Drop the state machine and send nothing more for the call.
    Forget,
}

impl Call {
    /// Handles the outcome of the proposal for `step`, which may be unknown.
    pub(crate) fn decided(
        &mut self,
        ctx: &mut Ctx<'_>,
        step: Step,
        outcome: Result<Reply, Undecided>,
    ) -> CallFate {
        let Some(proposal) = self.proposal.as_mut().filter(|p| p.command.step == step) else {
            ctx.dropped(DropReason::StrayDecision);
            return CallFate::Keep;
        };
        match outcome {
            Err(Undecided) => {
                // The proposal may have been committed, so retry it and propose nothing else until
                // that is known.
                let doubled = proposal.retries.min(MAX_DOUBLINGS);
                let pause_ms =
                    Millis::from(ctx.options.propose_retry).0.saturating_mul(1 << doubled);
                proposal.retry_at.get_or_insert(ctx.now.plus_ms(pause_ms));
                ctx.event(Event::Undecided { call: self.record.call });
                CallFate::Keep
            }
            Ok(
                Reply::Done | Reply::Count(_) | Reply::At(_) | Reply::Leased(_) | Reply::Node(_),
            ) => self.accepted(ctx, None),
            Ok(Reply::Admitted(permit)) => {
                self.record.set_permit(&permit);
                self.accepted(ctx, None)
            }
            Ok(Reply::Limited(rejection)) => self.limited(ctx, rejection),
            Ok(Reply::Ended(cdr)) => self.accepted(ctx, Some(cdr)),
            Ok(Reply::Rejected(rejection)) => self.rejected(ctx, &rejection),
        }
    }

    fn accepted(&mut self, ctx: &mut Ctx<'_>, cdr: Option<CdrId>) -> CallFate {
        if let Some(proposal) = self.proposal.take() {
            self.committed(ctx, &proposal.command, proposal.trigger, cdr);
        }
        let rings = self.set_up.ringing.is_some() && self.record.phase == Phase::Inviting;
        if rings || self.next_lazy_change().is_some() {
            self.schedule_lazy_commit(ctx);
        }
        self.run(ctx);
        CallFate::Keep
    }

    fn rejected(&mut self, ctx: &mut Ctx<'_>, rejection: &Rejection) -> CallFate {
        match rejection {
            Rejection::Merged { .. } => self.merged(ctx),
            Rejection::MergePending { .. } => self.merge_pending(ctx),
            // Another node owns the call or has advanced it, so our state is stale.
            Rejection::StaleEpoch { .. }
            | Rejection::UnknownSlot { .. }
            | Rejection::UnknownCall { .. }
            | Rejection::StepGap { .. } => {
                ctx.dropped(DropReason::Deposed);
                CallFate::Forget
            }
            Rejection::WrongPhase { .. }
            | Rejection::OutOfBounds { .. }
            | Rejection::UnknownNode { .. }
            | Rejection::AlreadyFormed
            | Rejection::NotFormed
            | Rejection::UnknownUser
            | Rejection::UnknownRates(_)
            | Rejection::UserExists
            | Rejection::OldCSeq { .. }
            | Rejection::TooManyBindings { .. }
            | Rejection::RegistrarFull { .. }
            | Rejection::Limits(_)
            | Rejection::StaleIncarnation { .. }
            | Rejection::NodeUsed { .. }
            | Rejection::AddressTaken { .. }
            | Rejection::NodeRemoved { .. }
            | Rejection::StillOwner { .. }
            | Rejection::CdrRetention { .. }
            | Rejection::Token(_)
            | Rejection::CdrHeld { .. }
            | Rejection::CursorGoesBack { .. }
            | Rejection::CdrsPurged { .. }
            | Rejection::ConfigVersion { .. } => self.rejected_unexpectedly(ctx, rejection),
        }
    }

    /// Handles a rejection that indicates a bug. The call continues without the change, and its
    /// deadlines are paused briefly so that the bug cannot cause a storm of proposals.
    fn rejected_unexpectedly(&mut self, ctx: &mut Ctx<'_>, rejection: &Rejection) -> CallFate {
        let reason = rejection.to_string();
        ctx.event(Event::ProposalRejected { call: self.record.call, reason });
        let Some(proposal) = self.proposal.take() else { return CallFate::Keep };
        if matches!(proposal.command.change, CallChange::Admit(_)) {
            if let Some(invite) = &self.set_up.invite {
                let bytes = messages::reject(
                    invite,
                    self.record.admission.flow,
                    ErrorResponse::InternalError,
                );
                self.report_rejection(ctx, RejectReason::NotAdmitted);
                ctx.respond(self.reply_to, "INVITE", 500, bytes);
            }
            return CallFate::Forget;
        }
        self.hold_until = Some(ctx.now + ctx.options.propose_retry);
        self.run(ctx);
        CallFate::Keep
    }
}
