//! Forking (RFC 3261 sections 16.6 and 16.7): one INVITE client transaction per target, failover,
//! and cancellation of the losing branches.
//!
//! All targets of a round are sent the INVITE at once. A failure is committed before it is
//! acknowledged, so that no later owner rings that target again. The first 2xx answers the call,
//! and each other branch is canceled as soon as it has sent a provisional response. The record
//! lists the losing branches until all have terminated. If every target fails, the caller gets the
//! best failure. A 6xx stops the search.

use holdline_model::{
    Attempt, BranchFailed, BranchFailure, CallChange, Cause, Disposition, EndReason, Fail,
    HangupBy, Millis, Phase, Side, Target, Transport,
};
use holdline_sip::message::Message;
use holdline_sip::transaction::{
    InviteClient, InviteClientEvent, InviteClientInput, InviteClientOutput, InviteClientState,
    NonInviteClient, NonInviteClientInput,
};

use super::call_event::CallEvent;
use super::inviting::{REQUEST_TIMEOUT, disposition, given_up};
use super::transact::drain_request;
use super::trunk_outcome::TrunkReport;
use super::{Call, Ctx};
use crate::messages::{self, status_of};
use crate::registrar::USERS;
use crate::{Event, Unconfirmed};

/// A target that is being tried, or that has lost and must be canceled.
#[derive(Debug)]
pub(crate) struct Branch {
    /// The index of the target in the record.
    pub(crate) attempt: u16,
    pub(crate) client: InviteClient,
    pub(crate) cancel: Option<NonInviteClient>,
    /// When to fail over if the target has not responded at all.
    pub(crate) silent_at: Option<Millis>,
    /// Another branch has won, or the call has ended.
    pub(crate) has_lost: bool,
    /// Which outcomes have been reported for trunk health.
    pub(super) report: TrunkReport,
}

impl Branch {
    pub(super) const fn new(attempt: u16, client: InviteClient) -> Self {
        Self {
            attempt,
            client,
            cancel: None,
            silent_at: None,
            has_lost: false,
            report: TrunkReport::none(),
        }
    }

    /// Returns the earliest timer of the INVITE and CANCEL transactions.
    pub(crate) fn next_timer(&self) -> Option<Millis> {
        let cancel = self.cancel.as_ref().and_then(NonInviteClient::next_timer);
        self.client.next_timer().into_iter().chain(cancel).min()
    }
}

impl Call {
    /// Sends the INVITEs of the current round.
    pub(super) fn start_round(&mut self, ctx: &mut Ctx<'_>) {
        let pending: Vec<u16> = self.record.pending().collect();
        for attempt in pending {
            let Some(invite) = self.target_invite(attempt) else { continue };
            let (timers, reliable) = (ctx.options.timers, self.is_target_reliable(attempt));
            let client = InviteClient::new(ctx.now, timers, reliable, invite);
            let mut branch = Branch::new(attempt, client);
            branch.silent_at = self.silent_at(ctx, ctx.now);
            branch.report = TrunkReport::begun(ctx.now);
            self.attempt_sent(Some(ctx.now), attempt);
            if let Some(target) = self.record.targets.get(usize::from(attempt)) {
                ctx.trunks.attempted(&target.trunk);
            }
            self.transactions.branches.push(branch);
        }
        self.drain_branches(ctx);
    }

    /// Returns the failover deadline for INVITEs sent at `from`. The last round has none and waits
    /// for Timer B, because no other target could take the call.
    fn silent_at(&self, ctx: &Ctx<'_>, from: Millis) -> Option<Millis> {
        let has_next = usize::from(self.record.round().end) < self.record.targets.len();
        has_next.then(|| from + ctx.options.target_timeout)
    }

    pub(super) fn target_invite(&self, attempt: u16) -> Option<bytes::Bytes> {
        messages::invite(&self.record, self.set_up.invite.as_deref()?, attempt)
    }

    pub(super) fn branch(&mut self, attempt: u16) -> Option<&mut Branch> {
        self.transactions.branches.iter_mut().find(|branch| branch.attempt == attempt)
    }

