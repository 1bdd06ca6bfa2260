//! Out-of-dialog requests: new calls, their CANCEL, and all other methods (RFC 3261 section 8.2).
//! Rejections here create no transaction.

use std::sync::Arc;

use holdline_leg::reply::{self, ErrorResponse};
use holdline_model::limit::Operation;
use holdline_model::{CallId, CallIdentifier, Epoch, IdentifierKind, LegId, Millis, Name, SlotId};
use holdline_registrar::{ChallengeScope, CheckedRequest, CredentialVerdict, USERS, hash_request};
use holdline_routing::{PeerSecret, Routing, Trunk};
use holdline_sip::digest::NonceUse;
use holdline_sip::message::{Message, Method, ReceivedRequest};

use super::CallEngine;
use super::read_barrier::AwaitingApply;
use super::rejected_invites::Rejected;
use crate::admission::{Caller, IdentifiedCall, is_emergency, named_dialogs};
use crate::capacity::Originator;
use crate::controller::{CallInput, NO_DIALOG};
use crate::{Authentication, DropReason, Event, RejectReason, session_timer};

/// The result of identifying the sender of an INVITE.
#[derive(Debug)]
enum Identified {
    Caller(Caller),
    /// The INVITE was challenged, rejected or dropped.
    Answered,
    /// The credentials failed verification, but this node's state may be stale.
    Unverified,
}

impl CallEngine {
    /// Handles a request without a To tag, other than CANCEL. `is_current` means that this node has
    /// applied every entry that was committed when the request arrived.
    pub(crate) fn out_of_dialog(
        &mut self,
        now: Millis,
        request: ReceivedRequest,
        slot: SlotId,
        is_current: bool,
    ) {
        match request.message.method() {
            Method::Invite => self.invite(now, request, slot, is_current),
            // The ACK of a failure that omits our To tag. Match it by its transaction.
            Method::Ack => self.ack_without_tag(now, request),
            Method::Options => self.options(now, &request, slot),
            Method::Bye | Method::Prack | Method::Update | Method::Info | Method::Notify => {
                // These methods are valid only in a dialog (section 12.2).
                self.reject(&request, ErrorResponse::NoDialog, RejectReason::NoDialog);
            }
            Method::Register => self.register(now, request, slot, is_current),
            Method::Message => self.not_allowed(now, Operation::Message, &request, slot),
            Method::Subscribe | Method::Publish => {
                self.not_allowed(now, Operation::Subscribe, &request, slot);
            }
            Method::Cancel | Method::Refer => {
                self.reject(&request, ErrorResponse::NotAllowed, RejectReason::Method);
            }
            Method::Other(_) => {
                self.reject(&request, ErrorResponse::NotImplemented, RejectReason::Method);
            }
        }
    }

    /// Handles the CANCEL of an initial INVITE, matched by the INVITE's branch.
    pub(crate) fn cancel(&mut self, now: Millis, request: ReceivedRequest) {
        match self.transaction_of(&request) {
            Some(id) => _ = self.feed(now, id, CallInput::Request(LegId::Inbound, request)),
            None if self.read_barrier.holds(&request.message) => self.dropped(DropReason::Waiting),
            None => self.reject(&request, ErrorResponse::NoDialog, RejectReason::NoDialog),
        }
    }

    /// Returns the call whose INVITE transaction a request matches (section 17.2.3).
    pub(super) fn transaction_of(&self, request: &ReceivedRequest) -> Option<CallId> {
        let id = self.calls.find(request.flow, &request.message)?;
        self.calls.get(id)?.is_of_invite(&self.env, request).then_some(id)
    }

    fn ack_without_tag(&mut self, now: Millis, request: ReceivedRequest) {
        let found = self.transaction_of(&request);
        match found.filter(|id| self.calls.get(*id).is_some_and(|call| call.is_finished())) {
            Some(id) => _ = self.feed(now, id, CallInput::Request(LegId::Inbound, request)),
            None => self.dropped(DropReason::StrayAck),
        }
    }

