//! The terms of a call: the routing decision and the trunks' settings, which it keeps for its lifetime.

use holdline_model::{Admit, NumberTerms, RouteDecision, SideCharge, TrunkTerms};
use holdline_routing::{Route, Routing, ScreenedCall, with_number};
use holdline_sip::message::Message;

use super::Caller;
use crate::USERS;

/// Builds the routing decision. The admission gets the translated calling number, and the decision
/// keeps the values as received.
pub(super) fn decision(
    routing: &Routing,
    route: Option<&Route>,
    admit: &mut Admit,
    invite: &Message,
    sender: &Caller,
    screened: &ScreenedCall,
) -> RouteDecision {
    admit.demand.caller = holdline_model::bounded_number(&admit.demand.caller).into_owned();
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
    let has_foreign_caller = !screened.is_paid_by(&sender.tenant)
        || (screened.payer().is_some() && routing.is_carrier(&sender.trunk));
    RouteDecision {
        version: routing.version(),
        route: route.map(|route| route.id().into()),
        is_emergency: admit.demand.is_emergency,
        has_foreign_caller,
        is_forward: sender.forwarding.is_some(),
        is_redirected: false,
        hides_caller: admit.presentation.is_withheld && has_foreign_caller,
        verification: None,
        attestation: None,
        received_from: from.map(|from| std::mem::replace(&mut admit.from, from)),
        received_to: received_to.map(str::to_owned),
        ..RouteDecision::default()
    }
}

/// Returns the forwards and the side charges of a call, if it has any.
pub(super) fn number(
    screened: &ScreenedCall,
    charges: Vec<SideCharge>,
) -> Option<Box<NumberTerms>> {
    (!screened.forwards.is_empty() || !charges.is_empty()).then(|| {
        let is_forwarded = screened.payer().is_some();
        Box::new(NumberTerms { forwards: screened.forwards.clone(), is_forwarded, charges })
    })
}

/// Returns the settings of the inbound trunk and of the targets' trunks.
pub(super) fn trunks(routing: &Routing, admit: &Admit) -> Vec<TrunkTerms> {
    let mut trunks: Vec<TrunkTerms> = Vec::with_capacity(admit.targets.len() + 1);
    for name in [&admit.trunk].into_iter().chain(admit.targets.iter().map(|target| &target.trunk)) {
        if trunks.iter().all(|known| known.name != *name) {
            trunks.extend(routing.trunk(name).map(|trunk| trunk.terms()));
        }
    }
    trunks
}
