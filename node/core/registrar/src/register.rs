//! Executes REGISTER requests (RFC 3261 section 10.3).

use std::time::Duration;

use holdline_model::{
    Aor, Binding, BindingChange, Epoch, LocationRecord, Millis, Name, Register, Rejection, Reply,
    SlotId,
};
use holdline_sip::digest::{NonceUse, fingerprint};
use holdline_sip::message::{HeaderName, ReceivedRequest};

use crate::authenticate::{ChallengeScope, CheckedRequest, hash_request};
use crate::directory::Unreadable;
use crate::output::{Authentication, Output, RegisterError, Registration};
use crate::state::{CommittedRegister, MAX_NONCES, PendingRegister, Registrar};
use crate::{push, request, response};

/// How often the applied index is polled while responses wait for it.
const POLL_INTERVAL_MS: u64 = 5;

/// The result of authenticating a REGISTER.
#[derive(Debug)]
pub enum RegisterVerdict {
    /// The request must be challenged.
    Challenge(Authentication),
    /// The credentials are valid, but belong to another user.
    OtherUser,
    /// A retransmission of a request that is still in progress.
    Absorbed,
    /// A retransmission of a request that has taken effect. Call [`Registrar::accept`].
    Repeated,
    /// Apply the rate limits, then call [`Registrar::execute`].
    Verified(VerifiedRegister),
}

/// An authenticated REGISTER.
#[derive(Debug)]
pub struct VerifiedRegister {
    /// The user's tenant.
    pub tenant: Name,
    /// `false` if this request has been authenticated before.
    pub is_first: bool,
    aor: Aor,
    /// Identifies retransmissions.
    request_hash: u128,
    slot: SlotId,
    epoch: Epoch,
}

impl Registrar {
    /// Authenticates a REGISTER for `aor` and recognizes retransmissions.
    ///
    /// # Errors
    /// Fails if the user cannot be read.
    pub fn authenticate(
        &mut self,
        now: Millis,
        scope: &ChallengeScope<'_>,
        aor: &Aor,
        request: &ReceivedRequest,
    ) -> Result<RegisterVerdict, Unreadable> {
        use RegisterVerdict::{Absorbed, Challenge, OtherUser, Repeated, Verified};

        let request_hash = hash_request(request);
        Ok(match self.check(now, scope, request, request_hash)? {
            CheckedRequest::Missing => Challenge(Authentication::Challenged),
            CheckedRequest::Unverified(issued_to) => Challenge(Authentication::Wrong { issued_to }),
            CheckedRequest::Replayed => Challenge(Authentication::Replayed),
            // The previous owner committed it, but its response was lost.
            CheckedRequest::Stale(user)
                if user.aor == *aor && self.was_committed(aor, request_hash) =>
            {
                Repeated
            }
            CheckedRequest::Foreign | CheckedRequest::Stale(_) => Challenge(Authentication::Stale),
            CheckedRequest::Verified(user, _) if user.aor != *aor => OtherUser,
            CheckedRequest::Verified(user, nonce_use) => {
                let is_first = nonce_use == NonceUse::First;
                if !is_first && self.is_in_progress(request_hash) {
                    Absorbed
                } else if !is_first
                    && (self.was_refresh(aor, request) || self.was_committed(aor, request_hash))
                {
                    Repeated
                } else {
                    // Executing a retransmission again is safe: the state machine deduplicates
                    // commits, and a refresh is idempotent.
                    let ChallengeScope { slot, epoch, .. } = *scope;
                    let tenant = user.tenant;
                    let aor = aor.clone();
                    Verified(VerifiedRegister { tenant, is_first, aor, request_hash, slot, epoch })
                }
            }
        })
    }

    fn is_in_progress(&self, request_hash: u128) -> bool {
        let mut queued = self.waiting.keys().flat_map(|index| self.waiting.get(index));
        self.pending.values().any(|pending| pending.request_hash == request_hash)
            || queued.any(|waiting| waiting.request_hash == request_hash)
    }

