//! Where a call may go, by the role of the party that it comes from. Every way of placing a call
//! selects its route and its trunks by these rules.
//!
//! Invariant: a carrier reaches a carrier only by a route that names it.
//!
//! Invariant: a route for every number gives a customer no calls of another customer, unless it
//! names that one.
//!
//! Emergency calls are exempt from both.

use std::collections::BTreeMap;
use std::sync::Arc;

use holdline_model::{Aor, Name};

use super::{ResolvedGroup, ResolvedRoute, Route, Routing, Trunk, TrunkRole};
use crate::{CallOrigin, RouteBy, RoutedNumbers};

impl Routing {
    /// Returns whether a party is a carrier. Users are customers.
    #[must_use]
    pub fn is_carrier(&self, party: &str) -> bool {
        self.named(party).is_some_and(|trunk| trunk.role == TrunkRole::Carrier)
    }

    /// Returns the numbers that routes give to tenants.
    #[must_use]
    pub fn routed_numbers(&self) -> &RoutedNumbers {
        &self.routed_numbers
    }

    /// Returns the first of `routes` whose conditions a call meets, and that leads to a party which
    /// the caller may reach.
    pub(super) fn first_open<'a>(
        &self,
        routes: impl Iterator<Item = &'a ResolvedRoute>,
        number: &str,
        origin: &CallOrigin<'_>,
    ) -> Option<&'a ResolvedRoute> {
        // The caller may have supplied a routing number, which must not pass for an emergency number.
        let is_dialed = !matches!(origin.route_by, Some(RouteBy::Ported(Some(_))));
        let mut closed = None;
        for resolved in routes.filter(|resolved| resolved.route.when.unmet(origin).is_none()) {
            if self.is_open(resolved, origin) || (is_dialed && resolved.route.is_emergency(number))
            {
                return Some(resolved);
            }
            closed = closed.or(Some(resolved));
        }
        closed.filter(|_| is_dialed && self.is_listed_emergency(number, origin))
    }

    /// Returns whether a route leads to a party that the caller may reach. The tenant of a user is
    /// not known here, so the engine checks it unless the route [is public](Self::is_public).
    fn is_open(&self, resolved: &ResolvedRoute, origin: &CallOrigin<'_>) -> bool {
        let route = &resolved.route;
        if let Some(application) =
            route.application.as_ref().and_then(|name| self.applications.get(name))
        {
            return application.tenant.as_str() == origin.tenant || self.is_public(route, origin);
        }
        !route.has_trunks()
            || self.groups.get(resolved.group).is_some_and(|group| {
                self.members(group).any(|trunk| self.reaches(origin, route, trunk))
            })
    }

    /// Returns whether a call may take a route to a trunk.
    pub(super) fn reaches(&self, origin: &CallOrigin<'_>, route: &Route, trunk: &Trunk) -> bool {
        match trunk.role {
            TrunkRole::Carrier => route.names_trunk(origin.trunk) || !self.is_carrier(origin.trunk),
            TrunkRole::Customer => {
                trunk.tenant.as_str() == origin.tenant || self.is_public(route, origin)
            }
        }
    }

    /// Returns whether a call may take a route to a customer of another tenant.
    pub(super) fn is_public(&self, route: &Route, origin: &CallOrigin<'_>) -> bool {
        route.has_numbers()
            || route.names_trunk(origin.trunk)
            || route.when.tenants.iter().any(|tenant| tenant.as_str() == origin.tenant)
            || self.is_carrier(origin.trunk)
    }

    pub(super) fn members<'a>(
        &'a self,
        group: &'a ResolvedGroup,
    ) -> impl Iterator<Item = &'a Trunk> {
        group.tiers.iter().flatten().filter_map(|member| self.trunk(&member.trunk))
    }

    /// Sets the tenants of the domains. Each owns the numbers that routes lead to the domain's users.
    #[must_use]
    pub fn with_domain_tenants(mut self, domain_tenants: BTreeMap<String, Name>) -> Self {
        self.domain_tenants = Arc::new(domain_tenants);
        self.assign_routed_numbers();
        self
    }

    /// Records the owners of the numbers that routes lead to customers.
    pub(super) fn assign_routed_numbers(&mut self) {
        let mut routed_numbers = RoutedNumbers::default();
        for ResolvedRoute { route, group } in self.routes.iter() {
            let trunks = self.groups.get(*group).into_iter().flat_map(|group| self.members(group));
            let customers = trunks.filter(|trunk| trunk.role == TrunkRole::Customer);
            let mut owners: Vec<_> = customers.map(|trunk| trunk.tenant.clone()).collect();
            let application =
                route.application.as_ref().and_then(|name| self.applications.get(name));
            owners.extend(application.map(|application| application.tenant.clone()));
            let domain = route.user.as_ref().map(Aor::domain);
            owners.extend(domain.and_then(|domain| self.tenant_of_domain(domain)).cloned());
            // A route to a user of a shared domain still takes its numbers out of a larger block.
            let is_ours = !owners.is_empty() || !route.has_trunks();
            // A route for some tenants only is their private shortcut, and proves no ownership.
            let is_for_all = route.when.tenants.is_empty() && !route.emergency;
            if is_ours && is_for_all && route.has_numbers() {
                routed_numbers.add(&route.prefix, owners);
            }
        }
        self.routed_numbers = Arc::new(routed_numbers);
    }

    fn tenant_of_domain(&self, domain: &str) -> Option<&Name> {
        self.domain_tenants.get(domain).or_else(|| self.rows.tenant_of(domain))
    }
}

impl Route {
    /// Returns whether the route is for certain numbers, and not for all.
    #[must_use]
    pub fn has_numbers(&self) -> bool {
        !self.prefix.trim_start_matches('+').is_empty()
    }

    fn names_trunk(&self, trunk: &str) -> bool {
        self.when.trunks.iter().any(|name| name.as_str() == trunk)
    }
}