    /// Rejects an unsupported method, subject to rate limits because such requests tend to come in
    /// floods. Unknown sources spend no tokens, so that they cannot exhaust those of legitimate
    /// peers.
    fn not_allowed(
        &mut self,
        now: Millis,
        operation: Operation,
        request: &ReceivedRequest,
        slot: SlotId,
    ) {
        if self.env.source(request.flow).is_none()
            || self.allows_from(now, slot, operation, request)
        {
            self.reject(request, ErrorResponse::NotAllowed, RejectReason::Method);
        }
    }

    fn options(&mut self, now: Millis, request: &ReceivedRequest, slot: SlotId) {
        if self.env.source(request.flow).is_none() {
            self.reject(request, ErrorResponse::Forbidden, RejectReason::UnknownSource);
            return;
        }
        if !self.allows_from(now, slot, Operation::Options, request) {
            return;
        }
        self.out.reply(request, 200, reply::options(&request.message, request.flow));
    }

    /// Handles an initial INVITE or its retransmission.
    fn invite(&mut self, now: Millis, request: ReceivedRequest, slot: SlotId, is_current: bool) {
        if let Some(id) = self.calls.find(request.flow, &request.message) {
            if self.transaction_of(&request).is_some() {
                self.feed(now, id, CallInput::InviteRetransmitted(request.flow));
            } else if self.calls.get(id).is_some_and(|call| call.is_restart(&self.env, &request)) {
                self.feed(now, id, CallInput::InviteRestarted(request));
            } else {
                // A merged request (section 8.2.2.2).
                self.reject(&request, ErrorResponse::Merged, RejectReason::Merged);
            }
            return;
        }
        if self.read_barrier.holds(&request.message) {
            self.dropped(DropReason::Waiting);
            return;
        }
        if let Some(rejected) = self.rejected.find(&request.message) {
            let (error, reason) = match rejected {
                Rejected::Unavailable(after) => {
                    (ErrorResponse::Unavailable(after), RejectReason::Overload)
                }
                Rejected::Merged => (ErrorResponse::Merged, RejectReason::Merged),
            };
            self.reject(&request, error, reason);
            return;
        }
        if let Some(retry_after) = self.shedding {
            // Shed before authentication, which costs more than the rejection.
            self.rejected.insert(now, &request.message, Rejected::Unavailable(retry_after));
            self.reject(&request, ErrorResponse::Unavailable(retry_after), RejectReason::Overload);
            return;
        }
        let caller = match self.identify(now, &request, slot, is_current) {
            Identified::Caller(caller) => caller,
            Identified::Answered => return,
            Identified::Unverified => {
                self.catch_up_before(AwaitingApply::Unverified {
                    request: Box::new(request),
                    slot,
                });
                return;
            }
        };
        if let Some((error, reason)) = self.check_invite(now, &request, &caller) {
            self.reject(&request, error, reason);
            return;
        }
        if !self.has_capacity(now, &request.message, &caller) {
            let retry_after = self.env.options.retry_after;
            self.rejected.insert(now, &request.message, Rejected::Unavailable(retry_after));
            self.reject(
                &request,
                ErrorResponse::Unavailable(retry_after),
                RejectReason::NoCapacity,
            );
            return;
        }
        let find = |call| {
            self.record(call).cloned().or_else(|| self.registrar.directory.call(call).ok()?)
        };
        let Some(named) = named_dialogs(&request.message, &caller, &self.registrar, find) else {
            return self.out.reject(&request, NO_DIALOG);
        };
        self.route_call(now, IdentifiedCall { request, slot, caller, named }, is_current);
    }

