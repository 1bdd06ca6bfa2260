//! Call admission: routes a new call and proposes the log entry that admits it.
//!
//! Invariant: a single configuration version makes all routing decisions, and the entry records
//! them.

mod account;
mod application;
mod emergency;
mod numbers;
mod on_behalf;
mod originate;
mod portability;
mod programmed;
mod rating;
mod redirect;
mod rewrite;
mod standalone;
mod stir;
mod terms;
mod transfer;

use std::time::Duration;

use bytes::Bytes;
use holdline_leg::header_policy::{TrustBoundary, filter_headers, is_withheld, needs_reliability};
use holdline_leg::reply::ErrorResponse;
use holdline_leg::{LegView, MAX_DATAGRAM_BYTES};
use holdline_model::limit::Demand;
use holdline_model::{
    Admit, CallId, CallRecord, Cause, Epoch, LegId, Millis, Name, Presentation, SlotId, Step,
    StirResult, Target, Verification, limits,
};
use holdline_registrar::{LocatedUri, Registrar, USERS};
use holdline_routing::{
    Author, CallOrigin, InboundCall, RouteBy, Routing, Rules, ScreenedCall, Selector, Steps,
    TrunkChoice, TrunkRequest, Trust, is_number, plain, secured,
};
use holdline_sip::message::{Message, Method, ReceivedRequest};

use crate::controller::{Outbox, Rejected, rejection_of};
use crate::environment::Environment;
use crate::{DropReason, RejectReason, caller_id, diversion, session_timer};

pub(crate) use emergency::is_emergency;
use numbers::Callee;
pub(crate) use numbers::{calling_user, holder};
pub(crate) use on_behalf::OnBehalf;
pub use originate::Originate;
pub(crate) use originate::synthetic_invite;
pub(crate) use programmed::PartyOrder;
pub(crate) use redirect::with_request_uri;
pub(crate) use transfer::{NamedDialogs, named_dialogs};

/// The parts of an engine that route a call.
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
    Rejected(Rejected),
    /// The user is unknown or not registered, unless this node's state is stale.
    NoUser(Rejected),
    Dropped(DropReason),
}

impl Unroutable {
    /// Explains the outcome to an operator.
    pub(crate) fn cause(self) -> Cause {
        let (Self::Rejected((error, reason)) | Self::NoUser((error, reason))) = self else {
            return Cause { status: 500, text: "the replicated state cannot be read".into() };
        };
        let known = REASONS.iter().find(|(known, _)| *known == reason);
        Cause {
            status: error.status(),
            text: known.map_or(reason.as_str(), |(_, text)| text).into(),
        }
    }
}

const REASONS: [(RejectReason, &str); 6] = [
    (RejectReason::UnknownSource, "the inbound trunk is not configured"),
    (
        RejectReason::Transit,
        "the destination belongs to another tenant that is not listed in `transit`",
    ),
    (RejectReason::NotSecure, "a sips: URI requires TLS, but no destination uses TLS"),
    (RejectReason::TrunksDown, "all trunks of the route are down, disabled or unusable"),
    (RejectReason::UnknownUser, "the user does not exist"),
    (RejectReason::Absent, "the user is not registered"),
];

const TRANSIT: Unroutable = Unroutable::Rejected((ErrorResponse::Forbidden, RejectReason::Transit));
const NOT_SECURE: Unroutable =
    Unroutable::Rejected((ErrorResponse::NotSecure, RejectReason::NotSecure));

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
    /// Returns the tenant and the inbound trunk.
    pub(crate) const fn names(&self) -> (&Name, &Name) {
        (&self.tenant, &self.trunk)
    }

    /// Returns the attributes that routes match on, for an unverified call from the number `caller`.
    pub(crate) fn origin<'a>(
        &'a self,
        now: Millis,
        env: &'a Environment,
        caller: &'a str,
    ) -> CallOrigin<'a> {
        let (now, pop) = (env.utc_offset.to_utc(now), &env.options.pop);
        let (tenant, trunk, numbers) = (&self.tenant, &self.trunk, Some(&*env.numbers));
        CallOrigin {
            now,
            pop,
            tenant,
            trunk,
            caller,
            numbers,
            route_by: None,
            stir: StirResult::Unsigned,
        }
    }
}