    /// Returns whether a target may still answer the call.
    pub(super) fn is_pending(&self, attempt: u16) -> bool {
        self.record.phase == Phase::Inviting && self.record.pending().any(|other| other == attempt)
    }

    /// Returns whether the call was canceled or declined with a 6xx.
    pub(super) fn is_given_up(&self) -> bool {
        self.record.cancel.is_some() || self.record.is_declined()
    }

    /// Handles the failure or timeout of a target: proposes the end of the branch, the next round,
    /// or the failure of the call.
    pub(super) fn branch_failed(
        &mut self,
        ctx: &mut Ctx<'_>,
        failure: BranchFailure,
        trigger: CallEvent,
    ) {
        let attempt = failure.attempt;
        let status = failure.status;
        let has_responded = !failure.response.is_empty();
        let better = self.record.best().is_none_or(|best| rank(&failure) < rank(best));
        if self.record.pending().any(|other| other != attempt) {
            let best = (better && self.record.cancel.is_none()).then_some(failure);
            let over = BranchFailed { attempt, best };
            self.propose(ctx, CallChange::BranchFailed(Box::new(over)), Some(trigger));
            return;
        }
        if let Some(cause) = self.record.cancel {
            let fail = given_up(cause, self.record.attempt);
            self.propose(ctx, CallChange::Fail(Box::new(fail)), Some(trigger));
            return;
        }
        let best = match self.record.best() {
            Some(best) if !better => best.clone(),
            Some(_) | None => failure,
        };
        let change = match self.next_round(ctx, status, best.status, has_responded) {
            Some(index) => {
                let best = self.is_to_user().then(|| Box::new(best));
                CallChange::Attempt(Box::new(Attempt { index, targets: Vec::new(), best }))
            }
            None => {
                let redirection = self.contacts_left().filter(|_| best.status < 600);
                CallChange::Fail(Box::new(match redirection {
                    Some(redirection) => redirected_after(&best, &redirection),
                    None => failed_with(best),
                }))
            }
        };
        self.propose(ctx, change, Some(trigger));
    }

    /// Returns the 3xx that created this call, reduced to its untried contacts.
    fn contacts_left(&self) -> Option<Message> {
        let left = self.record.admission.redirect.clone()?;
        Message::parse(left).ok()
    }

    /// Returns the index of the round to try after a failure, if any.
    ///
    /// Trunks fail over only on `failover_statuses`. A user's bindings are all tried unless one
    /// responds with a 6xx (RFC 3261 section 16.7). `has_responded` is false if the target timed
    /// out.
    fn next_round(
        &self,
        ctx: &Ctx<'_>,
        status: u16,
        best: u16,
        has_responded: bool,
    ) -> Option<u16> {
        let index = self.record.round().end;
        let next = self.record.targets.get(usize::from(index))?;
        // The contacts of a 3xx are also tried in turn (section 8.1.3.4). A redirect that preceded
        // the admission of this call does not count.
        let redirects = self.record.targets.first().map_or(0, |target| target.redirects);
        let (is_to_user, is_contact) = (self.is_to_user(), next.redirects > redirects);
        let may_fail_over =
            is_to_user || is_contact || ctx.options.failover_statuses.contains(&status);
        if best >= 600 || !may_fail_over {
            return None;
        }
        // Try another address of the same host name only after a timeout or 503 (RFC 3263 section
        // 4.3).
        let allows_same_uri = is_to_user || matches!(status, REQUEST_TIMEOUT | UNAVAILABLE);
        let failed = self.record.targets.get(usize::from(self.record.attempt))?;
        // The UDP fallback of a TCP target (`udp_mtu`) is tried only if TCP got no response.
        let is_again = |target: &Target| {
            let ways = (failed.flow.transport, target.flow.transport);
            ways == (Transport::Tcp, Transport::Udp)
                && (&target.trunk, &target.uri, target.flow.peer)
                    == (&failed.trunk, &failed.uri, failed.flow.peer)
        };
        let is_elsewhere = |target: &Target| {
            allows_same_uri || target.trunk != failed.trunk || target.uri != failed.uri
        };
        let is_other =
            |target: &Target| is_elsewhere(target) && !(has_responded && is_again(target));
        let mut later = self.record.targets.iter().enumerate().skip(usize::from(index));
        u16::try_from(later.find(|(_, target)| is_other(target))?.0).ok()
    }

