//! Fixes the price of a new call, and rejects one that cannot be priced.

use holdline_model::{
    Admit, Cause, Name, NumberForward, Pricing, SideCharge, Target, TransferKind,
};
use holdline_registrar::{Registrar, USERS};
use holdline_routing::{CallOrigin, Routing, SaleRequest, Steps, TrunkRole};

/// Looks up what the tenant pays for an admission, which was routed by `origin`. If the call may not
/// be sold, this removes its targets and returns the cause. `forwards` follow if the targets fail.
pub(super) fn price(
    routing: &Routing,
    registrar: &Registrar,
    admit: &mut Admit,
    forwards: &[NumberForward],
    origin: &CallOrigin<'_>,
    is_received: bool,
    steps: &mut Steps,
) -> (Pricing, Option<Cause>) {
    let number = &admit.demand.called;
    let is_emergency = admit.demand.is_emergency;
    // A target that replaces another dialog was not selected by a route.
    for target in admit.targets.iter_mut().filter(|target| target.cost.is_none() && !is_emergency) {
        target.cost = routing.cost_rate(&target.trunk, number, origin);
    }
    // Only the inbound deck of its owner prices such a call.
    if is_received {
        return (Pricing::NoDeck, None);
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
        // By failing its own targets, a tenant could reach another's number for free.
        None => {
            !admit.targets.is_empty()
                && admit.targets.iter().all(is_own)
                && forwards.iter().all(|forward| forward.tenant == admit.tenant)
        }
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

/// Returns the tenant that owns a call to `dialed` from a carrier without a tenant: that of the number, or else
/// of the party that the call goes to. The name is empty if there is none.
pub(super) fn receiver(
    routing: &Routing,
    registrar: &Registrar,
    admit: &Admit,
    dialed: &str,
    origin: &CallOrigin<'_>,
) -> Name {
    let of_target = |target: &Target| match &target.user {
        Some(user) => registrar.tenant_of(&format!("sip:{user}")),
        None => {
            let trunk = routing.trunk(&target.trunk)?;
            (trunk.role == TrunkRole::Customer).then(|| trunk.tenant.clone())
        }
    };
    let reached = || {
        let mut tenants = admit.targets.iter().map(of_target);
        let first = tenants.next()?;
        first.clone().filter(|_| tenants.all(|other| other == first))
    };
    let program = || admit.program.as_ref().map(|program| program.tenant.clone());
    origin.owner_of(dialed).map(Name::from).or_else(program).or_else(reached).unwrap_or_default()
}

/// Returns the mark of a call's [`receiver`].
pub(super) fn received_by(tenant: Name) -> SideCharge {
    SideCharge {
        kind: TransferKind::Received,
        tenant,
        number: String::new(),
        pricing: Pricing::NoDeck,
        currency: None,
        cost: None,
    }
}

/// Returns who else pays for a call to `dialed`: the number's owner, and a caller whose call belongs to
/// the tenant that forwards it. `origin` is the caller's.
///
/// # Errors
/// The cause, if the deck of either rejects the call.
pub(super) fn side_charges(
    routing: &Routing,
    admit: &Admit,
    dialed: &str,
    origin: &CallOrigin<'_>,
    receiver: Option<&Name>,
    steps: &mut Steps,
) -> Result<Vec<SideCharge>, Cause> {
    let charge = |kind, tenant: &str, pricing: Pricing, cost| SideCharge {
        kind,
        tenant: Name::from(tenant),
        number: dialed.to_owned(),
        currency: routing.currency_of(tenant).or_else(|| pricing.rate()?.currency),
        pricing,
        cost,
    };
    // The CDR of an unpriced charge shows the revenue that is lost.
    let is_billed = |pricing: &Pricing| matches!(pricing, Pricing::Rated(_) | Pricing::Unpriced);
    let mut charges = Vec::new();
    let is_from_carrier = routing.is_carrier(origin.trunk);
    let owner = origin.owner_of(dialed).filter(|owner| is_from_carrier || *owner != origin.tenant);
    let pricing = match owner {
        Some(owner) => routing.sell_inbound(owner, dialed, origin, steps)?,
        None => Pricing::NoDeck,
    };
    let cost = routing.inbound_cost(dialed, origin, steps);
    // Another customer's call is that customer's, so the owner gets a CDR of its own even without a price.
    if is_billed(&pricing) || cost.is_some() || (owner.is_some() && !is_from_carrier) {
        let tenant = owner.or(receiver.map(Name::as_str)).unwrap_or(origin.tenant);
        charges.push(charge(TransferKind::Inbound, tenant, pricing, cost));
    }
    if admit.demand.foreign_caller.is_some() && !is_from_carrier {
        let request =
            SaleRequest { number: dialed, origin, is_emergency: false, is_internal: &|| false };
        let (pricing, rejection) = routing.sell(&request, steps);
        rejection.map_or(Ok(()), Err)?;
        charges.push(charge(TransferKind::Caller, origin.tenant, pricing, None));
    }
    Ok(charges)
}