impl<'r> Router<'r> {
    /// Returns the attributes that routes match on, for a call from the number `number`.
    fn origin<'a>(&self, now: Millis, caller: &'a Caller, number: &'a str) -> CallOrigin<'a>
    where
        'r: 'a,
    {
        CallOrigin { stir: self.stir_result(), ..caller.origin(now, self.env, number) }
    }

    /// Finds the targets of a call. A call without targets is still admitted, so that it gets a CDR.
    pub(crate) fn route(
        &mut self,
        now: Millis,
        call: &IdentifiedCall,
    ) -> Result<Destinations, Unroutable> {
        // The configuration may have changed while the request waited for the read barrier.
        let caller = self.caller_now(&call.caller.trunk, &call.caller.tenant);
        let caller = caller
            .ok_or(Unroutable::Rejected((ErrorResponse::Forbidden, RejectReason::UnknownSource)))?;
        let IdentifiedCall { request, named, .. } = call;
        let request_uri = request.message.request_uri().unwrap_or_default();
        let in_to =
            self.env.routing.called_in_to(&caller.trunk, request_uri, request.message.to().uri);
        let received = named.number.as_deref().or(in_to.as_deref()).unwrap_or(request_uri);
        let dialled_by = named.number.as_ref().map(|_| Rules::NONE);
        let mut numbers = self.screen(now, &caller, &request.message, received, dialled_by);
        // The Request-URI of a call with a given target is not the number that it reaches.
        numbers.screened.is_emergency &= named.target.is_none() || named.number.is_some();
        self.enforce_verification(&caller.trunk, &mut numbers.screened);
        if let Some(trunk) = &named.trunk {
            numbers.screened.route_by = Some(RouteBy::Trunk(trunk.clone()));
        } else if named.target.is_none() {
            numbers.screened.uri = numbers.screened.uri.or_else(|| in_to.clone());
            let (routing, screened) = (&self.env.routing, &mut numbers.screened);
            if *request.message.method() != Method::Invite
                || !routing.deliver_from(&caller.trunk, screened, self.steps)
            {
                self.deliver(now, &caller, &mut numbers, received);
            }
            self.accept_portability(now, &caller, &mut numbers, received);
        }
        let dialled = numbers.screened.routed_uri(received);
        let mut targets = if numbers.screened.rejection.is_some() {
            Vec::new()
        } else if let Some(target) = &named.target {
            self.env.reached_from(request.flow, vec![target.clone()])
        } else if numbers.screened.application().is_some() {
            application::check(self, request.message.method(), (&caller, &numbers), dialled)?;
            Vec::new()
        } else if named.trunk.is_some()
            || self.is_routed_emergency(now, (&caller, &numbers), dialled)
        {
            self.by_trunks(now, request, &caller, &mut numbers)?
        } else {
            match self.by_location(now, &request.message, (&caller, &numbers), dialled)? {
                Some(targets) => targets,
                None => self.by_trunks(now, request, &caller, &mut numbers)?,
            }
        };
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

    /// Returns the devices of the user that `uri` leads to, or `None` if it is routed to trunks.
    fn by_location(
        &self,
        now: Millis,
        request: &Message,
        (caller, numbers): (&Caller, &CallNumbers),
        uri: &str,
    ) -> Result<Option<Vec<Target>>, Unroutable> {
        let (env, registrar) = (self.env, self.registrar);
        let callee = Callee { env, registrar, call: &numbers.screened, uri };
        match callee.locate(now) {
            LocatedUri::Foreign => Ok(None),
            LocatedUri::Targets(_) if !callee.is_reached_from(&caller.trunk) => Err(TRANSIT),
            LocatedUri::Targets(targets) => {
                let targets = Some(secured(uri, targets)).filter(|it| !it.is_empty());
                Ok(Some(one_by_one_if_reliable(request, targets.ok_or(NOT_SECURE)?)))
            }
            // Not a user, but a phone number dialed at one of our domains.
            LocatedUri::Unknown if is_number(uri) && numbers.screened.user().is_none() => Ok(None),
            LocatedUri::Unknown => {
                Err(Unroutable::NoUser((ErrorResponse::NotFound, RejectReason::UnknownUser)))
            }
            LocatedUri::Absent => {
                Err(Unroutable::NoUser((ErrorResponse::Absent, RejectReason::Absent)))
            }
            LocatedUri::Unreadable => Err(Unroutable::Dropped(DropReason::Unreadable)),
        }
    }

    /// Resolves the caller against the active configuration. Returns `None` if the trunk has been
    /// removed.
    pub(crate) fn caller_now(&self, trunk: &Name, tenant: &Name) -> Option<Caller> {
        let tenant =
            if trunk.as_str() == USERS { tenant } else { &self.env.routing.trunk(trunk)?.tenant };
        Some(Caller { tenant: tenant.clone(), trunk: trunk.clone() })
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
        let (routing, number) = (&self.env.routing, Routing::number(invite.from().uri));
        let asserted =
            if routing.has_rules() { rewrite::asserted_numbers(invite) } else { Vec::new() };
        let origin = self.origin(now, caller, &number);
        let mut call = InboundCall { origin, uri, asserted: &asserted, dialled_by };
        // A user name may look like a number, but number translation must not touch it. The
        // exception is a number such as 9911 that the rules turn into an emergency number.
        let is_user = routing.has_rules() && self.registrar.tenant_of(uri).is_some();
        if is_user && !routing.is_emergency_call(&call) {
            call.dialled_by = Some(Rules::NONE);
        }
        let screened = match self.is_on_behalf {
            true => routing.screen_on_behalf(&call, self.steps),
            false => routing.screen(&call, self.steps),
        };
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
            source: flow.peer.ip(),
            local: flow.local,
            from: numbers.trunk(&self.env.routing, &caller.trunk),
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
            TrunkChoice::NoTransit => Err(TRANSIT),
            TrunkChoice::NotSecure => Err(NOT_SECURE),
            TrunkChoice::AllDown { until } => {
                // Retry-After is the time until a trunk is usable, if that is known.
                let after = until.map_or(self.env.options.retry_after, |it| {
                    Duration::from_millis(it.since(now))
                });
                Err(Unroutable::Rejected((
                    ErrorResponse::Unavailable(after),
                    RejectReason::TrunksDown,
                )))
            }
        }
    }