    /// Returns whether the next target is another address of the same trunk.
    pub(super) fn has_other_address(&self, attempt: u16) -> bool {
        let index = usize::from(attempt);
        let target = |index: usize| self.record.targets.get(index);
        let next = index.checked_add(1).and_then(target);
        target(index).zip(next).is_some_and(|(this, next)| {
            this.trunk == next.trunk && this.uri == next.uri && this.trunk.as_str() != USERS
        })
    }

    /// Returns whether the targets are the bindings of a registered user.
    fn is_to_user(&self) -> bool {
        let target = self.record.targets.get(usize::from(self.record.attempt));
        target.is_some_and(|target| target.trunk.as_str() == USERS)
    }

    /// Acts on the committed failure of one of several parallel branches.
    pub(super) fn on_branch_over(
        &mut self,
        ctx: &mut Ctx<'_>,
        attempt: u16,
        trigger: Option<CallEvent>,
    ) {
        self.settle_target(ctx, trigger.as_ref());
        self.transactions.branches.retain(|branch| branch.attempt != attempt);
        self.cancel_unwanted(ctx);
        if self.is_given_up() {
            self.wait_for_losers(ctx.now);
        }
    }

    /// Starts the grace period of a canceled or declined call. The caller's final response waits
    /// briefly for proceeding targets, one of which may have just answered, but not for targets
    /// that never responded (RFC 3261 section 9.2).
    pub(super) fn wait_for_losers(&mut self, now: Millis) {
        let proceeding = InviteClientState::Proceeding;
        let mut branches = self.transactions.branches.iter();
        let has_responded = branches.any(|branch| branch.client.state() == proceeding);
        let timeout_ms = if has_responded { CANCEL_GRACE_MS } else { 0 };
        self.set_up.over_at.get_or_insert(now.plus_ms(timeout_ms));
    }

    /// Proposes the failure of a canceled or declined call once its grace period is over. Returns
    /// whether it did.
    pub(super) fn end_given_up(&mut self, ctx: &mut Ctx<'_>) -> bool {
        if self.set_up.over_at.is_none_or(|at| ctx.now < at) {
            return false;
        }
        let fail = match (self.record.cancel, self.record.best()) {
            (Some(cause), _) => given_up(cause, self.record.attempt),
            (None, Some(best)) => failed_with(best.clone()),
            (None, None) => return false,
        };
        self.propose(ctx, CallChange::Fail(Box::new(fail)), None);
        true
    }

    /// Finishes with an abandoned target: acknowledges its failure, or cancels it if a provisional
    /// response arrived while its timeout was being committed.
    pub(super) fn settle_target(&mut self, ctx: &mut Ctx<'_>, trigger: Option<&CallEvent>) {
        match trigger {
            Some(CallEvent::Failure { attempt, message }) => {
                self.ack_failure(ctx, *attempt, message)
            }
            Some(CallEvent::Silent { attempt }) if self.record.cancel.is_none() => {
                let proceeding = InviteClientState::Proceeding;
                if self.branch(*attempt).is_some_and(|branch| branch.client.state() == proceeding) {
                    self.late_provisional(ctx, *attempt);
                }
            }
            Some(_) | None => {}
        }
    }

    /// Cancels the remaining branches once the answer or the failure of the call is committed.
    pub(super) fn cancel_losers(&mut self, ctx: &mut Ctx<'_>) {
        // A canceled or declined call keeps canceling the branches that have no final response yet.
        let is_given_up = self.is_finished() && self.is_given_up();
        let record = &self.record;
        let is_open = |branch: &Branch| {
            matches!(
                branch.client.state(),
                InviteClientState::Calling | InviteClientState::Proceeding
            )
        };
        self.transactions.branches.retain(|branch| {
            record.losers().contains(&branch.attempt) || (is_given_up && is_open(branch))
        });
        for branch in &mut self.transactions.branches {
            branch.has_lost = true;
        }
        self.cancel_unwanted(ctx);
    }

