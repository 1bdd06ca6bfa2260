//! Out-of-dialog requests: new calls, their CANCEL, and the rest (RFC 3261
//! section 8.2). What is refused here leaves no state.

use std::sync::Arc;

use holdline_model::limit::Operation;
use holdline_model::{CallIdentifier, Epoch, Millis, Name, SlotId, IdentifierKind};
use holdline_sip::digest::NonceUse;
use holdline_sip::message::{Message, Method};

use crate::await_apply::{AwaitingApply, IdentifiedCall};
use crate::call::{CallFate, ReceivedRequest};
use crate::messages::{self, Refuse};
use crate::registrar::{ChallengeScope, CheckedRequest, CredentialVerdict, USERS, print_of};
use crate::room::CallPlacer;
use crate::session_timer;
use crate::{Authentication, CallEngine, DropReason, Event, Refusal};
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
    Unproved,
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
                self.refuse(&request, Refuse::NoDialog, Refusal::NoDialog);
            }
            Method::Register => self.register(now, request, slot, is_current),
            Method::Message => self.not_allowed(now, Operation::Message, &request, slot),
            Method::Subscribe | Method::Publish => {
                self.not_allowed(now, Operation::Subscribe, &request, slot);
            }
            Method::Cancel | Method::Refer => {
                self.refuse(&request, Refuse::NotAllowed, Refusal::Method);
            }
            Method::Other(_) => {
                self.refuse(&request, Refuse::NotImplemented, Refusal::Method);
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
            None => self.refuse(&request, Refuse::NoDialog, Refusal::NoDialog),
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
            self.refuse(request, Refuse::NotAllowed, Refusal::Method);
        }
    }

    fn options(&mut self, now: Millis, request: &ReceivedRequest, slot: SlotId) {
        if self.env.source(request.flow).is_none() {
            self.refuse(request, Refuse::Forbidden, Refusal::UnknownSource);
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
                    call.invite_again(ctx, request.flow);
                    CallFate::Keep
                });
            } else if self.is_begun_anew(id, &request) {
                self.with_call(now, id, |call, ctx| {
                    call.begin_anew(ctx, request);
                    CallFate::Keep
                });
            } else {
                // Section 8.2.2.2: the same request over two paths.
                self.refuse(&request, Refuse::Merged, Refusal::Merged);
            }
            return;
        }
        if self.read_barrier.holds(&request.message) {
            self.dropped(DropReason::Waiting);
            return;
        }
        if let Some(retry_after) = self.refused.find(&request.message) {
            self.refuse(&request, Refuse::Unavailable(retry_after), Refusal::Overload);
            return;
        }
        if let Some(retry_after) = self.shedding {
            // Before the password is looked at, which costs more than a refusal.
            self.refused.insert(now, &request.message, retry_after);
            self.refuse(&request, Refuse::Unavailable(retry_after), Refusal::Overload);
            return;
        }
        let caller = match self.identify(now, &request, slot, is_current) {
            Identified::Caller(caller) => caller,
            Identified::Answered => return,
            Identified::Unproved => {
                self.catch_up_before(AwaitingApply::Unproved { request: Box::new(request), slot });
                return;
            }
        };
        if let Some((refuse, reason)) = self.objection(&request) {
            self.refuse(&request, refuse, reason);
            return;
        }
        if !self.has_room(&request.message, &caller) {
            let retry_after = self.env.options.retry_after;
            self.refused.insert(now, &request.message, retry_after);
            self.refuse(&request, Refuse::Unavailable(retry_after), Refusal::NoRoom);
            return;
        }
        let named = match self.named_dialogs(&request, &caller) {
            Ok(named) => named,
            Err((refuse, reason)) => {
                self.refuse(&request, refuse, reason);
                return;
            }
        };
        self.place(now, IdentifiedCall { request, slot, caller, named }, is_current);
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
            self.refuse(request, Refuse::Forbidden, Refusal::UnknownSource);
            return Identified::Answered;
        };
        let question = ChallengeScope { realm: aor.domain(), slot, epoch, as_registrar: false };
        let print = print_of(request);
        let why = match self.registrar.check(now, &question, request, print) {
            Ok(CheckedRequest::Proved(user, NonceUse::First)) if user.aor == aor => {
                self.event(Event::Authenticated { outcome: Authentication::Proved });
                let tenant = user.tenant.clone();
                return Identified::Caller(Caller { tenant, trunk: USERS.into() });
            }
            Ok(CheckedRequest::Proved(_, NonceUse::First)) => {
                self.refuse(request, Refuse::Forbidden, Refusal::OtherUser);
                return Identified::Answered;
            }
            Err(_) => {
                self.dropped(DropReason::Unreadable);
                return Identified::Answered;
            }
            Ok(CheckedRequest::Unproved(_)) if !is_current && self.read_barrier.has_room() => {
                return Identified::Unproved;
            }
            Ok(CheckedRequest::Missing) => Authentication::Challenged,
            Ok(CheckedRequest::Unproved(heard_at)) => Authentication::Wrong { heard_at },
            Ok(CheckedRequest::Foreign | CheckedRequest::Stale(_)) => Authentication::Stale,
            // The call that it started is over and forgotten: it must not start another.
            Ok(
                CheckedRequest::Replayed
                | CheckedRequest::Proved(_, NonceUse::Retransmission | NonceUse::Replayed | NonceUse::Stale),
            ) => Authentication::Replayed,
        };
        self.ask(now, &question, request, why);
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
        let question = ChallengeScope { realm: &first.realm, slot, epoch, as_registrar: false };
        let mut found = None;
        let print = print_of(request);
        let judged = self.registrar.check_peer(now, &question, request, print, |username| {
            let is_named = |(_, secret): &&(&Trunk, &PeerSecret)| {
                secret.username == username && secret.realm == first.realm
            };
            let (trunk, secret) = known.iter().find(is_named)?;
            found = Some(*trunk);
            Some(secret.ha1)
        });
        let why = match (judged, found) {
            (Some(CredentialVerdict::Proved(NonceUse::First)), Some(trunk)) => {
                self.event(Event::Authenticated { outcome: Authentication::Proved });
                return Some(Caller { tenant: trunk.tenant.clone(), trunk: trunk.name.clone() });
            }
            (None, _) => Authentication::Challenged,
            (Some(CredentialVerdict::Wrong(heard_at)), _) => Authentication::Wrong { heard_at },
            // Nobody proves to be nobody.
            (Some(CredentialVerdict::Foreign | CredentialVerdict::Stale), _)
            | (Some(CredentialVerdict::Proved(NonceUse::First)), None) => Authentication::Stale,
            // The call that it started is over and forgotten: it must not start another.
            (
                Some(
                    CredentialVerdict::Replayed
                    | CredentialVerdict::Proved(
                        NonceUse::Retransmission | NonceUse::Replayed | NonceUse::Stale,
                    ),
                ),
                _,
            ) => Authentication::Replayed,
        };
        self.ask(now, &question, request, why);
        None
    }

    /// Whether the caller may have another call here.
    fn has_room(&self, invite: &Message, caller: &Caller) -> bool {
        let placer = self.placer(&caller.trunk, invite.from().uri);
        self.calls.room.has_room(&placer)
            || self.env.emergency.matches(invite.request_uri().unwrap_or_default())
                && self.calls.room.has_reserve(&placer)
    }

    /// Whose room a call takes that came from a trunk, or from users.
    pub(crate) fn placer(&self, trunk: &Name, from: &str) -> CallPlacer {
        match self.registrar.placed_by(trunk, from) {
            Some(user) => CallPlacer::User(user.as_str().into()),
            None => CallPlacer::Trunk(trunk.clone()),
        }
    }

    /// Why a new INVITE is refused, if it is.
    fn objection(&self, request: &ReceivedRequest) -> Option<(Refuse, Refusal)> {
        let message = &request.message;
        if message.max_forwards() == Some(0) {
            return Some((Refuse::TooManyHops, Refusal::TooManyHops));
        }
        if is_loop(message) {
            return Some((Refuse::Merged, Refusal::Merged));
        }
        if messages::has_bad_extension(message) {
            return Some((Refuse::BadExtension, Refusal::BadExtension));
        }
        if let Some(min_se) = session_timer::too_small(&self.env.options, message) {
            return Some((Refuse::TooSmall(min_se), Refusal::SessionTimer));
        }
        if message.contact_uri().is_none() {
            return Some((Refuse::BadRequest("Missing Contact"), Refusal::BadRequest));
        }
        let full = self.live_calls() >= self.env.options.max_calls.get()
            || self.tombstones() >= self.env.options.max_tombstones.get();
        full.then_some((Refuse::Unavailable(self.env.options.retry_after), Refusal::TooManyCalls))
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