    /// Builds the admission of a routed call. Returns it with the INVITE as it is stored.
    #[expect(clippy::too_many_lines, reason = "much of it is the list of the entry's fields")]
    pub(crate) fn admission(
        &mut self,
        now: Millis,
        id: CallId,
        ReceivedRequest { flow, message }: ReceivedRequest,
        destinations: Destinations,
    ) -> Result<(Admit, Message), Unroutable> {
        let Destinations { caller, reached, mut targets, otherwise, is_on_behalf, numbers } =
            destinations;
        let CallNumbers { caller: calling, screened } = numbers;
        for target in &mut targets {
            target.fields.extend(numbers::diversion(self.env, &screened, target.flow));
        }
        // The entry that forms the cluster creates both the key and the slots.
        let key = self.registrar.directory.identifier_key();
        let key = key.ok_or(Unroutable::Dropped(DropReason::NotOwner))?;
        // One copy is stored for all targets, so it is filtered for the least trusted.
        let message = filter_headers(message, || {
            let trust = |trunk| self.env.routing.trust(trunk);
            let to = targets.iter().map(|target| trust(&target.trunk)).min().unwrap_or_default();
            // Emergency services need the caller's identity.
            let to = if screened.is_emergency { Trust::Internal } else { to };
            let from = if is_on_behalf { Trust::Trusted } else { trust(&caller.trunk) };
            TrustBoundary { from, to, is_withheld: false }
        });
        let message = message.ok_or(Unroutable::Dropped(DropReason::Unanswerable))?;
        let timer = session_timer::fields(&self.env.options, &message);
        let presentation = Presentation {
            is_withheld: is_withheld(&message),
            diverted_by: diversion::diverted_by(targets.first(), &message),
        };
        for target in &mut targets {
            target.fields.extend(timer.iter().cloned());
            target
                .fields
                .extend(self.asserted(&caller.trunk, target, &message).filter(|_| !is_on_behalf));
            self.translate_history(target, &message);
        }
        let received = message.request_uri().unwrap_or_default();
        let dialled = reached.as_deref().unwrap_or_else(|| screened.routed_uri(received));
        let called = Routing::number(dialled);
        // Normalized, so that CDRs can be searched and rated by number.
        let (from, mut to) = (plain(message.from().uri).into_owned(), plain(dialled).into_owned());
        let mut emergency_throttled = false;
        if screened.is_emergency {
            to = emergency::without_parameters(&to);
            let rate = self.env.emergency_rate.as_ref();
            emergency_throttled =
                rate.is_some_and(|it| !it.passes_limits(&caller.tenant, flow.peer.ip()));
        }
        let mut admit = Admit {
            tenant: screened.payer().unwrap_or(&caller.tenant).clone(),
            trunk: caller.trunk.clone(),
            from,
            to,
            call_id: message.call_id().to_owned(),
            from_tag: message.from().tag.unwrap_or_default().to_owned(),
            cseq: message.cseq().number,
            branch: message.top_via().branch.unwrap_or_default().to_owned(),
            flow,
            invite: message.bytes().clone(),
            caller_id: String::new(),
            presentation,
            targets,
            answer_by: now + self.env.options.answer_timeout,
            utc_offset: self.env.utc_offset,
            demand: Demand {
                pop: self.env.options.pop.clone(),
                caller: calling,
                is_emergency: screened.is_emergency,
                emergency_throttled,
                foreign_tenant: (!screened.is_paid_by(&caller.tenant))
                    .then(|| caller.tenant.clone()),
                called,
            },
            timer: self.env.options.session_timer,
            advertised: self.env.listeners.advertised(flow.local),
            signing_key: key.for_call(id),
            redirect: otherwise,
            terms: None,
            program: None,
            key: None,
        };
        let first = admit.targets.first().map_or(flow, |target| target.flow);
        admit.caller_id = caller_id::of(
            &admit,
            &message,
            self.env.listeners.contact(first, None).flow.local.ip(),
        );
        let to = self.callee(&admit.trunk, &admit.demand, &admit.to, &message);
        for target in admit.targets.iter_mut().filter(|target| target.to.is_none()) {
            target.to.clone_from(&to);
        }
        admit.program = application::program(&self.env.routing, &admit, &screened).map(Box::new);
        self.apply_rules(now, id, &mut admit, &message, (&caller, &screened, reached.is_some()));
        account::adapt_call(self, &mut admit, &message);
        self.stir().complete(now, id, &mut admit, &message);
        self.avoid_large_datagrams(now, id, &mut admit, &message);
        Ok((admit, message))
    }