    /// Cancels every unwanted INVITE that has a provisional response. A CANCEL must not be sent
    /// earlier (section 9.1), so the INVITE is retransmitted until one arrives.
    pub(super) fn cancel_unwanted(&mut self, ctx: &mut Ctx<'_>) {
        let all = self.record.phase == Phase::Inviting && self.is_given_up();
        let mut attempts = Vec::new();
        for branch in &self.transactions.branches {
            let has_responded = branch.client.state() == InviteClientState::Proceeding;
            if (all || branch.has_lost) && has_responded && branch.cancel.is_none() {
                attempts.push(branch.attempt);
            }
        }
        for attempt in attempts {
            self.cancel_branch(ctx, attempt, None);
        }
        self.drain_branches(ctx);
    }

    /// Builds the CANCEL for a target.
    pub(super) fn cancel_of(&self, attempt: u16) -> Option<bytes::Bytes> {
        let (invite, terminating_request) =
            (&self.set_up.invite, &self.transactions.terminating_request);
        messages::cancel(&self.record, invite.as_deref(), attempt, terminating_request.as_deref())
    }

    /// Starts the CANCEL transaction for a target: immediately, or at `resend_at` after a takeover.
    pub(super) fn cancel_branch(&mut self, ctx: &Ctx<'_>, attempt: u16, resend_at: Option<Millis>) {
        let Some(cancel) = self.cancel_of(attempt) else { return };
        let (now, timers) = (ctx.now, ctx.options.timers);
        let reliable = self.is_target_reliable(attempt);
        let Some(branch) = self.branch(attempt) else { return };
        let at = resend_at.unwrap_or(now).max(now);
        branch.client.handle(at, InviteClientInput::CancelSent);
        branch.cancel = Some(match resend_at {
            None => NonInviteClient::new(now, timers, reliable, cancel),
            Some(at) => NonInviteClient::recover_trying(now, timers, reliable, cancel, at),
        });
    }

    /// Removes a losing branch that has terminated.
    pub(super) fn loser_over(&mut self, ctx: &Ctx<'_>, attempt: u16) {
        self.transactions.branches.retain(|branch| branch.attempt != attempt);
        if self.lazy_losers_change().is_some() {
            self.schedule_lazy_commit(ctx);
        }
    }

    /// Returns the lazily committed change that marks all losing branches as terminated.
    pub(super) fn lazy_losers_change(&self) -> Option<CallChange> {
        let is_up = matches!(self.record.phase, Phase::Answered | Phase::Confirmed);
        let is_settled = !self.record.losers().is_empty() && self.transactions.branches.is_empty();
        (is_up && is_settled).then_some(CallChange::BranchesCanceled)
    }

    /// Drains the INVITE and CANCEL transactions of all branches: sends their messages and queues
    /// their timeouts.
    pub(super) fn drain_branches(&mut self, ctx: &mut Ctx<'_>) {
        let (record, call) = (&self.record, self.record.call);
        let mut silent = Vec::new();
        let mut unresponsive = Vec::new();
        self.transactions.branches.retain_mut(|branch| {
            let Some(target) = record.targets.get(usize::from(branch.attempt)) else {
                return false;
            };
            let flow = target.flow;
            let mut over = false;
            while let Some(output) = branch.client.poll() {
                match output {
                    InviteClientOutput::Send(bytes) => ctx.send(flow, bytes),
                    InviteClientOutput::Event(
                        InviteClientEvent::Timeout | InviteClientEvent::TransportError,
                    ) => {
                        silent.push(branch.attempt);
                        if branch.has_lost && branch.cancel.is_none() {
                            unresponsive.push(branch.attempt);
                        }
                    }
                    InviteClientOutput::Event(InviteClientEvent::Terminated) => over = true,
                    // Responses are queued where they are received, together with the message.
                    InviteClientOutput::Event(
                        InviteClientEvent::Provisional
                        | InviteClientEvent::Success
                        | InviteClientEvent::Failure,
                    ) => {}
                }
            }
            if let Some(cancel) = &mut branch.cancel {
                // Keep the CANCEL until the INVITE has its final response, so that no second one
                // starts.
                if drain_request(cancel, |bytes| ctx.send(flow, bytes)).gave_up {
                    ctx.event(Event::GaveUp { call, what: Unconfirmed::Cancel });
                }
            }
            !over
        });
        for attempt in unresponsive {
            self.trunk_silent(ctx, attempt);
        }
        for attempt in silent {
            self.enqueue(ctx, CallEvent::Silent { attempt });
        }
    }

