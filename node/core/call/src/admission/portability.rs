//! The response of a redirect server that looks up ported numbers (RFC 4694).
//!
//! The lookup is the call's first target, so it is committed, retransmitted and taken over like any
//! other. Its result is not a new destination: the call keeps its number and its CDR, and is routed
//! again by the routing number. Any other outcome leaves the targets of the called number in place.

use std::sync::Arc;

use holdline_model::{CallRecord, Millis, Target, limits};
use holdline_routing::{
    CallOrigin, RouteBy, Routing, TrunkChoice, TrunkRequest, is_number, with_portability,
};
use holdline_sip::message::Message;

use super::numbers::as_admitted;
use super::rewrite::Rewriter;
use super::{Caller, Router};
use crate::controller::Redirected;
use crate::identity::caller_id::without_parameters;

/// A call, and its target that has responded with a redirect.
#[derive(Clone, Copy, Debug)]
pub(super) struct Lookup<'a> {
    pub(super) record: &'a CallRecord,
    pub(super) from: &'a Target,
}

impl Lookup<'_> {
    /// Returns the result of a lookup that a contact holds, if it is one.
    pub(super) fn result(self, router: &Router<'_>, contact: &str) -> Option<RouteBy> {
        let Self { record, from } = self;
        let admission = &record.admission;
        let server =
            router.env.routing.trunk(&from.trunk).filter(|_| !admission.demand.is_emergency)?;
        let rules = &server.policy.inbound;
        let called = &admission.demand.called;
        let result = Routing::portability(contact, called, rules);
        if !from.is_lookup {
            // An ordinary redirect server may look numbers up too, and leave the routing to us.
            let named = router.trunk_of(admission.flow, contact);
            let is_ours = named.is_none_or(|named| named.trunk == from.trunk);
            let is_same =
                [called, &Routing::number(&from.uri)].contains(&&Routing::number(contact));
            return result.filter(|_| is_ours && is_same).map(RouteBy::Ported);
        }
        // Some servers send the routing number in place of the called one.
        let replaced = || {
            let number = Routing::number(contact);
            let routed =
                Routing::routing_number(&number, called, rules).filter(|_| is_number(contact))?;
            Some((routed != *called && number != Routing::number(&from.uri)).then_some(routed))
        };
        result.or_else(replaced).map(RouteBy::Ported)
    }

    /// Routes a call again with the result of its lookup. Without targets, the lookup has failed.
    pub(super) fn route(
        self,
        router: &mut Router<'_>,
        now: Millis,
        caller: &Caller,
        invite: &Message,
        result: &RouteBy,
    ) -> Redirected {
        let Self { record, from } = self;
        let routing = Arc::clone(&router.env.routing);
        let admission = &record.admission;
        let number = if let RouteBy::Ported(number) = result { number.as_deref() } else { None };
        let origin = router.origin(now, caller, &admission.demand.caller);
        let routed = CallOrigin { route_by: Some(result), ..as_admitted(record, origin) };
        if let Some(Err(cause)) = number.map(|number| routing.check_barring(number, &routed)) {
            return Redirected::Rejected(cause);
        }
        let request = TrunkRequest {
            // An untrusted caller's own `rn` is still in the URI.
            uri: &without_parameters(&admission.to),
            call_id: &admission.call_id,
            invite: Some(invite),
            source: admission.flow.peer.ip(),
            local: admission.flow.local,
            is_emergency: false,
            origin: routed,
        };
        let found = match router.selector.choose(&routing, &*router.env.names, &request) {
            TrunkChoice::Targets(found) => router.env.reached_from(admission.flow, found),
            TrunkChoice::Rejected(cause) => return Redirected::Rejected(cause),
            TrunkChoice::NoRoute | TrunkChoice::NotSecure | TrunkChoice::AllDown { .. } => {
                Vec::new()
            }
        };
        let route = routing.route(request.uri, &routed);
        let rewriter = Rewriter {
            routing: &routing,
            route,
            record,
            invite,
            origin,
            is_on_behalf: router.is_on_behalf,
        };
        let diversions =
            || from.fields.iter().filter(|field| field.starts_with("Diversion:")).cloned();
        let mut targets = Vec::new();
        for target in found {
            if target.trunk != from.trunk && router.may_receive_invite(record, &target) {
                let uri = with_portability(&target.uri, number);
                let redirects = from.redirects;
                let target = Target { uri, redirects, fields: diversions().collect(), ..target };
                targets.extend(router.builder(now).further(rewriter, target));
            }
        }
        let mut targets = router.builder(now).finished(record, targets, invite);
        targets.truncate(limits::MAX_TARGETS.saturating_sub(record.targets.len()));
        Redirected::Targets(targets)
    }
}
