//! Identifies the sender of an out-of-dialog request, for every method (RFC 3261 section 22).
//!
//! Credentials decide first: those of a trunk, and then those of a user. Only a request without them is
//! identified by its source, or is challenged. From must name the user, except in an INVITE: a PBX
//! forwards a call with its caller there, which admission authorizes.
//!
//! Invariant: the challenge to an unknown source does not reveal whether a user or a trunk exists.

use std::collections::BTreeMap;

use holdline_leg::reply::ErrorResponse;
use holdline_model::{Aor, EndReason, Epoch, Millis, SlotId, UserRecord};
use holdline_registrar::{
    ChallengeScope, CheckedRequest, CredentialVerdict, DigestCheck, Login, Registrar, USERS,
    claimed_users, hash_request,
};
use holdline_routing::{PeerSecret, Routing, Trunk};
use holdline_sip::digest::{Algorithms, Credentials, NonceUse};
use holdline_sip::message::{Message, Method, ReceivedRequest, Uri};
use rand::Rng as _;
use rand_chacha::ChaCha20Rng;

use super::read_barrier::{AwaitingApply, ReadBarrier};
use crate::admission::{Caller, holders, with_request_uri};
use crate::controller::Outbox;
use crate::environment::Environment;
use crate::rejection::Rejection;
use crate::{Authentication, DropReason, Event, RejectReason};

/// The sender of a request.
#[derive(Debug)]
pub(crate) struct Identified {
    pub(crate) caller: Caller,
    /// Whether the credentials are new or retransmitted. `None` if the source alone identified it.
    pub(crate) nonce: Option<NonceUse>,
}

/// The result of checking credentials for one kind of account.
#[derive(Debug)]
enum Checked {
    Valid(Identified),
    /// There are no credentials, or their nonce is not ours.
    Absent(Authentication),
    Invalid(Authentication),
    /// The request was rejected or dropped.
    Answered,
}

/// The parts of an engine that identify a sender.
#[derive(Debug)]
pub(crate) struct Authenticator<'a> {
    pub(super) env: &'a Environment,
    pub(super) registrar: &'a mut Registrar,
    pub(super) slots: &'a BTreeMap<SlotId, Epoch>,
    pub(super) read_barrier: &'a mut ReadBarrier,
    /// Whether the request has been identified before, and has since waited for a rate limit.
    pub(super) is_retry: bool,
    pub(super) rng: &'a mut ChaCha20Rng,
    pub(super) out: &'a mut Outbox,
}

