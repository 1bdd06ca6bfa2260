//! What a trunk has to say about a call that is routed to it: whether it takes it, and how it wants the number.

use holdline_model::Target;

use super::{EMERGENCY_NUMBERS, Route, Routing, Trunk, TrunkRequest, with_number};
use crate::{RuleStage, Rules};

/// Why a trunk of a call's route is not for this call, whatever its state.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Exclusion {
    /// It is another tenant's.
    Transit,
    /// Its rate deck has no prefix of the called number.
    NoRate,
    /// Its rate deck has that blocked.
    Blocked,
    /// It may not show the calling number.
    CallerId,
}

impl Routing {
    /// Why a trunk of a route is not for a call; `None` if it is.
    pub(super) fn exclusion(
        &self,
        route: &Route,
        trunk: &Trunk,
        number: &str,
        ask: &TrunkRequest<'_>,
    ) -> Option<Exclusion> {
        let may_show = || {
            let caller = route.rules.calling(RuleStage::Route, ask.origin.caller);
            caller
                .is_some_and(|it| trunk.policy.outbound.calling(RuleStage::Outbound, &it).is_some())
        };
        if ask.is_emergency || route.is_emergency(number) {
            None
        } else if ask.from.is_some_and(|from| !from.reaches(&trunk.tenant)) {
            Some(Exclusion::Transit)
        } else if EMERGENCY_NUMBERS.contains(&number) {
            // Not configured as such, but no deck has a price for them.
            None
        } else if let Some(unrated) = self.unrated(trunk, number, &ask.origin) {
            Some(unrated)
        } else {
            (self.has_rules && !may_show()).then_some(Exclusion::CallerId)
        }
    }

    /// Gives a target the called number as its route and its trunk want it.
    pub(super) fn translate(
        &self,
        route: &Route,
        target: &mut Target,
        number: &str,
        ask: &TrunkRequest<'_>,
    ) {
        let Some(trunk) = self.trunk(&target.trunk) else { return };
        for (_, rules) in callee_rules(route, trunk, number, ask) {
            if let Some(uri) = Self::translated(&target.uri, rules) {
                target.uri = uri;
            }
        }
    }

    /// A target that a redirection names for the same call, under the rules of that call's route and of its own trunk;
    /// `None` if they exclude it.
    #[must_use]
    pub fn redirected_to(&self, mut target: Target, ask: &TrunkRequest<'_>) -> Option<Target> {
        let (trunk, none) = (self.trunk(&target.trunk)?, Route::default());
        let route = self.route(ask.uri, &ask.origin).unwrap_or(&none);
        let number = self.dialled(ask.uri, &ask.origin).map(|dialled| dialled.number());
        let called = number.as_deref().unwrap_or_default();
        if callee_rules(route, trunk, called, ask).any(|(_, rules)| !rules.callee.is_empty()) {
            target.uri = with_number(&target.uri, number.as_ref()?.get(route.strip..)?);
            self.translate(route, &mut target, called, ask);
        }
        self.exclusion(route, trunk, called, ask).is_none().then_some(target)
    }
}

/// The rules for a called number on its way out. A trunk's are made for ordinary numbers: 112 must not become 12.
pub(super) fn callee_rules<'a>(
    route: &'a Route,
    trunk: &'a Trunk,
    number: &str,
    ask: &TrunkRequest<'_>,
) -> impl Iterator<Item = (RuleStage, &'a Rules)> + use<'a> {
    let is_emergency =
        ask.is_emergency || route.is_emergency(number) || EMERGENCY_NUMBERS.contains(&number);
    let outbound = (!is_emergency).then_some((RuleStage::Outbound, &trunk.policy.outbound));
    [(RuleStage::Route, &route.rules)].into_iter().chain(outbound)
}