    /// Builds the admission of a party that the switch dials, or returns why it may not.
    fn dialable(
        &mut self,
        now: Millis,
        id: CallId,
        request: ReceivedRequest,
        destinations: Destinations,
    ) -> Result<(Admit, Message), Cause> {
        let (mut admit, invite) =
            self.admission(now, id, request, destinations).map_err(|it| it.cause())?;
        let denied = |text: &str| Err(Cause { status: 403, text: text.into() });
        if admit.demand.is_emergency {
            return denied("the switch does not dial emergency numbers by itself");
        }
        if admit.program.is_some() {
            return denied("the number is handed to an application, which cannot be dialed");
        }
        if admit.targets.is_empty() {
            return Err(rejection_of(&CallRecord::admitted(id, Step(0), Epoch(0), now, &admit)).0);
        }
        for target in &mut admit.targets {
            target.from.get_or_insert_with(|| admit.caller_id.clone());
            target.to.get_or_insert_with(|| format!("<{}>", admit.to));
        }
        Ok((admit, invite))
    }

    /// Returns the To for a call from the trunk `from`. See [`caller_id::callee`].
    fn callee(&self, from: &Name, demand: &Demand, to: &str, invite: &Message) -> Option<String> {
        let author = match self.env.routing.is_network(from) {
            _ if demand.is_emergency => Author::Emergency,
            true => Author::Network,
            false => Author::Subscriber,
        };
        caller_id::callee(to, invite, author)
    }

