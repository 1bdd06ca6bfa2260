//! Out-of-dialog requests: new calls, their CANCEL, and the rest (RFC 3261
//! section 8.2). What is refused here leaves no state.

use std::sync::Arc;

use holdline_model::limit::Operation;
use holdline_model::{CallIdentifier, Epoch, Millis, Name, SlotId, IdentifierKind};
use holdline_sip::digest::NonceUse;
use holdline_sip::message::{Message, Method};

use crate::await_apply::{AwaitingApply, IdentifiedCall};
use crate::call::{CallFate, ReceivedRequest};
use crate::messages::{self, ErrorResponse};
use crate::registrar::{ChallengeScope, CheckedRequest, CredentialVerdict, USERS, hash_request};
use crate::capacity::Originator;
use crate::session_timer;
use crate::{Authentication, CallEngine, DropReason, Event, RejectReason};
use holdline_routing::{PeerSecret, Routing, Trunk};

/// Whose a new call is.
#[derive(Debug)]
pub(crate) struct Caller {
    pub(crate) tenant: Name,
    /// The trunk it came from, or [`USERS`].
    pub(crate) trunk: Name,
}

/// What is known of who sent an INVITE.
#[derive(Debug)]
enum Identified {
    /// Whose it is.
    Caller(Caller),
    /// It was answered.
    Answered,
    /// Its credentials prove nothing, as far as this node has applied.
    Unverified,
}

