//! What follows from a caller's country: which numbers need a permission, and which it may have meant
//! otherwise than they are priced.

use std::sync::Arc;

use holdline_model::{DialedNumber, Name, RateTerms};

use super::{Routing, Trunk};
use crate::{CallOrigin, Country, DialPlan, Rules};

impl Routing {
    /// Sets the cluster's country. Without one, the country that the number rules of the document agree
    /// on gives the emergency and premium numbers, but changes no number.
    #[must_use]
    pub fn with_country(self, country: Option<&'static DialPlan>) -> Self {
        let policies = self.trunks().iter().map(|trunk| &trunk.policy);
        let rules = policies.flat_map(|policy| [&policy.inbound, &policy.outbound]);
        let rules = rules.chain(self.routes.iter().map(|resolved| &resolved.route.rules));
        let named: Vec<_> = rules.flat_map(Rules::named_countries).collect();
        let agreed = named.first().copied().filter(|first| named.iter().all(|plan| plan == first));
        let common = Rules { country: country.map(Country::of), ..Rules::default() };
        Self { home: country.or(agreed), common_rules: Arc::new(common), ..self }
    }

    /// Bars satellite and foreign premium numbers for the tenants without [`Rules::allows_premium`].
    #[must_use]
    pub fn barring_premium(self) -> Self {
        Self { bars_premium: true, ..self }
    }

    /// Returns the calling code of the cluster's country, or an empty string if it has none.
    #[must_use]
    pub fn country_code(&self) -> &'static str {
        self.home.map_or("", |plan| plan.code)
    }

    /// Returns the country of a caller.
    pub(super) fn country_of(&self, origin: &CallOrigin<'_>) -> Option<&'static DialPlan> {
        let of = |rules: &Rules| match (&rules.country, rules.named_countries().next()) {
            // A rule names only a calling code, which several countries may share.
            (Some(country), Some(named)) if country.code != named.code => Some(named),
            (Some(country), _) => country.plan,
            (None, named) => named,
        };
        of(self.inbound_rules(origin.trunk, origin.tenant)).or(self.home)
    }

    /// Returns whether a customer lacks the permission to call a number.
    pub(super) fn is_barred_premium(&self, number: &str, origin: &CallOrigin<'_>) -> bool {
        let Some(digits) = DialedNumber::new(number).international() else { return false };
        self.bars_premium
            && !self.is_carrier(origin.trunk)
            && !self.tenant_rules(origin.tenant).allows_premium
            && DialPlan::is_foreign_premium(digits, self.country_of(origin))
    }

    /// Returns whether digits without any prefix, which are priced as an international number, may cost
    /// something else as the national number that `trunk` could take them for.
    pub(super) fn has_two_prices(
        &self,
        called: &str,
        trunk: &Trunk,
        origin: &CallOrigin<'_>,
    ) -> bool {
        let dialed = DialedNumber::new(called);
        let Some(digits) = dialed.international().filter(|_| dialed.exit().is_empty()) else {
            return false;
        };
        if self.is_carrier(origin.trunk) {
            return false;
        }
        let home = self.country_of(origin);
        let terms = |number: &str| self.price_terms(number, &trunk.name, origin);
        let costs_else = |national: &str| {
            let other = terms(national);
            other != [None, None] && other != terms(called)
        };
        if DialPlan::as_national(digits, home).is_some_and(|national| costs_else(&national)) {
            return true;
        }
        // What cannot be an international number is a local one, in any country unless we know it.
        let is_read_in = |plan: &DialPlan| {
            costs_else(&format!("+{}{digits}", plan.code)) && plan.is_national(digits)
        };
        !DialPlan::is_possible(digits)
            && (home.is_some() || DialPlan::without_prefix(digits.len()).any(is_read_in))
    }

    /// Returns the terms at which a call sells, and those at which it is bought.
    fn price_terms(
        &self,
        number: &str,
        trunk: &Name,
        origin: &CallOrigin<'_>,
    ) -> [Option<RateTerms>; 2] {
        let sold = self.sell_terms_of(origin.tenant);
        let sell = sold.as_ref().and_then(|sold| sold.deck.as_ref()?.priced(number, origin).ok());
        let cost = self.cost_rate(trunk, number, origin);
        [sell.map(|rate| rate.terms), cost.map(|rate| rate.terms)]
    }
}