    /// Returns the P-Asserted-Identity header for a call from an authenticated user to a target in
    /// the trust domain (RFC 3325 section 5).
    fn asserted(&self, from: &Name, target: &Target, invite: &Message) -> Option<String> {
        let is_allowed =
            from.as_str() == USERS && self.env.routing.trust(&target.trunk) == Trust::Internal;
        let aor = is_allowed.then(|| self.registrar.local_aor(invite.from().uri))??;
        Some(format!("P-Asserted-Identity: <sip:{}>", aor.as_str()))
    }

    /// Gives a target the headers in which its trunk expects the history of a forwarded call.
    fn translate_history(&self, target: &mut Target, invite: &Message) {
        let policy = self.env.routing.trunk(&target.trunk).map(|trunk| trunk.policy.diversion);
        diversion::translate(policy.unwrap_or_default(), target, invite);
    }

    /// Inserts a TCP target before each UDP target for which our INVITE would be too large.
    fn avoid_large_datagrams(
        &self,
        now: Millis,
        call: CallId,
        admit: &mut Admit,
        invite: &Message,
    ) {
        // Fast path: our INVITE differs from the caller's mainly in Via, Contact and our edits.
        let edits = admit.targets.iter().map(Target::edited_bytes).max().unwrap_or(0);
        if !self.env.options.large_over_tcp || invite.bytes().len() + edits < MAX_DATAGRAM_BYTES / 2
        {
            return;
        }
        let record = CallRecord::admitted(call, Step(0), Epoch(0), now, admit);
        admit.targets = self.with_tcp_targets(now, &record, 0, invite);
        admit.targets.truncate(limits::MAX_TARGETS);
    }

    /// Returns the targets of a record from index `first` on, with the TCP targets inserted.
    fn with_tcp_targets(
        &self,
        now: Millis,
        record: &CallRecord,
        first: usize,
        invite: &Message,
    ) -> Vec<Target> {
        let mut targets = Vec::new();
        // Failover targets usually differ only in their URI, so one INVITE gives the size of all.
        let mut measured: Option<(LegView<'_>, usize)> = None;
        let mut size_of = |target: &Target, index| {
            let leg = LegView::of(record, LegId::Outbound(index));
            let measure = || leg.invite(invite, false)?.len().checked_sub(target.uri.len());
            let known = measured.filter(|(other, _)| leg.has_invite_size_of(other));
            let without_uri = known.map(|(_, size)| size).or_else(measure)?;
            debug_assert_eq!(Some(without_uri), measure());
            measured = Some((leg, without_uri));
            Some(without_uri + target.uri.len())
        };
        for (target, index) in record.targets.iter().zip(0_u16..).skip(first) {
            let is_alone = !record.is_branch(index) && target.asleep.is_none();
            let size = is_alone.then(|| size_of(target, index)).flatten();
            let tcp = size.and_then(|size| self.env.large().instead(now, target.flow, size));
            targets.extend(tcp.map(|flow| Target { flow, ..target.clone() }));
            targets.push(target.clone());
        }
        targets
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
