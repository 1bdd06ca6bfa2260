//! Fixes the price of a new call, and rejects one that cannot be priced.

use holdline_model::{Admit, Cause, Pricing, Target};
use holdline_registrar::{Registrar, USERS};
use holdline_routing::{CallOrigin, Routing, SaleRequest, Steps};

/// Looks up what the tenant pays for an admission, which was routed by `origin`. If the call may not
/// be sold, this removes its targets and returns the cause.
pub(super) fn price(
    routing: &Routing,
    registrar: &Registrar,
    admit: &mut Admit,
    origin: &CallOrigin<'_>,
    steps: &mut Steps,
) -> (Pricing, Option<Cause>) {
    let number = &admit.demand.called;
    let is_emergency = admit.demand.is_emergency;
    // A target that replaces another dialog was not selected by a route.
    for target in admit.targets.iter_mut().filter(|target| target.cost.is_none() && !is_emergency) {
        target.cost = routing.cost_rate(&target.trunk, number, origin);
    }
    let is_own = |target: &Target| match (&target.user, routing.trunk(&target.trunk)) {
        (Some(user), _) => {
            registrar.tenant_of(&format!("sip:{user}")).as_ref() == Some(&admit.tenant)
        }
        (None, Some(trunk)) => target.cost.is_none() && trunk.is_customer_of(&admit.tenant),
        (None, None) => target.trunk.as_str() == USERS,
    };
    let is_internal = || match &admit.program {
        Some(program) => program.tenant == admit.tenant,
        None => !admit.targets.is_empty() && admit.targets.iter().all(is_own),
    };
    let request = SaleRequest { number, origin, is_emergency, is_internal: &is_internal };
    let (pricing, rejection) = routing.sell(&request, steps);
    // A call without targets keeps the cause that it has.
    let rejection = rejection.filter(|_| !admit.targets.is_empty() || admit.program.is_some());
    if rejection.is_some() {
        admit.targets.clear();
    }
    (pricing, rejection)
}