impl Authenticator<'_> {
    /// Identifies the sender of a request. Returns `None` after challenging, rejecting or dropping
    /// the request, or after holding it at the read barrier.
    pub(crate) fn identify(
        &mut self,
        now: Millis,
        request: &ReceivedRequest,
        slot: SlotId,
        is_current: bool,
    ) -> Option<Identified> {
        let Some(epoch) = self.slots.get(&slot).copied() else {
            self.out.dropped(DropReason::NotOwner);
            return None;
        };
        let message = &request.message;
        let routing = &*self.env.routing;
        // Devices keep registrar and proxy credentials apart, and send the latter preemptively.
        let as_registrar = matches!(message.method(), Method::Register | Method::Options);
        let scope = ChallengeScope { realm: "", slot, epoch, as_registrar };
        let source = source_of(self.env, request);
        let aor = self.claimed_user(message);
        let is_invite = *message.method() == Method::Invite;
        let named = named_in(self.env, request);
        let mut checked = match &named {
            Some((credentials, trunk, secret)) => {
                self.check_trunk(now, scope, request, credentials, trunk, secret)
            }
            None => Checked::Absent(Authentication::Challenged),
        };
        // A trunk and a user may have the same login. At a trunk's address, only the credentials of
        // the user in From count, because a PBX may send those of its own registration.
        let is_open =
            matches!(checked, Checked::Absent(_) | Checked::Invalid(Authentication::Wrong { .. }));
        let is_of_user = |credentials: &Credentials| match &aor {
            Some(aor) if credentials.realm == aor.domain() => {
                source.is_none() || credentials.user() == aor.user()
            }
            Some(_) | None => {
                is_invite
                    && source.is_none()
                    && self.registrar.algorithms(&credentials.realm).is_some()
            }
        };
        let of_user = Credentials::all_in(message).find(is_of_user);
        let user_realm = of_user.as_ref().map(|credentials| credentials.realm.as_str());
        if let Some(realm) = user_realm.filter(|_| is_open) {
            checked =
                self.check_user(now, ChallengeScope { realm, ..scope }, request, aor.as_ref());
        }
        // Guessing a trunk's login must have the same effect as guessing its password.
        let needs_digest = source.is_none_or(|trunk| trunk.policy.proof.by_digest.is_some());
        if needs_digest && matches!(checked, Checked::Absent(Authentication::Challenged)) {
            checked = self.check_unknown_login(now, scope, request);
        }
        // Their retransmissions are matched before they get here, for as long as there can be any.
        let has_record =
            matches!(message.method(), Method::Message | Method::Notify | Method::Subscribe);
        if let Checked::Valid(Identified { nonce: Some(NonceUse::Retransmission), .. }) = checked
            && has_record
            && !self.is_retry
        {
            checked = Checked::Invalid(Authentication::Replayed);
        }
        let why = match (checked, source) {
            (Checked::Valid(identified), _) => {
                if identified.nonce == Some(NonceUse::First) {
                    self.out.event(Event::Authenticated { outcome: Authentication::Verified });
                }
                return Some(identified);
            }
            (Checked::Answered, _) => return None,
            (Checked::Absent(_), Some(trunk)) if trunk.policy.proof.by_digest.is_none() => {
                return Some(Identified { caller: caller_of(trunk), nonce: None });
            }
            (Checked::Invalid(Authentication::Wrong { .. }), _)
                if (aor.is_some() || user_realm.is_some())
                    && !is_current
                    && self.read_barrier.has_capacity() =>
            {
                let request = Box::new(request.clone());
                self.read_barrier.hold(self.out, AwaitingApply::Unverified { request, slot });
                return None;
            }
            (Checked::Absent(why) | Checked::Invalid(why), _) => why,
        };
        // A phone at the address of a trunk has no hashes for that trunk's realm.
        let is_user = || self.registrar.tenant_of(message.from().uri).is_some();
        let of_source = source.and_then(|trunk| trunk.policy.proof.by_digest.as_ref());
        let is_unnamed_call = is_invite && aor.is_none() && of_source.is_none();
        let registered = is_unnamed_call.then(|| self.registered_realm(request)).flatten();
        let realm = (of_source.filter(|_| !is_user()).map(|secret| secret.realm.as_str()))
            .or(aor.as_ref().map(Aor::domain))
            .or(named.as_ref().map(|(credentials, ..)| credentials.realm.as_str()))
            .or(user_realm)
            .or(registered.as_deref())
            .or_else(|| any_source(routing, message).map(|secret| secret.realm.as_str()));
        match realm {
            Some(realm) => {
                self.send_challenge(now, &ChallengeScope { realm, ..scope }, request, why)
            }
            None => {
                self.out.reject(request, RejectReason::UnknownSource.with(ErrorResponse::Forbidden))
            }
        }
        None
    }

    /// Sends a stateless challenge with the algorithms of the trunk or domain that it is for.
    pub(crate) fn send_challenge(
        &mut self,
        now: Millis,
        scope: &ChallengeScope<'_>,
        request: &ReceivedRequest,
        why: Authentication,
    ) {
        let salt = self.rng.next_u64();
        let of_domain = self.registrar.algorithms(scope.realm);
        let trunk = claimed_trunk(self.env, request)
            .and_then(|trunk| trunk.policy.proof.by_digest.as_ref());
        // A wrong password must not reveal that its login is a trunk's.
        let trunk = trunk.filter(|secret| {
            why == Authentication::Stale || of_domain.is_none() || *secret.realm == *scope.realm
        });
        // Before its login is known, a trunk at any address is recognized by its realm alone.
        let trunk = trunk.or_else(|| {
            any_source(&self.env.routing, &request.message).filter(|_| of_domain.is_none())
        });
        let default = Algorithms::default();
        let algorithms = trunk.map(|secret| &secret.algorithms).or(of_domain).unwrap_or(&default);
        let bytes = self.registrar.challenge(now, scope, request, algorithms, salt, why);
        self.out.event(Event::Authenticated { outcome: why });
        if matches!(why, Authentication::Wrong { .. }) {
            let reason = EndReason::WrongPassword;
            self.out.register_failed(request, scope.status(), reason.as_str(), reason);
            // Anybody can name a user in From, so a user's wrong password is no call of the tenant.
            let trunk = claimed_trunk(self.env, request);
            if let Some(trunk) = trunk.filter(|trunk| trunk.policy.proof.by_digest.is_some()) {
                let Trunk { tenant, name, .. } = trunk;
                self.out.count_rejected(
                    &request.message,
                    tenant,
                    name,
                    "wrong_password",
                    scope.status(),
                );
            }
        }
        self.out.reply(request, scope.status(), bytes);
    }

    fn claimed_user(&self, message: &Message) -> Option<Aor> {
        let is_register = *message.method() == Method::Register;
        self.registrar.local_aor(if is_register { message.to().uri } else { message.from().uri })
    }

    /// Returns the realm for a request whose From names none of our domains, if a user has registered
    /// from its source. Several domains may share an address, so one that the request names comes first.
    fn registered_realm(&self, request: &ReceivedRequest) -> Option<String> {
        let ReceivedRequest { flow, message } = request;
        let first = self.registrar.directory.domain_at(flow.peer.ip())?;
        let mut uris = message.request_uri().into_iter().chain([message.to().uri]);
        let named = uris.find_map(|uri| self.registrar.local_aor(uri));
        Some(named.as_ref().map_or(first.as_str(), Aor::domain).to_owned())
    }

    /// Returns whether a user may send a request whose From does not have its name.
    fn may_present(&self, user: &UserRecord, request: &Message) -> bool {
        let holders = || holders(self.env, self.registrar, &user.tenant, request.from().uri);
        *request.method() == Method::Invite
            || (*request.method() == Method::Message && holders().contains(&user.aor))
    }

    fn check_trunk(
        &mut self,
        now: Millis,
        scope: ChallengeScope<'_>,
        request: &ReceivedRequest,
        credentials: &Credentials,
        trunk: &Trunk,
        secret: &PeerSecret,
    ) -> Checked {
        let scope = ChallengeScope { realm: &credentials.realm, ..scope };
        let hash = hash_request(request);
        let hashes = [secret.ha1(credentials)];
        let login = Login::Trunk(&trunk.name);
        let digest = DigestCheck { credentials, hashes: &hashes };
        match self.registrar.verify_login(now, &scope, request, hash, login, digest) {
            // The first challenge was sent before the trunk was known.
            CredentialVerdict::Verified(_) if !secret.algorithms.allows(credentials.algorithm) => {
                Checked::Invalid(Authentication::Stale)
            }
            CredentialVerdict::Verified(nonce) => valid(request, caller_of(trunk), nonce),
            CredentialVerdict::Foreign => Checked::Absent(Authentication::Stale),
            CredentialVerdict::Stale => Checked::Invalid(Authentication::Stale),
            CredentialVerdict::Replayed => Checked::Invalid(Authentication::Replayed),
            CredentialVerdict::Wrong(issued_to) => {
                Checked::Invalid(Authentication::Wrong { issued_to })
            }
        }
    }

    /// Checks credentials that name no account. They are wrong if their nonce is ours.
    fn check_unknown_login(
        &mut self,
        now: Millis,
        scope: ChallengeScope<'_>,
        request: &ReceivedRequest,
    ) -> Checked {
        for credentials in Credentials::all_in(&request.message) {
            let scope = ChallengeScope { realm: &credentials.realm, ..scope };
            let digest = DigestCheck { credentials: &credentials, hashes: &[] };
            let verdict = self.registrar.verify(now, &scope, request, 0, digest);
            if let CredentialVerdict::Wrong(issued_to) = verdict {
                return Checked::Invalid(Authentication::Wrong { issued_to });
            }
        }
        Checked::Absent(Authentication::Challenged)
    }

    fn check_user(
        &mut self,
        now: Millis,
        scope: ChallengeScope<'_>,
        request: &ReceivedRequest,
        claimed: Option<&Aor>,
    ) -> Checked {
        match self.registrar.check(now, &scope, request, hash_request(request)) {
            Ok(CheckedRequest::Verified(user, nonce))
                if claimed == Some(&user.aor) || self.may_present(&user, &request.message) =>
            {
                valid(request, Caller::of_user(user.tenant.clone(), user.aor.clone()), nonce)
            }
            Ok(CheckedRequest::Verified(user, _)) => {
                let other = RejectReason::OtherUser.with(ErrorResponse::Forbidden);
                self.out.reject_call(request, &user.tenant, &USERS.into(), other);
                Checked::Answered
            }
            Ok(CheckedRequest::Missing) => Checked::Absent(Authentication::Challenged),
            Ok(CheckedRequest::Foreign) => Checked::Absent(Authentication::Stale),
            Ok(CheckedRequest::Stale(_)) => Checked::Invalid(Authentication::Stale),
            Ok(CheckedRequest::Replayed) => Checked::Invalid(Authentication::Replayed),
            Ok(CheckedRequest::Unverified(issued_to)) => {
                Checked::Invalid(Authentication::Wrong { issued_to })
            }
            Err(_) => {
                self.out.dropped(DropReason::Unreadable);
                Checked::Answered
            }
        }
    }
}

