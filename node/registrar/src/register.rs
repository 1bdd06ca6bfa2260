//! Executes REGISTER requests.

use holdline_model::limit::Operation;
use holdline_model::{
    Aor, Binding, BindingChange, Epoch, LocationRecord, Millis, Name, Register, Rejection, Reply,
    SlotId,
};
use holdline_sip::digest::{NonceUse, fingerprint};
use holdline_sip::message::HeaderName;
use rand::Rng as _;

use super::authenticate::hash_request;
use super::request::{self, RegisterError, RegisterRequest};
use super::{
    ChallengeScope, CheckedRequest, CommittedRegister, POLL_INTERVAL_MS, PendingRegister,
    Registrar, USERS,
};
use crate::await_apply;
use crate::call::{Ctx, ReceivedRequest};
use crate::event::{Authentication, Registration};
use crate::messages::{self, ErrorResponse};
use crate::{CallEngine, DropReason, Event, Output, RejectReason, Undecided};

/// An authenticated REGISTER.
struct VerifiedRegister {
    aor: Aor,
    tenant: Name,
    /// Identifies retransmissions.
    request_hash: u128,
    slot: SlotId,
    epoch: Epoch,
}

impl CallEngine {
    /// Handles a REGISTER for an address of record in one of our slots. `is_current` means that
    /// this node has applied every entry that was committed when the request arrived.
    pub(crate) fn register(
        &mut self,
        now: Millis,
        request: ReceivedRequest,
        slot: SlotId,
        is_current: bool,
    ) {
        if self.registrar.options.domains.is_empty() {
            self.reject(&request, ErrorResponse::NotAllowed, RejectReason::Method);
            return;
        }
        let Some(epoch) = self.slots.get(&slot).copied() else {
            self.dropped(DropReason::NotOwner);
            return;
        };
        let Some(aor) = request::aor_of(&request.message, &self.registrar.options) else {
            self.reject(&request, ErrorResponse::NotFound, RejectReason::UnknownDomain);
            return;
        };
        if messages::has_bad_registration_extension(&request.message) {
            self.reject(&request, ErrorResponse::BadExtension, RejectReason::BadExtension);
            return;
        }
        if self.read_barrier.holds(&request.message) {
            self.dropped(DropReason::Waiting);
            return;
        }
        let request_hash = hash_request(&request);
        let realm = aor.domain().to_owned();
        let scope = ChallengeScope { realm: &realm, slot, epoch, as_registrar: true };
        let Ok(checked) = self.registrar.check(now, &scope, &request, request_hash) else {
            self.dropped(DropReason::Unreadable);
            return;
        };
        match checked {
            CheckedRequest::Missing => {
                self.send_challenge(now, &scope, &request, Authentication::Challenged)
            }
            CheckedRequest::Unverified(_) if !is_current && self.read_barrier.has_capacity() => {
                self.catch_up_before(await_apply::AwaitingApply::Unverified {
                    request: Box::new(request),
                    slot,
                });
            }
            CheckedRequest::Unverified(issued_to) => {
                self.send_challenge(now, &scope, &request, Authentication::Wrong { issued_to });
            }
            CheckedRequest::Replayed => {
                self.send_challenge(now, &scope, &request, Authentication::Replayed)
            }
            CheckedRequest::Stale(user)
                if user.aor == aor && self.registrar.was_committed(&aor, request_hash) =>
            {
                // The previous owner committed it, but its response was lost.
                let mut ctx = self.env.ctx(now, &mut self.out);
                self.registrar.registered(&mut ctx, slot, aor, request, Registration::Repeated);
            }
            CheckedRequest::Foreign | CheckedRequest::Stale(_) => {
                self.send_challenge(now, &scope, &request, Authentication::Stale);
            }
            CheckedRequest::Verified(user, _) if user.aor != aor => {
                self.reject(&request, ErrorResponse::Forbidden, RejectReason::OtherUser);
            }
            CheckedRequest::Verified(user, NonceUse::First) => {
                self.event(Event::Authenticated { outcome: Authentication::Verified });
                let verified =
                    VerifiedRegister { aor, tenant: user.tenant, request_hash, slot, epoch };
                self.execute(now, verified, request);
            }
            CheckedRequest::Verified(
                user,
                NonceUse::Retransmission | NonceUse::Replayed | NonceUse::Stale,
            ) => {
                let verified =
                    VerifiedRegister { aor, tenant: user.tenant, request_hash, slot, epoch };
                self.register_retransmitted(now, verified, request);
            }
        }
    }

