//! Call admission: routes a new call and proposes the log entry that admits it.
//!
//! Invariant: a single configuration version makes all routing decisions, and the entry records
//! them.

use std::time::Duration;

use bytes::Bytes;
use holdline_model::hash::mix;
use holdline_model::limit::Demand;
use holdline_model::{Admit, CallId, Epoch, Millis, Name, SlotId, Target, mutant};
use holdline_routing::{
    CallOrigin, InboundCall, Routing, Rules, ScreenedCall, TrunkChoice, TrunkRequest, is_number,
    plain, secured,
};
use holdline_sip::message::Message;
use rand::Rng as _;

use crate::await_apply::IdentifiedCall;
use crate::call::{Call, ReceivedRequest};
use crate::environment::Environment;
use crate::messages::ErrorResponse;
use crate::out_of_dialog::Caller;
use crate::registrar::{LocatedUri, USERS};
use crate::{CallEngine, DropReason, RejectReason, emergency, rewrite, session_timer};

/// How many random call ids are tried before a new call is rejected. A draw collides with a
/// probability of (number of calls) / 2^64.
const NONCE_DRAWS: usize = 8;

/// The routing result for a new call.
#[derive(Debug)]
pub(crate) struct Destinations<'a> {
    /// The number to bill and limit, if it differs from the dialed number.
    pub(crate) reached: Option<&'a str>,
    /// The targets, in the order in which they are tried.
    pub(crate) targets: Vec<Target>,
    /// The 3xx response with the remaining contacts, followed if all targets fail.
    pub(crate) otherwise: Option<Bytes>,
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
    /// Returns the attributes that routes match on, for a call from the number `caller`.
    pub(crate) fn origin<'a>(
        &'a self,
        now: Millis,
        env: &'a Environment,
        caller: &'a str,
    ) -> CallOrigin<'a> {
        let (now, pop) = (env.utc_offset.to_utc(now), &env.options.pop);
        CallOrigin { now, pop, tenant: &self.tenant, trunk: &self.trunk, caller }
    }
}