    /// Identifies the caller: a trunk by its source or credentials, or a user in one of our domains
    /// by From and digest authentication.
    ///
    /// The challenge is 407 rather than 401. Devices keep registrar and proxy credentials apart,
    /// and send the latter preemptively in Proxy-Authorization (RFC 3261 section 22.3).
    fn identify(
        &mut self,
        now: Millis,
        request: &ReceivedRequest,
        slot: SlotId,
        is_current: bool,
    ) -> Identified {
        let Some(epoch) = self.slots.get(&slot).copied() else {
            self.dropped(DropReason::NotOwner);
            return Identified::Answered;
        };
        let routing = Arc::clone(&self.env.routing);
        if let Some(trunk) = routing.source(&self.env.sender(request.flow), &*self.env.names) {
            let Some(secret) = &trunk.policy.proof.by_digest else {
                let (tenant, trunk) = (trunk.tenant.clone(), trunk.name.clone());
                return Identified::Caller(Caller { tenant, trunk });
            };
            return self.identify_trunk(now, request, (slot, epoch), &[(trunk, secret)]).into();
        }
        let Some(aor) = self.registrar.local_aor(request.message.from().uri) else {
            let known: Vec<(&Trunk, &PeerSecret)> = routing.known_by_digest().collect();
            if !known.is_empty() {
                return self.identify_trunk(now, request, (slot, epoch), &known).into();
            }
            self.reject(request, ErrorResponse::Forbidden, RejectReason::UnknownSource);
            return Identified::Answered;
        };
        let scope = ChallengeScope { realm: aor.domain(), slot, epoch, as_registrar: false };
        let request_hash = hash_request(request);
        let why = match self.registrar.check(now, &scope, request, request_hash) {
            Ok(CheckedRequest::Verified(user, NonceUse::First)) if user.aor == aor => {
                self.event(Event::Authenticated { outcome: Authentication::Verified });
                let tenant = user.tenant.clone();
                return Identified::Caller(Caller { tenant, trunk: USERS.into() });
            }
            Ok(CheckedRequest::Verified(_, NonceUse::First)) => {
                self.reject(request, ErrorResponse::Forbidden, RejectReason::OtherUser);
                return Identified::Answered;
            }
            Err(_) => {
                self.dropped(DropReason::Unreadable);
                return Identified::Answered;
            }
            Ok(CheckedRequest::Unverified(_))
                if !is_current && self.read_barrier.has_capacity() =>
            {
                return Identified::Unverified;
            }
            Ok(CheckedRequest::Missing) => Authentication::Challenged,
            Ok(CheckedRequest::Unverified(issued_to)) => Authentication::Wrong { issued_to },
            Ok(CheckedRequest::Foreign | CheckedRequest::Stale(_)) => Authentication::Stale,
            // The call that used this nonce count has ended. A replay must not start another.
            Ok(
                CheckedRequest::Replayed
                | CheckedRequest::Verified(
                    _,
                    NonceUse::Retransmission | NonceUse::Replayed | NonceUse::Stale,
                ),
            ) => Authentication::Replayed,
        };
        self.send_challenge(now, &scope, request, why);
        Identified::Answered
    }

    /// Authenticates a call from one of the `known` trunks. Returns `None` unless it succeeds,
    /// after sending a challenge.
    fn identify_trunk(
        &mut self,
        now: Millis,
        request: &ReceivedRequest,
        (slot, epoch): (SlotId, Epoch),
        known: &[(&Trunk, &PeerSecret)],
    ) -> Option<Caller> {
        let (_, first) = known.first()?;
        let scope = ChallengeScope { realm: &first.realm, slot, epoch, as_registrar: false };
        let mut found = None;
        let request_hash = hash_request(request);
        let verdict = self.registrar.check_peer(now, &scope, request, request_hash, |username| {
            let is_named = |(_, secret): &&(&Trunk, &PeerSecret)| {
                secret.username == username && secret.realm == first.realm
            };
            let (trunk, secret) = known.iter().find(is_named)?;
            found = Some(*trunk);
            Some(secret.ha1)
        });
        let why = match (verdict, found) {
            (Some(CredentialVerdict::Verified(NonceUse::First)), Some(trunk)) => {
                self.event(Event::Authenticated { outcome: Authentication::Verified });
                return Some(Caller { tenant: trunk.tenant.clone(), trunk: trunk.name.clone() });
            }
            (None, _) => Authentication::Challenged,
            (Some(CredentialVerdict::Wrong(issued_to)), _) => Authentication::Wrong { issued_to },
            // A valid digest that matches no trunk is treated as stale.
            (Some(CredentialVerdict::Foreign | CredentialVerdict::Stale), _)
            | (Some(CredentialVerdict::Verified(NonceUse::First)), None) => Authentication::Stale,
            // The call that used this nonce count has ended. A replay must not start another.
            (
                Some(
                    CredentialVerdict::Replayed
                    | CredentialVerdict::Verified(
                        NonceUse::Retransmission | NonceUse::Replayed | NonceUse::Stale,
                    ),
                ),
                _,
            ) => Authentication::Replayed,
        };
        self.send_challenge(now, &scope, request, why);
        None
    }