    /// Sends a stateless challenge.
    pub(crate) fn send_challenge(
        &mut self,
        now: Millis,
        scope: &ChallengeScope<'_>,
        request: &ReceivedRequest,
        why: Authentication,
    ) {
        let stale = matches!(why, Authentication::Stale | Authentication::Replayed);
        let mark = (self.rng.next_u64(), request.flow.peer.ip());
        let fields = self.registrar.challenge(now, scope, mark, stale);
        let bytes = messages::challenge(&request.message, request.flow, scope.status(), &fields);
        let to = messages::reply_flow(&request.message, request.flow);
        let method = messages::label(request.message.method());
        self.event(Event::Authenticated { outcome: why });
        self.ctx(now).respond(to, method, scope.status(), bytes);
    }

    /// Handles a retransmission. If the original is no longer pending, it got a response or its
    /// outcome is unknown. Executing it again is safe: the state machine deduplicates commits, and
    /// a refresh is idempotent.
    fn register_retransmitted(
        &mut self,
        now: Millis,
        verified: VerifiedRegister,
        request: ReceivedRequest,
    ) {
        let registrar = &mut self.registrar;
        let waits = registrar
            .pending
            .values()
            .any(|known| known.request_hash == verified.request_hash)
            || registrar.waiting.iter().any(|known| known.request_hash == verified.request_hash);
        if waits {
            self.dropped(DropReason::Absorbed);
            return;
        }
        let was_refresh = registrar.refreshed.get(&cseq_key(&verified.aor, &request))
            == Some(&request.message.cseq().number);
        if was_refresh || registrar.was_committed(&verified.aor, verified.request_hash) {
            let mut ctx = self.env.ctx(now, &mut self.out);
            registrar.registered(
                &mut ctx,
                verified.slot,
                verified.aor,
                request,
                Registration::Repeated,
            );
        } else {
            self.execute(now, verified, request);
        }
    }

    /// Applies the rate limits and executes a REGISTER. Tokens are spent only after authentication,
    /// when the tenant is known; a challenge is cheap. A request that was held for tokens passes
    /// through here again.
    fn execute(&mut self, now: Millis, verified: VerifiedRegister, request: ReceivedRequest) {
        let whose = (verified.tenant.as_str(), USERS);
        if self.allows(now, verified.slot, Operation::Register, whose, &request) {
            self.registrar.execute(&mut self.env.ctx(now, &mut self.out), verified, request);
        }
    }

    /// Handles the outcome of a REGISTER's commit.
    pub(crate) fn register_decided(
        &mut self,
        now: Millis,
        ticket: u64,
        outcome: Result<Reply, Undecided>,
    ) {
        let mut ctx = self.env.ctx(now, &mut self.out);
        if let Some((slot, proposed)) = self.registrar.decided(&mut ctx, ticket, outcome) {
            self.deposed(slot, proposed);
        }
    }
}

impl Registrar {
    fn was_committed(&self, aor: &Aor, request_hash: u128) -> bool {
        let location = self.directory.location(aor);
        location
            .is_ok_and(|known| known.is_some_and(|known| known.requests.contains(&request_hash)))
    }

    /// Executes a REGISTER that is authenticated and within the rate limits.
    fn execute(&mut self, ctx: &mut Ctx<'_>, verified: VerifiedRegister, request: ReceivedRequest) {
        let VerifiedRegister { aor, request_hash, slot, epoch, .. } = verified;
        let changes = match request::read(ctx.now, &request, &self.options) {
            Ok(RegisterRequest::Nothing) => {
                self.registered(ctx, slot, aor, request, Registration::Queried);
                return;
            }
            Ok(RegisterRequest::Changes(changes)) => changes,
            Err(RegisterError::Bad(reason)) => {
                ctx.reject(&request, ErrorResponse::BadRequest(reason), RejectReason::BadRequest);
                return;
            }
            Err(RegisterError::TooBrief) => {
                let min = request::seconds(self.options.min_expires);
                ctx.reject(&request, ErrorResponse::TooBrief(min), RejectReason::TooBrief);
                return;
            }
        };
        let cseq = request.message.cseq().number;
        let key = cseq_key(&aor, &request);
        if self.refreshed.get(&key).is_some_and(|last| *last >= cseq) {
            ctx.reject(&request, ErrorResponse::InternalError, RejectReason::OldCSeq);
            return;
        }
        let Ok(location) = self.directory.location(&aor) else {
            ctx.dropped(DropReason::Unreadable);
            return;
        };
        // A committed but unapplied entry might have removed a binding, so skip the commit only
        // when current.
        let may_skip_commit = self.is_current()
            && (self.refreshed.len() < self.options.max_nonces.get()
                || self.refreshed.contains_key(&key));
        if may_skip_commit && location.is_some_and(|known| changes_nothing(&known, &changes)) {
            self.refreshed.insert(key, cseq);
            self.registered(ctx, slot, aor, request, Registration::Refreshed);
            return;
        }
        if !self.changes.take(ctx.now, &aor) {
            let error = ErrorResponse::Limited { status: 503, retry_after_ms: 1_000 };
            ctx.reject(&request, error, RejectReason::TooManyRequests);
            return;
        }
        let command = Register {
            aor,
            slot,
            epoch,
            at: ctx.now,
            request: request_hash,
            call_id: request.message.call_id().to_owned(),
            cseq,
            changes,
            bounds: self.options.bounds,
        };
        self.propose(ctx, request, request_hash, command);
    }