/// Credentials, and the trunk that they name.
type Named<'a> = (Credentials, &'a Trunk, &'a PeerSecret);

/// Returns the trunk that a request's credentials name. They are not verified.
pub(super) fn named_in<'a>(env: &'a Environment, request: &ReceivedRequest) -> Option<Named<'a>> {
    let uri = request.message.request_uri().unwrap_or_default();
    Credentials::all_in(&request.message).find_map(|credentials| {
        let sender = env.sender(request.flow);
        let (trunk, secret) = env.routing.named_by(&credentials, &sender, &*env.names, uri)?;
        Some((credentials, trunk, secret))
    })
}

/// Returns the trunk that a request would be identified as, without verifying any credentials.
pub(super) fn claimed_trunk<'a>(
    env: &'a Environment,
    request: &ReceivedRequest,
) -> Option<&'a Trunk> {
    named_in(env, request).map(|(_, trunk, _)| trunk).or_else(|| source_of(env, request))
}

/// Returns the sender of a request that is from a trunk's source, or has a nonce that was issued to
/// its source. No credentials are verified. The tenant is empty for a user who does not exist.
pub(super) fn claimed_caller(
    env: &Environment,
    registrar: &Registrar,
    now: Millis,
    request: &ReceivedRequest,
) -> Option<Caller> {
    let ReceivedRequest { flow, message } = request;
    let is_verified = || registrar.verifies_source(now, flow.peer.ip(), message);
    match claimed_trunk(env, request).filter(|_| env.source(*flow).is_some() || is_verified()) {
        Some(trunk) => Some(caller_of(trunk)),
        None => is_verified().then(|| {
            let tenant = claimed_users(message).find_map(|user| registrar.tenant_of(&user));
            Caller::new(tenant.unwrap_or_default(), USERS.into())
        }),
    }
}

