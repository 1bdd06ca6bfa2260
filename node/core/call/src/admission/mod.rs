//! Call admission: routes a new call and proposes the log entry that admits it.
//!
//! [`Router`] finds the targets of a new call, of a redirect (`redirect`), and of a party that is dialed
//! for another party (`on_behalf`) or for a tenant (`programmed`, `originate`). [`AdmissionBuilder`]
//! turns them into what is committed. [`Parties`] decides which parties and caller IDs a tenant may name,
//! and `forwarding` when a PBX may present another's. `fallback` tries the targets of a number in turn.
//!
//! Invariant: a single configuration version makes all routing decisions, and the entry records
//! them.

mod account;
mod application;
mod builder;
mod emergency;
mod fallback;
mod forwarding;
mod messages;
mod numbers;
mod on_behalf;
mod originate;
mod parties;
mod portability;
mod programmed;
mod rating;
mod redirect;
mod rescue;
mod rewrite;
mod screening;
mod standalone;
mod stir;
mod terms;
mod transfer;

use std::time::Duration;

use builder::AdmissionBuilder;
use bytes::Bytes;
use holdline_leg::header_policy::{is_withheld, needs_reliability};
use holdline_leg::reply::ErrorResponse;
use holdline_model::{
    Aor, CallRecord, Cause, EndReason, Flow, Millis, Name, SlotId, Target, Transport, Verification,
};
use holdline_registrar::{LocatedUri, Registrar, USERS};
use holdline_routing::{
    CallOrigin, InboundCall, RouteBy, Routing, Rules, ScreenedCall, Selector, Steps, TrunkChoice,
    TrunkRequest, Trust, is_extension, is_number, secured,
};
use holdline_sip::header::in_uri::as_request_uri;
use holdline_sip::message::{Message, Method, ReceivedRequest, Uri};

use crate::controller::Outbox;
use crate::environment::Environment;
use crate::rejection::Rejection;
use crate::{DropReason, RejectReason};
pub(crate) use emergency::is_emergency;
use forwarding::Forwarding;
pub(crate) use messages::{synthetic_invite, with_request_uri};
use numbers::Callee;
pub(crate) use numbers::{calling_user, holders};
use parties::Parties;
pub(crate) use programmed::PartyOrder;
pub(crate) use transfer::{NamedDialogs, named_dialogs};

/// Finds the targets of one call or party, with the parts of an engine that this takes.
#[derive(Debug)]
pub(crate) struct Router<'a> {
    pub(crate) env: &'a Environment,
    pub(crate) registrar: &'a Registrar,
    pub(crate) selector: &'a mut Selector,
    /// Explains routing decisions. Recorded only in a route test.
    pub(crate) steps: &'a mut Steps,
    pub(crate) out: &'a mut Outbox,
    /// The STIR/SHAKEN verification of the call that is being routed.
    pub(crate) verification: Option<Verification>,
    /// Set if an existing call is redirected, forwarded or transferred.
    pub(crate) presented: Option<stir::Presented>,
    /// Set while a party is planned for a caller that transfers or forwards a call.
    pub(crate) is_on_behalf: bool,
}

/// The origin of a new call.
#[derive(Clone, Debug)]
pub(crate) struct Caller {
    pub(crate) tenant: Name,
    /// The inbound trunk, or [`USERS`].
    pub(crate) trunk: Name,
    /// The user whose credentials the request has.
    pub(crate) user: Option<Aor>,
    /// Set if the caller presents another party, whose call it forwards by an INVITE of its own.
    forwarding: Option<Box<Forwarding>>,
    /// The caller ID of the other party, if the caller pays for a call that is dialed on its behalf.
    presented: Option<String>,
}

/// A new call whose caller is identified and authorized.
#[derive(Debug)]
pub(crate) struct IdentifiedCall {
    pub(crate) request: ReceivedRequest,
    pub(crate) slot: SlotId,
    pub(crate) caller: Caller,
    pub(crate) named: NamedDialogs,
}

/// Why a call is not admitted. It then gets no CDR.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Unroutable {
    Rejected(Rejection),
    /// The user is unknown or not registered, unless this node's state is stale.
    NoUser(Rejection),
    Dropped(DropReason),
}