    fn propose(
        &mut self,
        ctx: &mut Ctx<'_>,
        request: ReceivedRequest,
        request_hash: u128,
        command: Register,
    ) {
        if self.pending.len() >= self.options.max_pending.get() {
            ctx.dropped(DropReason::QueueFull);
            return;
        }
        self.last_ticket += 1;
        let ticket = self.last_ticket;
        ctx.out.push_back(Output::Register { ticket, command: Box::new(command.clone()) });
        self.pending.insert(ticket, PendingRegister { request, request_hash, command });
    }

    /// Responds according to the outcome of a commit. Returns the slot and our stale epoch if the
    /// slot has a new owner.
    fn decided(
        &mut self,
        ctx: &mut Ctx<'_>,
        ticket: u64,
        outcome: Result<Reply, Undecided>,
    ) -> Option<(SlotId, Epoch)> {
        let Some(PendingRegister { request, command, .. }) = self.pending.remove(&ticket) else {
            ctx.dropped(DropReason::StrayDecision);
            return None;
        };
        match outcome.clone() {
            // Send nothing. The device retransmits, and the state machine deduplicates if it was
            // committed.
            Err(Undecided) => ctx.event(Event::Registered { outcome: Registration::Undecided }),
            Ok(Reply::Rejected(rejection)) => return rejected(ctx, &request, &rejection),
            Ok(Reply::Admitted(_) | Reply::Limited(_) | Reply::Leased(_) | Reply::Node(_)) => {
                // The state machine never returns these for a REGISTER.
                ctx.dropped(DropReason::StrayDecision);
            }
            Ok(Reply::Done | Reply::Count(_) | Reply::At(_) | Reply::Ended(_)) => {
                self.track_index(&outcome);
                self.refreshed.remove(&cseq_key(&command.aor, &request));
                let (slot, aor) = (command.slot, command.aor);
                self.registered(ctx, slot, aor, request, Registration::Committed);
            }
        }
        None
    }

    /// Sends the 200, or queues it until this node has applied the committed REGISTERs.
    fn registered(
        &mut self,
        ctx: &mut Ctx<'_>,
        slot: SlotId,
        aor: Aor,
        request: ReceivedRequest,
        outcome: Registration,
    ) {
        if self.is_current() {
            self.send_bindings(ctx, &aor, &request, outcome);
        } else if self.waiting.len() < self.options.max_pending.get() {
            let (index, request_hash) = (self.last_index, hash_request(&request));
            let waiting = CommittedRegister { index, slot, request_hash, aor, request, outcome };
            self.waiting.push(waiting);
            self.poll_at.get_or_insert(ctx.now.plus_ms(POLL_INTERVAL_MS));
        } else {
            ctx.dropped(DropReason::QueueFull);
        }
    }

    /// Sends the responses whose entries have now been applied.
    pub(crate) fn tick(&mut self, ctx: &mut Ctx<'_>) {
        if self.poll_at.is_none_or(|at| ctx.now < at) {
            return;
        }
        let applied = self.directory.applied();
        let waiting = std::mem::take(&mut self.waiting);
        let (ready, later) = waiting.into_iter().partition(|known| known.index <= applied);
        self.waiting = later;
        let is_over = self.waiting.is_empty();
        self.poll_at = (!is_over).then(|| ctx.now.plus_ms(POLL_INTERVAL_MS));
        let ready: Vec<CommittedRegister> = ready;
        for CommittedRegister { aor, request, outcome, .. } in ready {
            self.send_bindings(ctx, &aor, &request, outcome);
        }
    }

