//! Timers and deadlines of a call.
//!
//! Deadlines are absolute, derive from the record, and are checked whenever no proposal is in
//! flight, so a takeover cannot lose them. Retransmission timers belong to the transactions.

use holdline_model::{CancelCause, Millis, Phase, Side, limits};
use holdline_sip::transaction::{InviteServerInput, NonInviteClientInput};

use super::{Call, CallFate, Ctx};
use crate::Output;

impl Call {
    /// Runs all timers and deadlines that are due.
    pub(crate) fn tick(&mut self, ctx: &mut Ctx<'_>) -> CallFate {
        self.propose_again_if_due(ctx);
        if self.ack.again_at.is_some_and(|at| at <= ctx.now) {
            // The ACK must precede any BYE to the callee (RFC 3261 section 15).
            self.ack.again_at = None;
            self.ack_callee(ctx);
        }
        if self.set_up.release_at.is_some_and(|at| at <= ctx.now) && self.record.cancel.is_none() {
            self.set_up.release_at = None;
            self.start_round(ctx);
        }
        if self.set_up.early_again_at.is_some_and(|at| at <= ctx.now) {
            self.set_up.early_again_at = None;
            self.relay_early_again(ctx);
        }
        self.tick_legs(ctx);
        if self.hold_until.is_some_and(|at| at <= ctx.now) {
            self.hold_until = None;
        }
        self.run(ctx);
        if self.is_forgettable(ctx.now) { CallFate::Forget } else { CallFate::Keep }
    }

    /// Returns when [`Call::tick`] must be called next.
    pub(crate) fn next_timer(&self) -> Option<Millis> {
        let retry = self.proposal.as_ref().and_then(|proposal| proposal.retry_at);
        let deadline = match (&self.proposal, self.hold_until) {
            // Deadlines are checked when the proposal in flight is decided. A timer would only
            // spin.
            (Some(_), _) => None,
            (None, Some(hold)) => Some(hold),
            (None, None) => self.next_deadline(),
        };
        let tombstone = self.tombstone_end().filter(|_| !self.has_pending_work());
        let release = self.set_up.release_at.filter(|_| self.record.cancel.is_none());
        let acks = [self.ack.again_at, self.reinvite_ack.again_at, self.set_up.early_again_at];
        let own = [retry, deadline, tombstone, release, self.transactions.next_timer()];
        acks.into_iter().chain(own).flatten().min()
    }

    fn next_deadline(&self) -> Option<Millis> {
        match self.record.phase {
            Phase::Inviting if self.record.cancel.is_none() => {
                let own = [self.next_silence(), self.lazy_commit_at, self.set_up.over_at];
                own.into_iter().flatten().chain([self.record.answer_by]).min()
            }
            Phase::Inviting => self.set_up.over_at,
            Phase::Answered | Phase::Confirmed => {
                let end_by = self.record.answer.as_ref().and_then(|answer| answer.end_by);
                let session_by = self.record.answer.as_ref().and_then(|answer| answer.session_by);
                let probe = self.next_probe().filter(|_| self.record.phase == Phase::Confirmed);
                [end_by, session_by, self.lazy_commit_at, probe].into_iter().flatten().min()
            }
            Phase::Finished => None,
        }
    }

    /// Acts on the next due deadline or lazy change. Returns `false` if there is none.
    pub(super) fn propose_what_is_due(&mut self, ctx: &mut Ctx<'_>) -> bool {
        if !self.is_admitted() || self.hold_until.is_some_and(|at| ctx.now < at) {
            return false;
        }
        match self.record.phase {
            Phase::Inviting => self.due_inviting(ctx),
            Phase::Answered | Phase::Confirmed => self.due_established(ctx),
            Phase::Finished => false,
        }
    }

    fn due_inviting(&mut self, ctx: &mut Ctx<'_>) -> bool {
        if self.record.targets.is_empty() {
            self.fail_without_route(ctx);
            return true;
        }
        if let (Some(cause), Some(_)) = (self.record.cancel, self.set_up.release_at) {
            self.given_up_while_held(ctx, cause);
            return true;
        }
        if self.is_given_up() && self.end_given_up(ctx) {
            return true;
        }
        if self.record.cancel.is_some() {
            return false;
        }
        if self.record.answer_by <= ctx.now {
            self.give_up(ctx, CancelCause::NoAnswer, None);
            return true;
        }
        if self.give_up_silent(ctx) {
            return true;
        }
        self.propose_ringing(ctx)
    }

    fn propose_again_if_due(&mut self, ctx: &mut Ctx<'_>) {
        let Some(proposal) = &mut self.proposal else { return };
        if proposal.retry_at.is_some_and(|at| at <= ctx.now) {
            proposal.retry_at = None;
            proposal.retries = proposal.retries.saturating_add(1);
            ctx.out.push_back(Output::Propose(proposal.command.clone()));
        }
    }

    fn tick_legs(&mut self, ctx: &mut Ctx<'_>) {
        let now = ctx.now;
        if let Some(server) =
            self.transactions.caller.as_mut().filter(|leg| is_due(leg.next_timer(), now))
        {
            server.handle(now, InviteServerInput::Timer);
            self.drain_caller(ctx);
        }
        self.tick_branches(ctx);
        for side in [Side::Caller, Side::Callee] {
            let slot = match side {
                Side::Caller => &mut self.transactions.bye_caller,
                Side::Callee => &mut self.transactions.bye_callee,
            };
            if let Some(client) = slot.as_mut().filter(|leg| is_due(leg.next_timer(), now)) {
                client.handle(now, NonInviteClientInput::Timer);
                self.drain_bye(ctx, side);
            }
        }
        let mut any = false;
        for fork in &mut self.transactions.forks {
            if is_due(fork.bye.next_timer(), now) {
                fork.bye.handle(now, NonInviteClientInput::Timer);
                any = true;
            }
        }
        if any {
            self.drain_forks(ctx);
        }
        self.tick_reinvite(ctx);
        self.tick_relayed(ctx);
        self.tick_watches(ctx);
    }

    fn tombstone_end(&self) -> Option<Millis> {
        self.record.end.as_ref().map(|end| end.at.plus_ms(limits::TOMBSTONE_MS))
    }

    /// Returns whether a BYE awaits its response, or is waiting for the caller's ACK (section 15).
    fn has_pending_work(&self) -> bool {
        let owed = self.record.end.as_ref().is_some_and(|end| end.bye_caller);
        self.transactions.has_pending_requests() || (owed && self.transactions.caller.is_some())
    }

    /// Returns whether the tombstone has expired and nothing is left to send.
    fn is_forgettable(&self, now: Millis) -> bool {
        let over = self.tombstone_end().is_some_and(|end| end <= now);
        over && self.proposal.is_none() && !self.has_pending_work()
    }
}

fn is_due(at: Option<Millis>, now: Millis) -> bool {
    at.is_some_and(|at| at <= now)
}
