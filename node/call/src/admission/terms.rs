//! Applies rules to a new call and snapshots the configuration that the call keeps for its lifetime
//! (its terms).

use std::sync::Arc;

use holdline_model::{
    Admit, CallId, CallRecord, CallTerms, EndReason, Epoch, Millis, RouteDecision, Step,
    TrunkTerms, limits,
};
use holdline_routing::{Route, Routing, ScreenedCall, with_number};
use holdline_sip::message::Message;

use super::rewrite::Rewriter;
use super::{Caller, Router, calling_user};
use crate::USERS;

impl Router<'_> {
    /// Writes the result of the rules into an admission. `replaces` is set for an INVITE with
    /// Replaces, which has no route.
    pub(crate) fn apply_rules(
        &mut self,
        now: Millis,
        id: CallId,
        admit: &mut Admit,
        invite: &Message,
        (caller, screened, replaces): (&Caller, &ScreenedCall, bool),
    ) {
        let routing = &*self.env.routing;
        let calling_user = calling_user(self.env, self.registrar, caller, invite.from().uri);
        let is_plain = screened.rejection.is_none() && calling_user.is_none();
        if routing.version() == 0 && !routing.has_rules() && is_plain {
            return;
        }
        let origin = self.origin(now, caller, &admit.demand.caller);
        let is_routed =
            !replaces && admit.targets.first().is_some_and(|it| it.trunk.as_str() != USERS);
        let route = routing.route(&admit.to, &screened.routed(origin)).filter(|_| is_routed);
        let (mut rejection, mut longest) = (screened.rejection.clone(), None);
        if routing.has_rules() {
            let record = CallRecord::admitted(id, Step(0), Epoch(0), now, admit);
            let rewriter = Rewriter {
                routing,
                route,
                record: &record,
                invite,
                origin,
                is_on_behalf: self.is_on_behalf,
            };
            longest = rewriter.max_duration().filter(|_| !screened.is_emergency);
            match rewriter.all(self.steps) {
                Some(targets) => admit.targets = targets,
                // Send an emergency call without the edits rather than reject it.
                None if screened.is_emergency => {}
                None => {
                    admit.targets.clear();
                    rejection = Some(EndReason::HeadersTooLarge.cause(513));
                }
            }
        }
        let calling = admit.demand.caller.clone();
        let origin = screened.routed(self.origin(now, caller, &calling));
        let (pricing, unsold) = super::rating::price(self, admit, &origin);
        let (currency, rejection) = (routing.currency_of(&admit.tenant), rejection.or(unsold));
        admit.program.take_if(|_| rejection.is_some());
        let decision = decision(routing, route, admit, invite, (caller, screened));
        admit.terms = Some(Arc::new(CallTerms {
            decision: RouteDecision { pricing, currency, ..decision },
            interim_interval: self.env.options.interim_interval,
            max_duration: longest.into_iter().chain(self.env.options.max_call_duration).min(),
            rejection,
            calling_user,
            trunks: trunks(routing, admit),
        }));
    }
}

/// Builds the routing decision. The admission gets the translated calling number, and the decision
/// keeps the values as received.
fn decision(
    routing: &Routing,
    route: Option<&Route>,
    admit: &mut Admit,
    invite: &Message,
    (sender, screened): (&Caller, &ScreenedCall),
) -> RouteDecision {
    let caller = &mut admit.demand.caller;
    caller.truncate(caller.floor_char_boundary(limits::MAX_LIMIT_TEXT));
    // A user's call keeps the address of record as its From.
    let number = screened.caller.as_ref().filter(|_| admit.trunk.as_str() != USERS);
    let from = number.map(|number| with_number(&admit.from, number));
    let is_unescaped = invite.request_uri().is_some_and(|uri| uri.contains('%') && uri != admit.to);
    let is_changed = screened.uri.is_some() || screened.forward.is_some() || is_unescaped;
    // If the called number came from To, a replay needs it and not the Request-URI.
    let request_uri = invite.request_uri().filter(|_| is_changed);
    let in_to =
        request_uri.and_then(|uri| routing.called_in_to(&admit.trunk, uri, invite.to().uri));
    let received_to = in_to.as_deref().or(request_uri);
    RouteDecision {
        version: routing.version(),
        route: route.map(|route| route.id().into()),
        is_emergency: admit.demand.is_emergency,
        has_foreign_caller: !screened.is_paid_by(&sender.tenant),
        is_redirected: false,
        hides_caller: admit.presentation.is_withheld && !screened.is_paid_by(&sender.tenant),
        verification: None,
        attestation: None,
        received_from: from.map(|from| std::mem::replace(&mut admit.from, from)),
        received_to: received_to.map(str::to_owned),
        ..RouteDecision::default()
    }
}

fn trunks(routing: &Routing, admit: &Admit) -> Vec<TrunkTerms> {
    let mut trunks: Vec<TrunkTerms> = Vec::with_capacity(admit.targets.len() + 1);
    for name in [&admit.trunk].into_iter().chain(admit.targets.iter().map(|target| &target.trunk)) {
        if trunks.iter().all(|known| known.name != *name) {
            trunks.extend(routing.trunk(name).map(|trunk| trunk.terms()));
        }
    }
    trunks
}