    /// Sends a 200 with the current bindings.
    fn send_bindings(
        &mut self,
        ctx: &mut Ctx<'_>,
        aor: &Aor,
        request: &ReceivedRequest,
        outcome: Registration,
    ) {
        let Ok(location) = self.directory.location(aor) else {
            ctx.dropped(DropReason::Unreadable);
            return;
        };
        let bindings: Vec<Binding> =
            location.map(|known| known.live(ctx.now).cloned().collect()).unwrap_or_default();
        let path = request.message.list(HeaderName::Path);
        let path = self.options.trusted_path(&path, request.flow);
        let bytes = messages::registered(&request.message, request.flow, ctx.now, &bindings, &path);
        let to = messages::reply_flow(&request.message, request.flow);
        ctx.event(Event::Registered { outcome });
        ctx.respond(to, "REGISTER", 200, bytes);
    }
}

/// Responds to a REGISTER that the state machine rejected. For a stale epoch it sends nothing and
/// returns the slot and that epoch.
fn rejected(
    ctx: &mut Ctx<'_>,
    request: &ReceivedRequest,
    rejection: &Rejection,
) -> Option<(SlotId, Epoch)> {
    let (error, reason) = match rejection {
        Rejection::StaleEpoch { slot, proposed, .. } => return Some((*slot, *proposed)),
        // The user was deleted while the REGISTER was being committed.
        Rejection::UnknownUser => (ErrorResponse::Forbidden, RejectReason::OtherUser),
        Rejection::OldCSeq { .. } => (ErrorResponse::InternalError, RejectReason::OldCSeq),
        Rejection::TooManyBindings { .. } => {
            (ErrorResponse::Forbidden, RejectReason::TooManyBindings)
        }
        Rejection::RegistrarFull { .. } => {
            (ErrorResponse::Unavailable(ctx.options.retry_after), RejectReason::TooManyBindings)
        }
        Rejection::OutOfBounds { .. } => {
            (ErrorResponse::BadRequest("Too large"), RejectReason::BadRequest)
        }
        Rejection::UnknownSlot { .. }
        | Rejection::UnknownCall { .. }
        | Rejection::StepGap { .. }
        | Rejection::WrongPhase { .. }
        | Rejection::UnknownNode { .. }
        | Rejection::AlreadyFormed
        | Rejection::NotFormed
        | Rejection::Limits(_)
        | Rejection::StaleIncarnation { .. }
        | Rejection::NodeUsed { .. }
        | Rejection::AddressTaken { .. }
        | Rejection::NodeRemoved { .. }
        | Rejection::UnknownRates(_)
        | Rejection::StillOwner { .. }
        | Rejection::CdrRetention { .. }
        | Rejection::Token(_)
        | Rejection::Merged { .. }
        | Rejection::MergePending { .. }
        | Rejection::CdrHeld { .. }
        | Rejection::CursorGoesBack { .. }
        | Rejection::CdrsPurged { .. }
        | Rejection::ConfigVersion { .. }
        | Rejection::UserExists => (ErrorResponse::InternalError, RejectReason::NotAdmitted),
    };
    ctx.reject(request, error, reason);
    None
}

/// Returns the key within which CSeq numbers are compared: address of record and Call-ID (RFC 3261
/// section 10.2.4).
fn cseq_key(aor: &Aor, request: &ReceivedRequest) -> u128 {
    fingerprint(&[aor.as_str().as_bytes(), request.message.call_id().as_bytes()])
}

/// Returns whether all changes are refreshes of identical bindings that end within the committed
/// lifetimes.
fn changes_nothing(known: &LocationRecord, changes: &[BindingChange]) -> bool {
    changes.iter().all(|change| match change {
        BindingChange::Put(new) => known.bindings.iter().any(|old| {
            let promised = new.at.plus_ms(u64::from(new.granted_s).saturating_mul(1_000));
            let same = Binding { cseq: old.cseq, at: old.at, until: old.until, ..(**new).clone() };
            same == *old && new.cseq > old.cseq && promised <= old.until
        }),
        BindingChange::Remove { .. } | BindingChange::RemoveAll => false,
    })
}