impl Unroutable {
    /// Explains the outcome to an operator.
    pub(crate) fn cause(self) -> Cause {
        let (Self::Rejected(rejection) | Self::NoUser(rejection)) = self else {
            return EndReason::StaleState.cause_with(500, "the replicated state cannot be read");
        };
        let Rejection { error, reason } = rejection;
        let known = REASONS.iter().find(|(known, _)| *known == reason);
        Cause {
            reason: reason.end_reason(),
            status: error.status(),
            text: known.map_or(reason.as_str(), |(_, text)| text).into(),
        }
    }
}

const REASONS: [(RejectReason, &str); 6] = [
    (RejectReason::UnknownSource, "the inbound trunk is not configured"),
    (RejectReason::OutOfReach, "the destination belongs to another tenant"),
    (RejectReason::NotSecure, "a sips: URI requires TLS, but no destination uses TLS"),
    (RejectReason::TrunksDown, "all trunks of the route are down, disabled or unusable"),
    (RejectReason::UnknownUser, "the user does not exist"),
    (RejectReason::Absent, "the user is not registered"),
];

const OUT_OF_REACH: Unroutable =
    Unroutable::Rejected(RejectReason::OutOfReach.with(ErrorResponse::Forbidden));
const NOT_SECURE: Unroutable =
    Unroutable::Rejected(RejectReason::NotSecure.with(ErrorResponse::NotSecure));

/// The routing result for a new call.
#[derive(Debug)]
pub(crate) struct Destinations {
    /// The caller, as the active configuration knows it.
    pub(crate) caller: Caller,
    /// The number to bill and limit, if it differs from the dialed number.
    pub(crate) reached: Option<String>,
    /// The targets, in the order in which they are tried.
    pub(crate) targets: Vec<Target>,
    /// The 3xx response with the remaining contacts, followed if all targets fail.
    pub(crate) otherwise: Option<Bytes>,
    /// Whether `caller` transfers or forwards the call. The INVITE then presents another party, and
    /// has already crossed the trust boundary.
    pub(crate) is_on_behalf: bool,
    pub(crate) numbers: CallNumbers,
}

/// The numbers of a call after inbound rules, as used for routing.
#[derive(Debug)]
pub(crate) struct CallNumbers {
    /// The calling number.
    pub(crate) caller: String,
    pub(crate) screened: ScreenedCall,
}

impl Caller {
    /// Returns a caller that presents itself, and has not authenticated as a user.
    pub(crate) const fn new(tenant: Name, trunk: Name) -> Self {
        Self { tenant, trunk, user: None, forwarding: None, presented: None }
    }

    /// Returns a user who has authenticated.
    pub(crate) fn of_user(tenant: Name, user: Aor) -> Self {
        Self { user: Some(user), ..Self::new(tenant, USERS.into()) }
    }

    /// Adds what was established about the caller of a call at its admission.
    fn with_admission_of(self, record: &CallRecord) -> Self {
        let user = record.terms().and_then(|terms| terms.calling_user.clone());
        Self { user, forwarding: Forwarding::of(record).map(Box::new), ..self }
    }

    /// Returns whether the caller is a user or a trunk of `tenant`.
    fn belongs_to(&self, routing: &Routing, tenant: &Name) -> bool {
        self.tenant == *tenant
            && routing.trunk(&self.trunk).is_none_or(|trunk| trunk.belongs_to(tenant))
    }

    /// Returns the attributes that routes match on, for a call from the number `caller`.
    pub(crate) fn origin<'a>(
        &'a self,
        now: Millis,
        env: &'a Environment,
        caller: &'a str,
        verification: Option<&Verification>,
    ) -> CallOrigin<'a> {
        let forwarded = self.forwarding.as_ref().map(|forwarding| forwarding.caller.as_str());
        // An extension or a user's name is replaced before the call leaves its tenant.
        let presented = (self.presented.as_deref().or(forwarded)).filter(|number| {
            number.starts_with('+') || crate::identity::caller_id::is_anonymous_number(number)
        });
        CallOrigin {
            now: env.utc_offset.to_utc(now),
            pop: &env.options.pop,
            tenant: &self.tenant,
            trunk: &self.trunk,
            caller,
            presented,
            numbers: Some(&*env.numbers),
            routed: Some(env.routing.routed_numbers()),
            route_by: None,
            stir: verification.map(|verification| verification.result).unwrap_or_default(),
        }
    }
}