/// Rejects a new request. It counts as a rejected call only if its sender has a tenant.
pub(super) fn reject_from(
    out: &mut Outbox,
    request: &ReceivedRequest,
    caller: Option<&Caller>,
    rejection: Rejection,
) {
    match caller.filter(|caller| !caller.tenant.is_empty()) {
        Some(caller) => out.reject_call(request, &caller.tenant, &caller.trunk, rejection),
        None => out.reject(request, rejection),
    }
}

/// Removes the technical prefix of the caller's trunk from the Request-URI.
pub(super) fn without_tech_prefix(
    routing: &Routing,
    caller: &Caller,
    request: ReceivedRequest,
) -> ReceivedRequest {
    let trunk = routing.trunk(&caller.trunk);
    let uri = request.message.request_uri();
    let uri = trunk.zip(uri).and_then(|(trunk, uri)| trunk.without_tech_prefix(uri));
    match uri.and_then(|uri| with_request_uri(&uri, &request.message)) {
        Some(message) => {
            ReceivedRequest { message: message.with_arrival(request.message.arrived()), ..request }
        }
        None => request,
    }
}

fn source_of<'a>(env: &'a Environment, request: &ReceivedRequest) -> Option<&'a Trunk> {
    let uri = request.message.request_uri().unwrap_or_default();
    let sender = env.sender(request.flow);
    let trunk = env.routing.source_of(&sender, &*env.names, uri)?;
    let trunk = env.routing.advertised_to(trunk, uri);
    env.routing.account_called(trunk, &sender, &*env.names, &request.message)
}

/// Returns the secret whose realm is used for an unknown source: that of a trunk which may be at any
/// address, preferably one whose realm is the host of the Request-URI.
fn any_source<'a>(routing: &'a Routing, request: &Message) -> Option<&'a PeerSecret> {
    let host = request.request_uri().and_then(|uri| Uri::parse(uri).ok()).map(|uri| uri.host);
    routing.known_by_digest(host)
}

fn caller_of(trunk: &Trunk) -> Caller {
    Caller::new(trunk.tenant.clone(), trunk.name.clone())
}

fn valid(request: &ReceivedRequest, caller: Caller, nonce: NonceUse) -> Checked {
    // A retransmitted INVITE gets here only if its call has ended, and must not start another.
    if nonce != NonceUse::First && *request.message.method() == Method::Invite {
        return Checked::Invalid(Authentication::Replayed);
    }
    Checked::Valid(Identified { caller, nonce: Some(nonce) })
}