    fn was_refresh(&self, aor: &Aor, request: &ReceivedRequest) -> bool {
        self.refreshed.get(&cseq_key(aor, request)) == Some(&request.message.cseq().number)
    }

    fn was_committed(&self, aor: &Aor, request_hash: u128) -> bool {
        let location = self.directory.location(aor).ok().flatten();
        location.is_some_and(|location| location.requests.contains(&request_hash))
    }

    /// Executes a REGISTER that is authenticated and within the rate limits. `charge` is called before
    /// a commit that counts toward the tenant's quota, with the size of the user's bindings in bytes.
    /// It returns the Retry-After value if the quota forbids the commit.
    pub fn execute(
        &mut self,
        now: Millis,
        verified: VerifiedRegister,
        request: ReceivedRequest,
        charge: impl FnOnce(usize) -> Option<Duration>,
    ) -> Output {
        let VerifiedRegister { aor, request_hash, slot, epoch, .. } = verified;
        let mut changes = match request::parse(now, &request, &self.options) {
            Ok(changes) if changes.is_empty() => {
                return self.accept(now, slot, aor, request, Registration::Queried);
            }
            Ok(changes) => changes,
            Err(error) => return Output::Reject { request, error },
        };
        let cseq = request.message.cseq().number;
        let key = cseq_key(&aor, &request);
        if self.refreshed.get(&key).is_some_and(|last| *last >= cseq) {
            return Output::Reject { request, error: RegisterError::OldCSeq };
        }
        let Ok(location) = self.directory.location(&aor) else { return Output::Unreadable };
        if let Some(location) = &location {
            changes.extend(push::superseded(&request.message, &changes, location));
        }
        let bytes = location.as_ref().map_or(0, LocationRecord::stored_bytes);
        // A committed but unapplied entry might have removed a binding, so skip the commit only
        // when current.
        let may_skip_commit = self.is_current()
            && (self.refreshed.len() < MAX_NONCES.get() || self.refreshed.contains_key(&key));
        if may_skip_commit && location.is_some_and(|stored| changes_nothing(&stored, &changes)) {
            self.refreshed.insert(key, cseq);
            return self.accept(now, slot, aor, request, Registration::Refreshed);
        }
        if !self.changes.take(now, &aor) {
            return Output::Reject { request, error: RegisterError::TooManyChanges };
        }
        if self.pending.len() >= self.options.max_pending.get() {
            return Output::QueueFull;
        }
        if !self.changes.is_routine(now, &aor)
            && let Some(retry_after) = charge(bytes)
        {
            return Output::Reject { request, error: RegisterError::OverQuota(retry_after) };
        }
        let command = Register {
            aor,
            slot,
            epoch,
            at: now,
            request: request_hash,
            call_id: request.message.call_id().to_owned(),
            cseq,
            changes,
            bounds: self.options.bounds,
        };
        self.last_ticket += 1;
        let ticket = self.last_ticket;
        let output = Output::Propose { ticket, command: Box::new(command.clone()) };
        self.pending.insert(ticket, PendingRegister { request, request_hash, command });
        output
    }

    /// Handles the outcome of an [`Output::Propose`]. `reply` is `None` if it is unknown.
    pub fn decided(&mut self, now: Millis, ticket: u64, reply: Option<&Reply>) -> Output {
        let Some(PendingRegister { request, command, .. }) = self.pending.remove(&ticket) else {
            return Output::StrayDecision;
        };
        match reply {
            None => Output::Undecided,
            Some(Reply::Rejected(rejection)) => rejected(request, rejection),
            // The state machine never returns these for a REGISTER.
            Some(Reply::Granted(_) | Reply::Limited(_) | Reply::Leased(_) | Reply::Node(_)) => {
                Output::StrayDecision
            }
            Some(Reply::Done | Reply::Count(_) | Reply::At(_) | Reply::Ended(_)) => {
                self.track_index(reply);
                self.refreshed.remove(&cseq_key(&command.aor, &request));
                self.accept(now, command.slot, command.aor, request, Registration::Committed)
            }
        }
    }