    pub(super) fn tick_branches(&mut self, ctx: &mut Ctx<'_>) {
        let now = ctx.now;
        let is_due = |at: Option<Millis>| at.is_some_and(|at| at <= now);
        let mut any = false;
        for branch in &mut self.transactions.branches {
            if is_due(branch.client.next_timer()) {
                branch.client.handle(now, InviteClientInput::Timer);
                any = true;
            }
            if let Some(cancel) = branch.cancel.as_mut().filter(|leg| is_due(leg.next_timer())) {
                cancel.handle(now, NonInviteClientInput::Timer);
                any = true;
            }
        }
        if any {
            self.drain_branches(ctx);
        }
        if self.transactions.branches.is_empty() {
            self.transactions.branches = Vec::new();
        }
    }

    /// Returns the earliest failover deadline.
    pub(super) fn next_silence(&self) -> Option<Millis> {
        self.transactions.branches.iter().filter_map(|branch| branch.silent_at).min()
    }

    /// Queues a timeout for each target that has not responded by its deadline. Returns `false` if
    /// no deadline was due.
    pub(super) fn give_up_silent(&mut self, ctx: &mut Ctx<'_>) -> bool {
        let mut silent = Vec::new();
        let mut any = false;
        for branch in &mut self.transactions.branches {
            if branch.silent_at.is_some_and(|at| at <= ctx.now) {
                branch.silent_at = None;
                any = true;
                if branch.client.state() == InviteClientState::Calling {
                    silent.push(branch.attempt);
                }
            }
        }
        for attempt in silent {
            self.enqueue(ctx, CallEvent::Silent { attempt });
        }
        any
    }

    /// Resumes the branches of a previous owner. Returns whether anything must be retransmitted.
    pub(super) fn recover_branches(&mut self, ctx: &mut Ctx<'_>, resend_at: Millis) -> bool {
        let pending: Vec<u16> = self.record.pending().collect();
        let (now, timers) = (ctx.now, ctx.options.timers);
        let mut resends = false;
        for attempt in pending {
            self.attempt_sent(None, attempt);
            let reliable = self.is_target_reliable(attempt);
            if self.record.early_of(attempt).is_some() {
                let client = InviteClient::recover_proceeding(timers, reliable);
                self.transactions.branches.push(Branch::new(attempt, client));
                if self.is_given_up() {
                    self.cancel_branch(ctx, attempt, Some(resend_at));
                    resends = true;
                }
                continue;
            }
            let Some(invite) = self.target_invite(attempt) else { continue };
            let client = InviteClient::recover_calling(now, timers, reliable, invite, resend_at);
            let mut branch = Branch::new(attempt, client);
            branch.silent_at = self.silent_at(ctx, resend_at);
            self.transactions.branches.push(branch);
            resends = true;
        }
        self.drain_branches(ctx);
        resends
    }

    /// Cancels the losing branches again after a takeover, because the progress of a CANCEL is not
    /// replicated. Returns whether there are any.
    pub(super) fn recover_losers(&mut self, ctx: &mut Ctx<'_>, resend_at: Millis) -> bool {
        let losers = self.may_still_ring().unwrap_or_else(|| self.record.losers().to_vec());
        for attempt in &losers {
            let reliable = self.is_target_reliable(*attempt);
            let client = InviteClient::recover_proceeding(ctx.options.timers, reliable);
            self.transactions
                .branches
                .push(Branch { has_lost: true, ..Branch::new(*attempt, client) });
            self.cancel_branch(ctx, *attempt, Some(resend_at));
        }
        self.drain_branches(ctx);
        !losers.is_empty()
    }

