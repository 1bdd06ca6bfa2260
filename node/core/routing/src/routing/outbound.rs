//! Outbound processing: whether a trunk may carry a call, and the number format that it needs.

use holdline_model::Target;

use super::{Author, Route, Routing, Trunk, TrunkRequest, TrunkRole, for_to_header, with_number};
use crate::{RouteBy, RuleStage, Rules};

/// The reason why a trunk of the route cannot carry a call, regardless of its health.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Exclusion {
    /// The caller may not reach the trunk.
    Reach,
    /// It is a carrier that could read the called number in more than one way, or the number is too long.
    Ambiguous,
    /// It is a carrier that could read the called number as a national one, which has another price.
    TwoPrices,
    /// It is a carrier, and the tenant may not call satellite and foreign premium numbers.
    Premium,
    /// Its rules or the route's turn the called number into a barred one.
    Barred,
    /// Its rules or the route's turn the called number into another than the one that is priced.
    Rewritten,
    /// Its rate deck has no rate for the called number.
    NoRate,
    /// Its rate deck blocks the called number.
    Blocked,
    /// It costs more than the call sells for, and the route skips such trunks.
    Loss,
    /// It does not allow the calling number.
    CallerId,
}

impl Routing {
    /// Returns the reason why `trunk` cannot carry the call, or `None` if it can.
    pub(super) fn exclusion(
        &self,
        route: &Route,
        trunk: &Trunk,
        number: &str,
        request: &TrunkRequest<'_>,
    ) -> Option<Exclusion> {
        let is_allowed = || {
            let caller =
                route.rules.calling(RuleStage::Route, request.origin.caller, &request.origin);
            caller.is_some_and(|caller| {
                trunk
                    .policy
                    .outbound
                    .calling(RuleStage::Outbound, &caller, &request.origin)
                    .is_some()
            })
        };
        // For a ported number, `number` is its routing number.
        let is_ported = matches!(request.origin.route_by, Some(RouteBy::Ported(Some(_))));
        let ported = is_ported.then(|| self.dialled(request.uri, &request.origin)).flatten();
        let ported = ported.map(|dialled| dialled.number());
        let called = ported.as_deref().unwrap_or(number);
        let is_direct = matches!(request.origin.route_by, Some(RouteBy::Trunk(_)));
        if request.is_emergency {
            None
        } else if !is_direct && !self.reaches(&request.origin, route, trunk) {
            Some(Exclusion::Reach)
        } else if let Some(misdialed) = self.misdialed(route, trunk, called, request) {
            Some(misdialed)
        } else if let Some(unrated) = self.unrated(trunk, number, &request.origin) {
            Some(unrated)
        } else if route.skips_unprofitable && self.is_loss(trunk, number, request) {
            Some(Exclusion::Loss)
        } else {
            (self.has_rules() && !is_allowed()).then_some(Exclusion::CallerId)
        }
    }

    /// Applies the called-number rules of the route and the trunk to a target.
    pub(super) fn translate(&self, route: &Route, target: &mut Target, request: &TrunkRequest<'_>) {
        let Some(trunk) = self.trunk(&target.trunk) else { return };
        for (_, rules) in callee_rules(route, trunk, request) {
            if let Some(uri) = Self::translated(&target.uri, rules) {
                target.uri = uri;
            }
        }
    }

    /// Applies the rules of the call's route and of the target's trunk to a target taken from a 3xx
    /// response. Returns `None` if they exclude it.
    #[must_use]
    pub fn redirected_to(&self, mut target: Target, request: &TrunkRequest<'_>) -> Option<Target> {
        let trunk = self.trunk(&target.trunk)?;
        let none = Route::default();
        let found = self.find(request.uri, &request.origin).map(|(found, _)| found);
        let route = found.map_or(&none, |found| found.route);
        // A route opens the way to its own trunks, and from one carrier to any other.
        let leads_there = |member: &Trunk| {
            member.name == trunk.name || [member.role, trunk.role] == [TrunkRole::Carrier; 2]
        };
        let is_routed = found.is_some_and(|found| self.members(found.group).any(leads_there));
        if !(is_routed || request.is_emergency || self.reaches(&request.origin, &none, trunk)) {
            return None;
        }
        let number = self.dialled(request.uri, &request.origin).map(|dialled| dialled.number());
        let called = number.as_deref().unwrap_or_default();
        if callee_rules(route, trunk, request).any(|(_, rules)| !rules.callee.is_empty()) {
            target.uri = with_number(&target.uri, number.as_ref()?.get(route.strip..)?);
            self.translate(route, &mut target, request);
        }
        target.uri = for_to_header(&target.uri, Author::Network);
        if request.is_emergency {
            return Some(target);
        }
        // A carrier routes and charges by the routing number in the contact.
        let ported = Self::portability(&target.uri, called, &trunk.policy.inbound).flatten();
        let ported = ported.filter(|_| trunk.role == TrunkRole::Carrier);
        let route_by = RouteBy::Ported(ported.clone());
        let mut request = *request;
        if let Some(ported) = &ported {
            request.origin.route_by = Some(&route_by);
            self.check_barring(ported, &request.origin).ok()?;
        }
        let rated = ported.as_deref().unwrap_or(called);
        target.cost = self.cost_rate(&trunk.name, rated, &request.origin);
        self.exclusion(route, trunk, rated, &request).is_none().then_some(target)
    }
}

/// Returns the outbound rules for a called number. A trunk's rules are written for ordinary numbers
/// and are skipped for emergency calls: 112 must not become 12.
pub(super) fn callee_rules<'a>(
    route: &'a Route,
    trunk: &'a Trunk,
    request: &TrunkRequest<'_>,
) -> impl Iterator<Item = (RuleStage, &'a Rules)> + use<'a> {
    let outbound = (!request.is_emergency).then_some((RuleStage::Outbound, &trunk.policy.outbound));
    [(RuleStage::Route, &route.rules)].into_iter().chain(outbound)
}