impl<'r> Router<'r> {
    /// Creates a router for a call that is unverified, and presents its own caller.
    pub(crate) const fn new(
        env: &'r Environment,
        registrar: &'r Registrar,
        selector: &'r mut Selector,
        steps: &'r mut Steps,
        out: &'r mut Outbox,
    ) -> Self {
        Self {
            env,
            registrar,
            selector,
            steps,
            out,
            verification: None,
            presented: None,
            is_on_behalf: false,
        }
    }

    /// Returns the builder for the call as it has been routed so far.
    pub(crate) fn builder(&mut self, now: Millis) -> AdmissionBuilder<'_> {
        AdmissionBuilder {
            now,
            env: self.env,
            registrar: self.registrar,
            steps: self.steps,
            out: self.out,
            verification: self.verification.as_ref(),
            presented: self.presented.as_ref(),
            is_on_behalf: self.is_on_behalf,
        }
    }

    const fn parties(&self) -> Parties<'r> {
        Parties { env: self.env, registrar: self.registrar }
    }

    /// Returns the attributes that routes match on, for a call from the number `number`.
    fn origin<'a>(&self, now: Millis, caller: &'a Caller, number: &'a str) -> CallOrigin<'a>
    where
        'r: 'a,
    {
        caller.origin(now, self.env, number, self.verification.as_ref())
    }

    /// Finds the targets of a call. A call without targets is still admitted, so that it gets a CDR.
    pub(crate) fn route(
        &mut self,
        now: Millis,
        call: &IdentifiedCall,
    ) -> Result<Destinations, Unroutable> {
        // The configuration may have changed while the request waited for the read barrier.
        let caller = self.caller_now(&call.caller.trunk, &call.caller.tenant);
        let current = caller.ok_or(Unroutable::Rejected(
            RejectReason::UnknownSource.with(ErrorResponse::Forbidden),
        ))?;
        let mut caller = Caller { tenant: current.tenant, ..call.caller.clone() };
        let IdentifiedCall { request, named, .. } = call;
        let request_uri = request.message.request_uri().unwrap_or_default();
        let in_to =
            self.env.routing.called_in_to(&caller.trunk, request_uri, request.message.to().uri);
        let received = named.number.as_deref().or(in_to.as_deref()).unwrap_or(request_uri);
        let dialled_by = named.number.as_ref().map(|_| Rules::NONE);
        let mut numbers = self.screen(now, &caller, &request.message, received, dialled_by);
        let if_leaving = numbers.take_rejection_if_leaving();
        // The Request-URI of a call with a given target is not the number that it reaches.
        numbers.screened.is_emergency &= named.target.is_none() || named.number.is_some();
        self.enforce_verification(&caller.trunk, &mut numbers.screened);
        if let Some(trunk) = &named.trunk {
            numbers.screened.route_by = Some(RouteBy::Trunk(trunk.clone()));
        } else if named.target.is_none() {
            numbers.screened.uri = numbers.screened.uri.or_else(|| in_to.clone());
            let routing = &self.env.routing;
            let screened = &mut numbers.screened;
            if *request.message.method() != Method::Invite
                || !routing.deliver_from(&caller.trunk, screened, self.steps)
            {
                self.deliver(now, &caller, &mut numbers, received);
            }
            self.accept_portability(now, &caller, &mut numbers, received);
        }
        let mut targets = if numbers.screened.rejection.is_some() {
            Vec::new()
        } else if let Some(target) = &named.target {
            self.env.reached_from(request.flow, vec![target.clone()])
        } else if named.trunk.is_some() {
            self.by_trunks(now, request, &caller, &mut numbers)?
        } else {
            self.by_fallbacks(now, request, &caller, &mut numbers, received)?
        };
        if numbers.screened.rejection.is_none() {
            let leaves = || !self.stays_inside(&caller.tenant, &numbers.screened, &targets);
            let rejection = if_leaving.filter(|_| leaves());
            targets.retain(|_| rejection.is_none());
            numbers.screened.rejection = rejection;
        }
        if let Some(forwarding) = &mut caller.forwarding
            && !self.stays_inside(&caller.tenant, &numbers.screened, &targets)
        {
            forwarding.leave_tenant();
        }
        self.explain_caller_id(&caller, &numbers);
        for target in &mut targets {
            target.fields.extend(named.fields.iter().cloned());
        }
        Ok(Destinations {
            caller,
            reached: named.number.clone(),
            targets,
            otherwise: None,
            is_on_behalf: false,
            numbers,
        })
    }

    /// Finds the targets of the one destination in `numbers`, for a call that arrived with `received`.
    fn by_destination(
        &mut self,
        now: Millis,
        request: &ReceivedRequest,
        caller: &Caller,
        numbers: &mut CallNumbers,
        received: &str,
    ) -> Result<Vec<Target>, Unroutable> {
        if numbers.screened.rejection.is_some() {
            return Ok(Vec::new());
        }
        if numbers.screened.application().is_some() {
            application::check(request.message.method())?;
            return Ok(Vec::new());
        }
        let dialled = numbers.screened.routed_uri(received);
        if !self.is_routed_emergency(now, caller, numbers, dialled)
            && let Some(targets) =
                self.by_location(now, &request.message, caller, numbers, dialled)?
        {
            return Ok(targets);
        }
        self.by_trunks(now, request, caller, numbers)
    }

    /// Returns the devices of the user that `uri` leads to, or `None` if it is routed to trunks.
    fn by_location(
        &self,
        now: Millis,
        request: &Message,
        caller: &Caller,
        numbers: &CallNumbers,
        uri: &str,
    ) -> Result<Option<Vec<Target>>, Unroutable> {
        let env = self.env;
        let registrar = self.registrar;
        let callee = Callee { env, registrar, call: &numbers.screened, uri };
        match callee.locate(now) {
            LocatedUri::Foreign => Ok(None),
            LocatedUri::Targets(_) if !callee.is_reached_from(caller) => Err(OUT_OF_REACH),
            LocatedUri::Targets(targets) => {
                let targets = Some(secured(uri, targets)).filter(|targets| !targets.is_empty());
                Ok(Some(one_by_one_if_reliable(request, targets.ok_or(NOT_SECURE)?)))
            }
            // Not a user, but a phone number dialed at one of our domains.
            LocatedUri::Unknown if is_number(uri) && numbers.screened.user().is_none() => Ok(None),
            LocatedUri::Unknown => {
                Err(Unroutable::NoUser(RejectReason::UnknownUser.with(ErrorResponse::NotFound)))
            }
            LocatedUri::Absent => {
                Err(Unroutable::NoUser(RejectReason::Absent.with(ErrorResponse::Absent)))
            }
            LocatedUri::Unreadable => Err(Unroutable::Dropped(DropReason::Unreadable)),
        }
    }

    /// Resolves the caller against the active configuration. Returns `None` if the trunk has been
    /// removed.
    pub(crate) fn caller_now(&self, trunk: &Name, tenant: &Name) -> Option<Caller> {
        let tenant =
            if trunk.as_str() == USERS { tenant } else { &self.env.routing.trunk(trunk)?.tenant };
        Some(Caller::new(tenant.clone(), trunk.clone()))
    }

    /// Applies inbound rules and barrings to a call to `uri`. See [`InboundCall`] for `dialled_by`.
    pub(crate) fn screen(
        &mut self,
        now: Millis,
        caller: &Caller,
        invite: &Message,
        uri: &str,
        dialled_by: Option<&Rules>,
    ) -> CallNumbers {
        let routing = &self.env.routing;
        let received = Routing::number(invite.from().uri);
        let forwarding = caller.forwarding.as_deref();
        let number = forwarding.map_or(&received, |forwarding| &forwarding.number).clone();
        let asserted =
            if routing.has_rules() { rewrite::asserted_numbers(invite) } else { Vec::new() };
        let origin = self.origin(now, caller, &number);
        let mut call =
            InboundCall { origin, uri, asserted: &asserted, dialled_by, is_to_user: false };
        // A user name may look like a number, but number translation must not touch it. The
        // exception is a number such as 9911 that the rules turn into an emergency number.
        let may_matter = routing.has_rules() || is_extension(&Routing::number(uri));
        call.is_to_user = may_matter && self.registrar.tenant_of(uri).is_some();
        if call.is_to_user && routing.is_emergency_call(&call) {
            call.is_to_user = false;
        } else if call.is_to_user {
            call.dialled_by = Some(Rules::NONE);
        }
        let mut screened = match self.is_on_behalf || forwarding.is_some() {
            true => routing.screen_on_behalf(&call, self.steps),
            false => routing.screen(&call, self.steps),
        };
        if let Some(forwarding) = forwarding {
            screened.caller = Some(forwarding.caller.clone()).filter(|shown| *shown != received);
            return CallNumbers { caller: number, screened };
        }
        let is_screened = !self.is_on_behalf && !screened.is_emergency;
        if is_screened
            && screened.rejection.is_none()
            && self.parties().is_named_like_foreign_number(caller, invite.from().uri)
        {
            screened.rejection = Some(Routing::foreign_caller_id(&number, &caller.trunk));
            screened.may_stay_inside = true;
        }
        CallNumbers { caller: screened.caller.clone().unwrap_or(number), screened }
    }

    /// Selects the trunks for a call, in order. An empty list means that no route matches or a rule
    /// rejects the call.
    fn by_trunks(
        &mut self,
        now: Millis,
        request: &ReceivedRequest,
        caller: &Caller,
        numbers: &mut CallNumbers,
    ) -> Result<Vec<Target>, Unroutable> {
        let ReceivedRequest { flow, message } = request;
        let uri = numbers.screened.routed_uri(message.request_uri().unwrap_or_default());
        let trunk_request = TrunkRequest {
            uri,
            call_id: message.call_id(),
            invite: Some(message),
            source: flow.peer.ip(),
            local: flow.local,
            is_emergency: numbers.screened.is_emergency,
            origin: numbers.screened.routed(self.origin(now, caller, &numbers.caller)),
        };
        self.selector.explain(&self.env.routing, &*self.env.names, &trunk_request, self.steps);
        let Environment { routing, names, .. } = self.env;
        // Only a call can follow the redirect with the result of a lookup.
        let choice = match *message.method() == Method::Invite {
            true => self.selector.choose_with_lookup(routing, &**names, &trunk_request, self.steps),
            false => self.selector.choose(routing, &**names, &trunk_request),
        };
        match choice {
            TrunkChoice::Targets(targets) => Ok(self.env.reached_from(*flow, targets)),
            TrunkChoice::NoRoute => Ok(Vec::new()),
            TrunkChoice::Rejected(cause) => {
                numbers.screened.rejection = Some(cause);
                Ok(Vec::new())
            }
            TrunkChoice::NotSecure => Err(NOT_SECURE),
            TrunkChoice::AllDown { until } => {
                // Retry-After is the time until a trunk is usable, if that is known.
                let after = until.map_or(self.env.options.retry_after, |until| {
                    Duration::from_millis(until.since(now))
                });
                Err(Unroutable::Rejected(
                    RejectReason::TrunksDown.with(ErrorResponse::Unavailable(after)),
                ))
            }
        }
    }

    /// Returns a target for the trunk whose address a URI names. Whether the caller may reach it is
    /// for [`Routing::redirected_to`] to decide.
    fn trunk_of(&self, flow: Flow, uri: &str) -> Option<Target> {
        let parsed = Uri::parse(uri).ok().filter(Uri::is_sip)?;
        let transport = match parsed.param("transport") {
            Some(name) => Transport::parse(name)?,
            None if parsed.scheme.eq_ignore_ascii_case("sips") => Transport::Tls,
            None => Transport::Udp,
        };
        let port = parsed.port.unwrap_or(transport.default_port());
        let address = (parsed.host_ip()?, port).into();
        let trunk = self.env.routing.at(transport, address)?;
        if self.selector.is_excluded(&trunk.name) {
            return None;
        }
        let flow = Flow::new(transport, flow.local, address);
        Some(Target::new(trunk.name.clone(), flow, as_request_uri(uri).to_owned()))
    }

    /// Returns whether a redirect target may receive the INVITE as it was filtered for the earlier
    /// targets.
    fn may_receive_invite(&self, record: &CallRecord, target: &Target) -> bool {
        let is_allowed =
            |target: &Target| self.env.routing.trust_in(record, &target.trunk) != Trust::Untrusted;
        self.env.routing.trust(&target.trunk) != Trust::Untrusted
            || !record.targets.iter().all(is_allowed)
            || Message::parse(record.invite.clone()).is_ok_and(|invite| !is_withheld(&invite))
    }
}

/// Disables parallel forking if the caller requires `100rel` (RFC 3262), which is not offered to
/// parallel targets.
fn one_by_one_if_reliable(invite: &Message, mut targets: Vec<Target>) -> Vec<Target> {
    if needs_reliability(invite) {
        for target in &mut targets {
            target.parallel = false;
        }
    }
    targets
}