impl CallEngine {
    /// A request without a To tag, other than CANCEL. `is_current`: this node has applied everything that was
    /// committed when it came.
    pub(crate) fn out_of_dialog(
        &mut self,
        now: Millis,
        request: ReceivedRequest,
        slot: SlotId,
        is_current: bool,
    ) {
        match request.message.method() {
            Method::Invite => self.invite(now, request, slot, is_current),
            // An ACK of a failure without the tag that the failure had: taken by its transaction.
            Method::Ack => self.ack_without_tag(now, &request),
            Method::Options => self.options(now, &request, slot),
            Method::Bye | Method::Prack | Method::Update | Method::Info | Method::Notify => {
                // Section 12.2: these exist within a dialog only.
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

    /// A CANCEL of a call's INVITE: its transaction is found by its INVITE's branch.
    pub(crate) fn cancel(&mut self, now: Millis, request: ReceivedRequest) {
        match self.transaction_of(&request) {
            Some(id) => {
                self.with_call(now, id, |call, ctx| {
                    call.cancel(ctx, request);
                    CallFate::Keep
                });
            }
            None if self.read_barrier.holds(&request.message) => self.dropped(DropReason::Waiting),
            None => self.reject(&request, ErrorResponse::NoDialog, RejectReason::NoDialog),
        }
    }

    fn ack_without_tag(&mut self, now: Millis, request: &ReceivedRequest) {
        let found = self.transaction_of(request);
        match found.filter(|id| self.calls.get(*id).is_some_and(|call| call.is_finished())) {
            Some(id) => {
                self.with_call(now, id, |call, ctx| {
                    call.ack_of_invite(ctx, None);
                    CallFate::Keep
                });
            }
            None => self.dropped(DropReason::StrayAck),
        }
    }

    /// What we do not do, but is limited all the same: those who send it send much of it. Strangers spend nothing:
    /// they would spend what others need.
    fn not_allowed(
        &mut self,
        now: Millis,
        operation: Operation,
        request: &ReceivedRequest,
        slot: SlotId,
    ) {
        if self.env.source(request.flow).is_none() || self.allows_from(now, slot, operation, request)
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
        let bytes = messages::options(&request.message, request.flow);
        let to = messages::reply_flow(&request.message, request.flow);
        self.ctx(Millis::default()).respond(to, "OPTIONS", 200, bytes);
    }

    /// A new call, or the same once more.
    fn invite(&mut self, now: Millis, request: ReceivedRequest, slot: SlotId, is_current: bool) {
        if let Some(id) = self.calls.find(&request.message) {
            if self.transaction_of(&request).is_some() {
                self.with_call(now, id, |call, ctx| {
                    call.invite_retransmitted(ctx, request.flow);
                    CallFate::Keep
                });
            } else if self.is_restarted(id, &request) {
                self.with_call(now, id, |call, ctx| {
                    call.restart_invite(ctx, request);
                    CallFate::Keep
                });
            } else {
                // Section 8.2.2.2: the same request over two paths.
                self.reject(&request, ErrorResponse::Merged, RejectReason::Merged);
            }
            return;
        }
        if self.read_barrier.holds(&request.message) {
            self.dropped(DropReason::Waiting);
            return;
        }
        if let Some(retry_after) = self.rejected.find(&request.message) {
            self.reject(&request, ErrorResponse::Unavailable(retry_after), RejectReason::Overload);
            return;
        }
        if let Some(retry_after) = self.shedding {
            // Before the password is looked at, which costs more than a refusal.
            self.rejected.insert(now, &request.message, retry_after);
            self.reject(&request, ErrorResponse::Unavailable(retry_after), RejectReason::Overload);
            return;
        }
        let caller = match self.identify(now, &request, slot, is_current) {
            Identified::Caller(caller) => caller,
            Identified::Answered => return,
            Identified::Unverified => {
                self.catch_up_before(AwaitingApply::Unverified { request: Box::new(request), slot });
                return;
            }
        };
        if let Some((error, reason)) = self.check_invite(&request) {
            self.reject(&request, error, reason);
            return;
        }
        if !self.has_capacity(&request.message, &caller) {
            let retry_after = self.env.options.retry_after;
            self.rejected.insert(now, &request.message, retry_after);
            self.reject(&request, ErrorResponse::Unavailable(retry_after), RejectReason::NoCapacity);
            return;
        }
        let named = match self.named_dialogs(&request, &caller) {
            Ok(named) => named,
            Err((error, reason)) => {
                self.reject(&request, error, reason);
                return;
            }
        };
        self.route_call(now, IdentifiedCall { request, slot, caller, named }, is_current);
    }

    /// Whose a new call is: the trunk's that it comes from; else the user's that its From names, if that
    /// is one of our domains' and the password is right.
    ///
    /// 407, not 401: a device keeps apart what it tells the registrar and what it tells whatever is on
    /// the way of its calls, and sends the latter along in Proxy-Authorization, unasked, to be taken
    /// off here (RFC 3261 section 22.3).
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
            Ok(CheckedRequest::Unverified(_)) if !is_current && self.read_barrier.has_capacity() => {
                return Identified::Unverified;
            }
            Ok(CheckedRequest::Missing) => Authentication::Challenged,
            Ok(CheckedRequest::Unverified(issued_to)) => Authentication::Wrong { issued_to },
            Ok(CheckedRequest::Foreign | CheckedRequest::Stale(_)) => Authentication::Stale,
            // The call that it started is over and forgotten: it must not start another.
            Ok(
                CheckedRequest::Replayed
                | CheckedRequest::Verified(_, NonceUse::Retransmission | NonceUse::Replayed | NonceUse::Stale),
            ) => Authentication::Replayed,
        };
        self.send_challenge(now, &scope, request, why);
        Identified::Answered
    }

    /// The same of a call from one of these trunks, which have to know their passwords. `None`: it was answered.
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
            // Nobody proves to be nobody.
            (Some(CredentialVerdict::Foreign | CredentialVerdict::Stale), _)
            | (Some(CredentialVerdict::Verified(NonceUse::First)), None) => Authentication::Stale,
            // The call that it started is over and forgotten: it must not start another.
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

    /// Whether the caller may have another call here.
    fn has_capacity(&self, invite: &Message, caller: &Caller) -> bool {
        let originator = self.originator(&caller.trunk, invite.from().uri);
        self.calls.capacity.has_capacity(&originator)
            || self.env.emergency.matches(invite.request_uri().unwrap_or_default())
                && self.calls.capacity.has_reserve(&originator)
    }

    /// Whose room a call takes that came from a trunk, or from users.
    pub(crate) fn originator(&self, trunk: &Name, from: &str) -> Originator {
        match self.registrar.placed_by(trunk, from) {
            Some(user) => Originator::User(user.as_str().into()),
            None => Originator::Trunk(trunk.clone()),
        }
    }

    /// Why a new INVITE is refused, if it is.
    fn check_invite(&self, request: &ReceivedRequest) -> Option<(ErrorResponse, RejectReason)> {
        let message = &request.message;
        if message.max_forwards() == Some(0) {
            return Some((ErrorResponse::TooManyHops, RejectReason::TooManyHops));
        }
        if is_loop(message) {
            return Some((ErrorResponse::Merged, RejectReason::Merged));
        }
        if messages::has_bad_extension(message) {
            return Some((ErrorResponse::BadExtension, RejectReason::BadExtension));
        }
        if let Some(min_se) = session_timer::too_small(&self.env.options, message) {
            return Some((ErrorResponse::TooSmall(min_se), RejectReason::SessionTimer));
        }
        if message.contact_uri().is_none() {
            return Some((ErrorResponse::BadRequest("Missing Contact"), RejectReason::BadRequest));
        }
        let full = self.live_calls() >= self.env.options.max_calls.get()
            || self.tombstones() >= self.env.options.max_tombstones.get();
        full.then_some((ErrorResponse::Unavailable(self.env.options.retry_after), RejectReason::TooManyCalls))
    }
}

impl From<Option<Caller>> for Identified {
    fn from(caller: Option<Caller>) -> Self {
        caller.map_or(Self::Answered, Self::Caller)
    }
}

/// Whether an INVITE is one of ours that comes back for the same number: it would go round until its hops are used up
/// (RFC 3261 section 16.3, RFC 5393). For another number it is a new call (a spiral).
fn is_loop(invite: &Message) -> bool {
    let token = CallIdentifier::from_tag(invite.call_id().as_bytes());
    let is_ours = token.is_some_and(|token| token.kind == IdentifierKind::CalleeCallId);
    let dialled = invite.request_uri().map(Routing::number);
    // Our To is what was dialled.
    is_ours && dialled == Some(Routing::number(invite.to().uri))
}