    /// Returns the targets that may still be ringing after a canceled or declined call has ended.
    /// The end does not wait for their final responses, and the record does not show which arrived.
    fn may_still_ring(&self) -> Option<Vec<u16>> {
        let (record, end) = (&self.record, self.record.end.as_ref()?);
        let is_answered = record.answer.is_some() || end.late_answer.is_some();
        if !self.is_given_up() || is_answered || self.held_until(end.at).is_some() {
            return None;
        }
        // `record.attempt` is the target that declined, which can be anywhere in its round.
        let begins = |at: &u16| record.targets.get(usize::from(*at)).is_some_and(|it| !it.parallel);
        let first = (0..=record.attempt).rev().find(begins).unwrap_or(0);
        Some(
            record.round_from(first).filter(|attempt| !record.has_branch_ended(*attempt)).collect(),
        )
    }

    /// Returns whether several targets are ringing, so that the callee's dialog is not yet
    /// determined.
    pub(super) fn is_forking(&self) -> bool {
        self.record.phase == Phase::Inviting && self.record.round().len() > 1
    }

    /// Records the flow of a target's response, unless several targets are ringing.
    pub(super) fn record_branch_flow(&mut self, attempt: u16, flow: holdline_model::Flow) {
        if !self.is_forking() && attempt == self.record.attempt {
            self.record_flow(Side::Callee, flow);
        }
    }
}

const UNAVAILABLE: u16 = 503;

/// How long a canceled or declined call waits for the final responses of proceeding targets.
pub(super) const CANCEL_GRACE_MS: u64 = 1_000;

/// Builds the failure of a call that continues with the next contact of the 3xx that created it.
fn redirected_after(best: &BranchFailure, redirection: &Message) -> Fail {
    let BranchFailure { attempt, status, .. } = *best;
    Fail {
        attempt,
        by: HangupBy::Switch,
        cause: EndReason::NextContact.cause_with(status_of(redirection), status),
        disposition: disposition(status),
        response: redirection.bytes().clone(),
        late_answer: None,
    }
}

/// Builds the failure of a call from its best branch failure.
fn failed_with(best: BranchFailure) -> Fail {
    let BranchFailure { attempt, status, response } = best;
    match Message::parse(response.clone()) {
        Ok(message) => Fail {
            attempt,
            by: HangupBy::Callee,
            cause: Cause { status, text: reason(status, &message).into() },
            disposition: disposition(status),
            response,
            late_answer: None,
        },
        // The target timed out, so no response is stored.
        Err(_) => Fail {
            attempt,
            by: HangupBy::Timer,
            cause: EndReason::NoResponse.cause(REQUEST_TIMEOUT),
            disposition: Disposition::NoAnswer,
            response,
            late_answer: None,
        },
    }
}

/// Returns the cause text for the CDR.
fn reason(status: u16, message: &Message) -> &str {
    let is_as_received = message.status() == Some(status);
    if is_as_received {
        messages::reason_of(message)
    } else {
        EndReason::CredentialsRejected.text()
    }
}

/// Ranks a failure, lowest first (RFC 3261 section 16.7, step 6): 6xx, then the lowest class.
/// Within a class, responses that let the caller retry come first, then the most specific. The
/// result does not depend on the order of arrival.
fn rank(failure: &BranchFailure) -> (u8, u8, u16) {
    let status = failure.status;
    let class = if status >= 600 { 0 } else { u8::try_from(status / 100).unwrap_or(u8::MAX) };
    let within = match status {
        401 | 407 | 415 | 420 | 484 => 0,
        486 => 1,
        408 | 480 | 481 | 487 | 503 => 3,
        _ => 2,
    };
    (class, within, failure.attempt)
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;

    use super::*;

    #[test]
    fn best_failure_is_6xx_then_lowest_class_then_most_specific() {
        let best_of =
            |statuses: &[u16]| {
                let failures = statuses.iter().zip(0_u16..).map(|(status, attempt)| {
                    BranchFailure { attempt, status: *status, response: Bytes::new() }
                });
                failures.min_by_key(rank).map(|best| best.status)
            };
        for (statuses, best) in [
            (&[486, 603, 302][..], 603),
            (&[503, 404], 404),
            (&[408, 486, 404], 486),
            (&[404, 480], 404),
            (&[404, 407], 407),
            (&[486, 302], 302),
            (&[503, 500], 500),
            (&[408, 480], 408),
        ] {
            assert_eq!(best_of(statuses), Some(best), "{statuses:?}");
        }
    }
}
