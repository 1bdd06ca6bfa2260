//! The attributes of a call that suspensions and fraud rules look at.

use std::sync::Arc;

use holdline_model::limit::{Customer, Demand, FraudRule};
use holdline_model::{
    Admit, Aor, CallRecord, CallTerms, ChargedParty, DialedNumber, Money, Name, Pricing, Rate,
    RouteDecision, Target,
};

/// Who pays for a call, or for a party that was transferred or forwarded to, and at which rate.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Payer {
    /// The paying tenant, with the user if one of its users has dialed.
    pub(crate) customer: Customer,
    /// Who has dialed, if the paying tenant has forwarded the call for another tenant's caller.
    pub(crate) foreign_caller: Option<Box<Customer>>,
    pub(crate) is_emergency: bool,
    /// The sell rate, or without one the rate of the first carrier.
    pub(crate) rate: Option<Arc<Rate>>,
}

impl Payer {
    pub(crate) fn of_admit(admit: &Admit) -> Self {
        let terms = admit.terms.as_deref();
        let target = admit.targets.first();
        let user = calling_user(&admit.trunk, &admit.from, terms);
        Self::new(&admit.tenant, user, &admit.demand, terms.map(|terms| &terms.decision), target)
    }

    pub(crate) fn of_record(record: &CallRecord) -> Self {
        let admission = &record.admission;
        let terms = record.terms();
        let target = record.targets.first();
        let user = calling_user(&admission.trunk, &admission.from, terms);
        Self::new(
            &admission.tenant,
            user,
            &admission.demand,
            terms.map(|terms| &terms.decision),
            target,
        )
    }

    pub(crate) fn of_party(record: &CallRecord, party: &ChargedParty) -> Self {
        let charge = &party.charge;
        let target = record.targets.get(usize::from(party.tried.start));
        let user = calling_user(&charge.trunk, &charge.from, None);
        Self::new(&charge.tenant, user, &charge.demand, charge.decision.as_ref(), target)
    }

    fn new(
        tenant: &Name,
        user: Option<Aor>,
        demand: &Demand,
        decision: Option<&RouteDecision>,
        first: Option<&Target>,
    ) -> Self {
        let (customer, foreign_caller) = match demand.foreign_tenant.clone() {
            Some(other) => {
                (Customer::of_tenant(tenant), Some(Box::new(Customer { tenant: other, user })))
            }
            None => (Customer { tenant: tenant.clone(), user }, None),
        };
        let rate = match decision.map(|decision| &decision.pricing) {
            Some(Pricing::Rated(rate)) => Some(Arc::clone(rate)),
            _ => first.and_then(|target| target.cost.clone()),
        };
        Self { customer, foreign_caller, is_emergency: demand.is_emergency, rate }
    }

    /// Returns the customers whose suspension stops the call.
    pub(crate) fn customers(&self) -> impl Iterator<Item = Customer> {
        let parties = [Some(&self.customer), self.foreign_caller.as_deref()].into_iter().flatten();
        parties.filter(|_| !self.is_emergency).flat_map(|party| {
            let user = party.user.is_some().then(|| party.clone());
            [Customer::of_tenant(&party.tenant)].into_iter().chain(user)
        })
    }

    /// Returns the customer under which a rule counts a call to `called`, if the rule matches it.
    pub(crate) fn counted_by(
        &self,
        rule: &FraudRule,
        called: DialedNumber<'_>,
    ) -> Option<Customer> {
        let Customer { tenant, user } = &self.customer;
        let is_listed = || rule.prefixes.iter().any(|prefix| called.has_prefix(prefix));
        let is_costly = || rule.min_rate.is_some_and(|least| self.minute_price() >= Some(least));
        let matches = !self.is_emergency
            && (rule.tenants.is_empty() || rule.tenants.contains(tenant))
            && (user.is_some() || !rule.is_per_user)
            && ((rule.prefixes.is_empty() && rule.min_rate.is_none())
                || is_listed()
                || is_costly());
        matches.then(|| Customer {
            tenant: tenant.clone(),
            user: user.as_ref().filter(|_| rule.is_per_user).cloned(),
        })
    }

    /// Returns the price of a call of one minute. It includes the connect fee, which is all that
    /// some premium numbers charge.
    fn minute_price(&self) -> Option<Money> {
        self.rate.as_ref().map(|rate| rate.charge(60_000))
    }
}

fn calling_user(trunk: &str, from: &str, terms: Option<&CallTerms>) -> Option<Aor> {
    let named = || terms.and_then(|terms| terms.calling_user.clone());
    (trunk == Target::USERS).then(|| named().or_else(|| Aor::in_uri(from)))?
}