impl CallEngine {
    /// Routes a call and admits it. `is_current` means that this node has applied every entry that
    /// was committed when the INVITE arrived.
    pub(crate) fn route_call(&mut self, now: Millis, mut call: IdentifiedCall, is_current: bool) {
        // The configuration may have changed while the request waited for the read barrier.
        let Some(caller) = self.caller_now(&call.caller.trunk, &call.caller.tenant) else {
            self.reject(&call.request, ErrorResponse::Forbidden, RejectReason::UnknownSource);
            return;
        };
        call.caller = caller;
        let IdentifiedCall { request, named, .. } = &call;
        let received =
            named.number.as_deref().or(request.message.request_uri()).unwrap_or_default();
        let dialled_by = named.number.as_ref().map(|_| Rules::NONE);
        let mut numbers = self.screen(now, &call.caller, &request.message, received, dialled_by);
        // The Request-URI of a call with a given target is not the number that it reaches.
        numbers.screened.is_emergency &= named.target.is_none() || named.number.is_some();
        let dialled = numbers.screened.uri.as_deref().unwrap_or(received);
        let targets = if numbers.screened.rejection.is_some() {
            Some(Vec::new())
        } else if let Some(target) = &call.named.target {
            Some(self.env.reached_from(request.flow, vec![target.clone()]))
        } else if self.is_routed_emergency(now, (&call.caller, &numbers), dialled) {
            self.by_trunks(now, request, &call.caller, &mut numbers)
        } else {
            match self.locate(now, dialled) {
                LocatedUri::Foreign => self.by_trunks(now, request, &call.caller, &mut numbers),
                LocatedUri::Targets(_) if !self.reaches_user(&call.caller.trunk, dialled) => {
                    self.reject(request, ErrorResponse::Forbidden, RejectReason::Transit);
                    return;
                }
                LocatedUri::Targets(targets) => {
                    let targets = secured(dialled, targets);
                    if targets.is_empty() {
                        self.reject(request, ErrorResponse::NotSecure, RejectReason::NotSecure);
                        return;
                    }
                    Some(one_by_one_if_reliable(&request.message, targets))
                }
                // Not a user, but a phone number dialed at one of our domains.
                LocatedUri::Unknown if is_number(dialled) => {
                    self.by_trunks(now, request, &call.caller, &mut numbers)
                }
                LocatedUri::Unknown => {
                    let rejection = (ErrorResponse::NotFound, RejectReason::UnknownUser);
                    self.reject_or_catch_up(call, is_current, rejection);
                    return;
                }
                LocatedUri::Absent => {
                    self.reject_or_catch_up(
                        call,
                        is_current,
                        (ErrorResponse::Absent, RejectReason::Absent),
                    );
                    return;
                }
                LocatedUri::Unreadable => {
                    self.dropped(DropReason::Unreadable);
                    return;
                }
            }
        };
        let IdentifiedCall { request, slot, caller, named } = call;
        if let Some(mut targets) = targets {
            for target in &mut targets {
                target.fields.extend(named.fields.iter().cloned());
            }
            let destinations = Destinations {
                reached: named.number.as_deref(),
                targets,
                otherwise: None,
                numbers,
            };
            self.admit(now, request, (slot, caller), destinations);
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
        let origin = caller.origin(now, &self.env, &number);
        let mut call = InboundCall { origin, uri, asserted: &asserted, dialled_by };
        // A user name may look like a number, but number translation must not touch it. The
        // exception is a number such as 9911 that the rules turn into an emergency number.
        let is_user = routing.has_rules() && self.registrar.tenant_of(uri).is_some();
        if is_user && !routing.is_emergency_call(&call) {
            call.dialled_by = Some(Rules::NONE);
        }
        let screened = routing.screen(&call, &mut self.steps);
        CallNumbers { caller: screened.caller.clone().unwrap_or(number), screened }
    }

    /// Selects the trunks for a call, in order. Returns `None` if the INVITE was rejected
    /// statelessly.
    ///
    /// An empty list means that no route matches or a rule rejects the call. Such a call is still
    /// admitted, so that it gets a CDR.
    fn by_trunks(
        &mut self,
        now: Millis,
        request: &ReceivedRequest,
        caller: &Caller,
        numbers: &mut CallNumbers,
    ) -> Option<Vec<Target>> {
        let ReceivedRequest { flow, message } = request;
        let uri = numbers.screened.uri.as_deref().or(message.request_uri()).unwrap_or_default();
        let trunk_request = TrunkRequest {
            uri,
            call_id: message.call_id(),
            source: flow.peer.ip(),
            local: flow.local,
            from: self.env.routing.trunk(&caller.trunk),
            is_emergency: numbers.screened.is_emergency,
            origin: caller.origin(now, &self.env, &numbers.caller),
        };
        self.selector.explain(&self.env.routing, &*self.env.names, &trunk_request, &mut self.steps);
        match self.selector.choose(&self.env.routing, &*self.env.names, &trunk_request) {
            TrunkChoice::Targets(targets) => Some(self.env.reached_from(*flow, targets)),
            TrunkChoice::NoRoute => Some(Vec::new()),
            TrunkChoice::Rejected(cause) => {
                numbers.screened.rejection = Some(cause);
                Some(Vec::new())
            }
            TrunkChoice::NoTransit => {
                self.reject(request, ErrorResponse::Forbidden, RejectReason::Transit);
                None
            }
            TrunkChoice::NotSecure => {
                self.reject(request, ErrorResponse::NotSecure, RejectReason::NotSecure);
                None
            }
            TrunkChoice::AllDown { until } => {
                let error = ErrorResponse::Unavailable(self.try_again_after(now, until));
                self.reject(request, error, RejectReason::TrunksDown);
                None
            }
        }
    }

    /// Returns whether calls from `from` (a trunk or [`USERS`]) may reach the registered user
    /// `uri`.
    pub(crate) fn reaches_user(&self, from: &Name, uri: &str) -> bool {
        let tenant = || self.registrar.tenant_of(uri).unwrap_or_default();
        self.env.routing.trunk(from).is_none_or(|trunk| trunk.reaches(&tenant()))
    }

    fn admit(
        &mut self,
        now: Millis,
        request: ReceivedRequest,
        (slot, caller): (SlotId, Caller),
        destinations: Destinations<'_>,
    ) {
        let Some(epoch) = self.slots.get(&slot).copied() else {
            self.dropped(DropReason::NotOwner);
            return;
        };
        let Some(id) = self.new_call_id(slot, epoch) else {
            let error = ErrorResponse::Unavailable(self.env.options.retry_after);
            self.reject(&request, error, RejectReason::TooManyCalls);
            return;
        };
        if let Some(call) = self.admission(now, (id, epoch), request, caller, destinations) {
            self.insert(call);
        }
    }

    /// Creates the state machine of a call and proposes its admission.
    pub(crate) fn admission(
        &mut self,
        now: Millis,
        (id, epoch): (CallId, Epoch),
        request: ReceivedRequest,
        caller: Caller,
        destinations: Destinations<'_>,
    ) -> Option<Call> {
        let ReceivedRequest { flow, message } = request;
        let Destinations { reached, mut targets, otherwise, numbers } = destinations;
        let CallNumbers { caller: calling, screened } = numbers;
        // The entry that forms the cluster creates both the key and the slots.
        let Some(key) = self.registrar.directory.identifier_key() else {
            self.dropped(DropReason::NotOwner);
            return None;
        };
        let Some(message) =
            self.filter_invite(&caller.trunk, &targets, screened.is_emergency, message)
        else {
            self.dropped(DropReason::Unanswerable);
            return None;
        };
        let timer = session_timer::fields(&self.env.options, &message);
        for target in &mut targets {
            target.fields.extend(timer.iter().cloned());
            target.fields.extend(self.asserted(&caller.trunk, target, &message));
        }
        let dialled =
            reached.or(screened.uri.as_deref()).or(message.request_uri()).unwrap_or_default();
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
            tenant: caller.tenant,
            trunk: caller.trunk,
            from,
            to,
            call_id: message.call_id().to_owned(),
            from_tag: message.from().tag.unwrap_or_default().to_owned(),
            cseq: message.cseq().number,
            branch: message.top_via().branch.unwrap_or_default().to_owned(),
            flow,
            invite: message.bytes().clone(),
            targets,
            answer_by: now + self.env.options.answer_timeout,
            utc_offset: self.env.utc_offset,
            demand: Demand {
                pop: self.env.options.pop.clone(),
                caller: calling,
                is_emergency: screened.is_emergency,
                emergency_throttled,
                called,
            },
            timer: self.env.options.session_timer,
            advertised: self.env.listeners.advertised(flow.local),
            signing_key: key.for_call(id),
            redirect: otherwise,
            terms: None,
        };
        self.apply_rules(now, id, &mut admit, &message, (&screened, reached.is_some()));
        self.avoid_large_datagrams(now, id, epoch, &mut admit, &message);
        let mut ctx = self.ctx(now);
        let mut call = Call::admit(&mut ctx, id, epoch, admit, message);
        if mutant::is("answer-before-commit") {
            call.send_trying(&mut ctx);
        }
        Some(call)
    }

    /// Returns the Retry-After value when no trunk is usable: the time until one is, if known.
    fn try_again_after(&self, now: Millis, until: Option<Millis>) -> Duration {
        until.map_or(self.env.options.retry_after, |until| Duration::from_millis(until.since(now)))
    }

    /// Generates an unused call id. The epoch is mixed in so that two owners of a slot generate
    /// different ids even from the same seed: they never own it in the same epoch.
    fn new_call_id(&mut self, slot: SlotId, epoch: Epoch) -> Option<CallId> {
        (0..NONCE_DRAWS)
            .map(|_| CallId { slot, nonce: self.rng.next_u64() ^ mix(epoch.0) })
            .find(|id| !self.calls.contains(*id))
    }
}

/// Disables parallel forking if the caller requires `100rel` (RFC 3262), which is not offered to
/// parallel targets.
fn one_by_one_if_reliable(invite: &Message, mut targets: Vec<Target>) -> Vec<Target> {
    if invite.require().iter().any(|option| option.eq_ignore_ascii_case("100rel")) {
        for target in &mut targets {
            target.parallel = false;
        }
    }
    targets
}
