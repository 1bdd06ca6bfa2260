//! Connects the registrar (`holdline-registrar`) to the engine's slots, rate limits, read barrier
//! and outputs.

use holdline_guard::{BYTES_PER_COMMIT, WorkKind};
use holdline_leg::reply::ErrorResponse;
use holdline_model::limit::Operation;
use holdline_model::{Millis, Reply, SlotId};
use holdline_registrar::{
    Authentication, ChallengeScope, Output as RegistrarOutput, RegisterError, RegisterVerdict,
    RegistrarOptions, Registration, USERS, requires_unsupported_extension,
};
use holdline_sip::message::ReceivedRequest;

use super::CallEngine;
use super::identify::named_in;
use super::read_barrier::AwaitingApply;
use crate::rejection::Rejection;
use crate::{CallOptions, DropReason, Event, Output, RejectReason, Undecided};

impl CallEngine {
    /// Replaces the call and registrar options. Running timers and existing bindings keep their
    /// deadlines. `pop`, `max_calls` and `max_tombstones` are specific to the node and stay
    /// unchanged.
    pub fn set_options(&mut self, now: Millis, calls: &CallOptions, registrar: &RegistrarOptions) {
        let CallOptions { pop, max_calls, max_tombstones, .. } = self.env.options.clone();
        self.env.options = CallOptions { pop, max_calls, max_tombstones, ..calls.clone() };
        self.registrar.set_options(now, registrar);
    }

    /// Handles a REGISTER for an address of record in one of our slots. `is_current` means that
    /// this node has applied every entry that was committed when the request arrived.
    pub(crate) fn register(
        &mut self,
        now: Millis,
        request: ReceivedRequest,
        slot: SlotId,
        is_current: bool,
    ) {
        if !self.registrar.is_enabled() {
            return self.reject(&request, ErrorResponse::NotAllowed, RejectReason::Method);
        }
        let Some(epoch) = self.slots.get(&slot).copied() else {
            return self.dropped(DropReason::NotOwner);
        };
        let Some(aor) = self.registrar.local_aor(request.message.to().uri) else {
            return self.reject(&request, ErrorResponse::NotFound, RejectReason::UnknownDomain);
        };
        if requires_unsupported_extension(&request.message) {
            return self.reject(&request, ErrorResponse::BadExtension, RejectReason::BadExtension);
        }
        if self.read_barrier.holds(&request.message) {
            return self.dropped(DropReason::Waiting);
        }
        let scope = ChallengeScope { realm: aor.domain(), slot, epoch, as_registrar: true };
        let Ok(verdict) = self.registrar.authenticate(now, &scope, &aor, &request) else {
            return self.dropped(DropReason::Unreadable);
        };
        match verdict {
            RegisterVerdict::Challenge(Authentication::Wrong { .. })
                if !is_current && self.read_barrier.has_capacity() =>
            {
                let request = Box::new(request);
                self.read_barrier.hold(&mut self.out, AwaitingApply::Unverified { request, slot });
            }
            // The right password of a trunk must not count as a wrong one, which would get it banned.
            RegisterVerdict::Challenge(Authentication::Wrong { .. })
                if named_in(&self.env, &request).is_some() =>
            {
                if self.authenticator().identify(now, &request, slot, true).is_some() {
                    self.reject(&request, ErrorResponse::Forbidden, RejectReason::NotAUser);
                }
            }
            RegisterVerdict::Challenge(why) => {
                self.authenticator().send_challenge(now, &scope, &request, why)
            }
            RegisterVerdict::OtherUser => {
                self.reject(&request, ErrorResponse::Forbidden, RejectReason::OtherUser);
            }
            RegisterVerdict::Absorbed => self.dropped(DropReason::Absorbed),
            RegisterVerdict::Repeated => {
                let output = self.registrar.accept(now, slot, aor, request, Registration::Repeated);
                self.registrar_output(output);
            }
            RegisterVerdict::Verified(verified) => {
                if verified.is_first {
                    self.event(Event::Authenticated { outcome: Authentication::Verified });
                }
                // Tokens are spent only after authentication, when the tenant is known. A request
                // that was held for tokens passes through here again.
                if self.allows(now, slot, Operation::Register, &verified.tenant, USERS, &request) {
                    let tenant = verified.tenant.clone();
                    let charge = |bytes: usize| {
                        let quota = self.env.quotas.of(&tenant);
                        let wait = quota.wait(now, WorkKind::Maintenance);
                        if wait.is_none() {
                            quota.charge(now, 1 + bytes / BYTES_PER_COMMIT);
                        }
                        wait
                    };
                    let output = self.registrar.execute(now, verified, request, charge);
                    self.registrar_output(output);
                }
            }
        }
    }

    /// Handles the outcome of a REGISTER's commit.
    pub(crate) fn register_decided(
        &mut self,
        now: Millis,
        ticket: u64,
        outcome: Result<Reply, Undecided>,
    ) {
        let output = self.registrar.decided(now, ticket, outcome.as_ref().ok());
        self.registrar_output(output);
    }

    pub(crate) fn tick_registrar(&mut self, now: Millis) {
        for output in self.registrar.tick(now) {
            self.registrar_output(output);
        }
    }

    fn registrar_output(&mut self, output: RegistrarOutput) {
        match output {
            RegistrarOutput::Accept { request, response, outcome } => {
                self.event(Event::Registered { outcome });
                self.out.reply(&request, 200, response);
            }
            RegistrarOutput::Reject { request, error } => {
                self.out.reject(&request, rejection(error, &self.env.options));
            }
            RegistrarOutput::Propose { ticket, command } => {
                self.out.outputs.push_back(Output::Register { ticket, command });
            }
            RegistrarOutput::Queued => {}
            RegistrarOutput::Undecided => {
                self.event(Event::Registered { outcome: Registration::Undecided });
            }
            RegistrarOutput::Deposed { slot, epoch } => self.deposed(slot, epoch),
            RegistrarOutput::QueueFull => self.dropped(DropReason::QueueFull),
            RegistrarOutput::Unreadable => self.dropped(DropReason::Unreadable),
            RegistrarOutput::StrayDecision => self.dropped(DropReason::StrayDecision),
        }
    }
}

const fn rejection(error: RegisterError, options: &CallOptions) -> Rejection {
    match error {
        RegisterError::BadRequest(reason) => {
            RejectReason::BadRequest.with(ErrorResponse::BadRequest(reason))
        }
        RegisterError::UnknownUser => RejectReason::OtherUser.with(ErrorResponse::Forbidden),
        RegisterError::TooManyBindings => {
            RejectReason::TooManyBindings.with(ErrorResponse::Forbidden)
        }
        RegisterError::TooBrief(min) => RejectReason::TooBrief.with(ErrorResponse::TooBrief(min)),
        RegisterError::PushUnsupported => {
            RejectReason::PushUnsupported.with(ErrorResponse::PushUnsupported)
        }
        RegisterError::OldCSeq => RejectReason::OldCSeq.with(ErrorResponse::InternalError),
        RegisterError::Internal => RejectReason::NotAdmitted.with(ErrorResponse::InternalError),
        RegisterError::TooManyChanges => RejectReason::TooManyRequests
            .with(ErrorResponse::Limited { status: 503, retry_after_ms: 1_000 }),
        RegisterError::OverQuota(retry_after) => {
            RejectReason::OverQuota.with(ErrorResponse::Unavailable(retry_after))
        }
        RegisterError::Full => {
            RejectReason::TooManyBindings.with(ErrorResponse::Unavailable(options.retry_after))
        }
    }
}
