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
    /// Set if the paying tenant has forwarded the call for another tenant's caller.
    pub(crate) foreign_call: Option<Box<ForeignCall>>,
    pub(crate) is_emergency: bool,
    /// The sell rate, or without one the rate of the first carrier.
    pub(crate) rate: Option<Arc<Rate>>,
}

/// A forwarded call as its caller has dialed it. What the caller pays for it is a side
/// charge, which fraud rules do not count.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct ForeignCall {
    pub(crate) customer: Customer,
    pub(crate) called: Box<str>,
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
        let (customer, foreign_call) = match &demand.foreign_caller {
            Some(caller) => {
                let customer = Customer { tenant: caller.tenant.clone(), user };
                let call = ForeignCall { customer, called: caller.called.as_str().into() };
                (Customer::of_tenant(tenant), Some(Box::new(call)))
            }
            None => (Customer { tenant: tenant.clone(), user }, None),
        };
        let rate = match decision.map(|decision| &decision.pricing) {
            Some(Pricing::Rated(rate)) => Some(Arc::clone(rate)),
            _ => first.and_then(|target| target.cost.clone()),
        };
        Self { customer, foreign_call, is_emergency: demand.is_emergency, rate }
    }

    /// Returns the customers whose suspension stops the call.
    pub(crate) fn customers(&self) -> impl Iterator<Item = Customer> {
        let caller = self.foreign_call.as_ref().map(|call| &call.customer);
        let parties = [Some(&self.customer), caller].into_iter().flatten();
        parties.filter(|_| !self.is_emergency).flat_map(|party| {
            let user = party.user.is_some().then(|| party.clone());
            [Customer::of_tenant(&party.tenant)].into_iter().chain(user)
        })
    }

    /// Returns the rate at which a customer that a fraud rule counts pays for the call.
    pub(crate) fn rate_of(&self, customer: &Customer) -> Option<&Rate> {
        self.rate.as_deref().filter(|_| customer.tenant == self.customer.tenant)
    }

    /// Returns the customers under which a rule counts a call to `called`.
    pub(crate) fn counted_by(
        &self,
        rule: &FraudRule,
        called: DialedNumber<'_>,
    ) -> [Option<Customer>; 2] {
        let caller = self.foreign_call.as_ref().and_then(|call| {
            self.counted_as(&call.customer, rule, DialedNumber::new(&call.called))
        });
        [self.counted_as(&self.customer, rule, called), caller]
    }

    fn counted_as(
        &self,
        customer: &Customer,
        rule: &FraudRule,
        called: DialedNumber<'_>,
    ) -> Option<Customer> {
        let Customer { tenant, user } = customer;
        let is_listed = || rule.prefixes.iter().any(|prefix| called.has_prefix(prefix));
        let is_costly =
            || rule.min_rate.is_some_and(|least| self.minute_price(customer) >= Some(least));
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
    fn minute_price(&self, customer: &Customer) -> Option<Money> {
        self.rate_of(customer).map(|rate| rate.charge(60_000))
    }
}

fn calling_user(trunk: &str, from: &str, terms: Option<&CallTerms>) -> Option<Aor> {
    let named = || terms.and_then(|terms| terms.calling_user.clone());
    (trunk == Target::USERS).then(|| named().or_else(|| Aor::in_uri(from)))?
}