    /// Returns whether this node has capacity for another call from this caller.
    fn has_capacity(&self, now: Millis, invite: &Message, caller: &Caller) -> bool {
        let originator = self.originator(&caller.trunk, invite.from().uri);
        self.env.capacity.has_capacity(&originator)
            || is_emergency(&self.env, now, caller, invite)
                && self.env.capacity.has_reserve(&originator)
    }

    /// Returns the user or trunk that a call's capacity is charged to.
    pub(crate) fn originator(&self, trunk: &Name, from: &str) -> Originator {
        match self.registrar.placed_by(trunk, from) {
            Some(user) => Originator::User(user.as_str().into()),
            None => Originator::Trunk(trunk.clone()),
        }
    }

    /// Validates a new INVITE and returns the rejection, if any.
    fn check_invite(
        &self,
        now: Millis,
        request: &ReceivedRequest,
        caller: &Caller,
    ) -> Option<(ErrorResponse, RejectReason)> {
        let message = &request.message;
        if message.max_forwards() == Some(0) {
            return Some((ErrorResponse::TooManyHops, RejectReason::TooManyHops));
        }
        if is_loop(message) {
            return Some((ErrorResponse::Merged, RejectReason::Merged));
        }
        if reply::has_bad_extension(message) {
            return Some((ErrorResponse::BadExtension, RejectReason::BadExtension));
        }
        if let Some(min_se) = session_timer::too_small(&self.env.options, message) {
            return Some((ErrorResponse::TooSmall(min_se), RejectReason::SessionTimer));
        }
        if message.contact_uri().is_none() {
            return Some((ErrorResponse::BadRequest("Missing Contact"), RejectReason::BadRequest));
        }
        let counts = [
            (self.live_calls(), self.env.options.max_calls.get()),
            (self.tombstones(), self.env.options.max_tombstones.get()),
        ];
        // Emergency calls may use an extra eighth, as they may of the memory.
        let full = counts.into_iter().any(|(count, max)| {
            count >= max
                && (count - max >= max.div_ceil(8)
                    || !is_emergency(&self.env, now, caller, message))
        });
        full.then_some((
            ErrorResponse::Unavailable(self.env.options.retry_after),
            RejectReason::TooManyCalls,
        ))
    }
}

impl From<Option<Caller>> for Identified {
    fn from(caller: Option<Caller>) -> Self {
        caller.map_or(Self::Answered, Self::Caller)
    }
}

/// Returns whether an INVITE is our own, returning for the same number. It would loop until
/// Max-Forwards runs out (RFC 3261 section 16.3, RFC 5393). For a different number it is a spiral
/// and counts as a new call.
fn is_loop(invite: &Message) -> bool {
    let identifier = CallIdentifier::from_tag(invite.call_id().as_bytes());
    let is_ours = identifier.is_some_and(|it| it.kind == IdentifierKind::CalleeCallId);
    let dialled = invite.request_uri().map(Routing::number);
    // The To header that we sent holds the originally dialed number.
    is_ours && dialled == Some(Routing::number(invite.to().uri))
}