    /// Returns the 200, or queues it until this node has applied the committed REGISTERs.
    pub fn accept(
        &mut self,
        now: Millis,
        slot: SlotId,
        aor: Aor,
        request: ReceivedRequest,
        outcome: Registration,
    ) -> Output {
        if self.is_current() {
            return self.respond(now, &aor, request, outcome);
        }
        let request_hash = hash_request(&request);
        let committed = CommittedRegister { slot, request_hash, aor, request, outcome };
        if self.waiting.push(self.last_index, committed).is_err() {
            return Output::QueueFull;
        }
        self.poll_at.get_or_insert(now.plus_ms(POLL_INTERVAL_MS));
        Output::Queued
    }

    /// Returns the queued responses whose entries have now been applied.
    pub fn tick(&mut self, now: Millis) -> Vec<Output> {
        if self.poll_at.is_none_or(|at| now < at) {
            return Vec::new();
        }
        let applied = self.directory.applied();
        let ready = self.waiting.take_if(|index, _| *index <= applied);
        self.poll_at = (!self.waiting.is_empty()).then(|| now.plus_ms(POLL_INTERVAL_MS));
        let respond = |committed: CommittedRegister| {
            self.respond(now, &committed.aor, committed.request, committed.outcome)
        };
        ready.into_iter().map(respond).collect()
    }

    /// Builds a 200 with the current bindings.
    fn respond(
        &self,
        now: Millis,
        aor: &Aor,
        request: ReceivedRequest,
        outcome: Registration,
    ) -> Output {
        let Ok(location) = self.directory.location(aor) else { return Output::Unreadable };
        let bindings: Vec<Binding> =
            location.map(|location| location.live(now).cloned().collect()).unwrap_or_default();
        let path = request.message.list(HeaderName::Path);
        let path = self.options.trusted_path(&path, request.flow);
        let response = response::registered(&request, now, &bindings, &path, &self.options.push);
        Output::Accept { request, response, outcome }
    }
}

/// Handles a REGISTER that the state machine rejected.
#[expect(clippy::wildcard_enum_match_arm, reason = "the other rejections are for other commands")]
fn rejected(request: ReceivedRequest, rejection: &Rejection) -> Output {
    let error = match rejection {
        Rejection::StaleEpoch { slot, proposed, .. } => {
            return Output::Deposed { slot: *slot, epoch: *proposed };
        }
        Rejection::UnknownUser => RegisterError::UnknownUser,
        Rejection::OldCSeq { .. } => RegisterError::OldCSeq,
        Rejection::TooManyBindings { .. } => RegisterError::TooManyBindings,
        Rejection::RegistrarFull { .. } => RegisterError::Full,
        Rejection::OutOfBounds { .. } => RegisterError::BadRequest("Too large"),
        _ => RegisterError::Internal,
    };
    Output::Reject { request, error }
}

/// Returns the key within which CSeq numbers are compared: address of record and Call-ID (RFC 3261
/// section 10.2.4).
fn cseq_key(aor: &Aor, request: &ReceivedRequest) -> u128 {
    fingerprint(&[aor.as_str().as_bytes(), request.message.call_id().as_bytes()])
}

/// Returns whether all changes are refreshes of identical bindings that end within the committed
/// lifetimes. The REGISTER of an app is always committed, because a call on any node may wait for it.
fn changes_nothing(location: &LocationRecord, changes: &[BindingChange]) -> bool {
    changes.iter().all(|change| match change {
        BindingChange::Put(new) if new.push.is_some() => false,
        BindingChange::Put(new) => location.bindings.iter().any(|old| {
            let granted_until = new.at.plus_ms(u64::from(new.granted_s).saturating_mul(1_000));
            let same = Binding { cseq: old.cseq, at: old.at, until: old.until, ..(**new).clone() };
            same == *old && new.cseq > old.cseq && granted_until <= old.until
        }),
        BindingChange::Remove { .. } | BindingChange::RemoveAll => false,
    })
}
