//! The rows of tenants (ADR 23): their trunks, domains, barrings, applications and sell deck.
//!
//! Invariant: where the document and a row have the same name, the document's resource is found.
//! Applications are the exception, because their names are scoped to their tenant.

use std::collections::BTreeMap;
use std::sync::Arc;

use holdline_model::Name;
use holdline_model::media::MediaPolicy;
use holdline_model::persistent::PersistentMap;
use holdline_sip::digest::Algorithms;

use super::index::{TrunkIndex, TrunkList};
use super::{ApplicationRoute, Routing, RoutingError, SellPolicy, Trunk};
use crate::{Barring, Rules};

/// What routing needs of one row. The keys of its profile are merged in, except the barrings.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct TenantRoutes {
    pub tenant: Name,
    pub trunks: Vec<Trunk>,
    /// They apply to this tenant's calls only, whatever their conditions.
    pub barrings: Vec<Barring>,
    /// By their name within the tenant, which is not qualified.
    pub applications: BTreeMap<Name, ApplicationRoute>,
    /// Inbound rules for calls from the tenant's users.
    pub user_rules: Rules,
    pub domains: Vec<TenantDomain>,
    /// See [`Routing::with_profile_barrings`].
    pub profile: Option<Name>,
    pub sell: SellPolicy,
}

/// A domain of a row.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct TenantDomain {
    /// In lower case.
    pub name: String,
    /// `None` stands for the registrar's default.
    pub algorithms: Option<Algorithms>,
    pub media: Arc<MediaPolicy>,
}

/// The rows of all tenants. A change copies only the paths to its own entries.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Rows {
    by_tenant: PersistentMap<Name, Row>,
    pub(super) trunks: TrunkIndex,
    domain_tenants: PersistentMap<Name, Name>,
    domain_algorithms: PersistentMap<Name, Option<Algorithms>>,
}

/// [`TenantRoutes`] in less memory.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Row {
    trunks: Arc<TrunkList>,
    barrings: Box<[Barring]>,
    applications: Box<[(Name, ApplicationRoute)]>,
    pub(super) user_rules: Option<Box<Rules>>,
    domains: Box<[TenantDomain]>,
    profile: Option<Name>,
    pub(super) sell: SellPolicy,
}

impl TenantRoutes {
    /// Returns the routes of a row that cannot be used. Its barrings and prices are unknown, so all
    /// but its emergency calls are rejected: those of its users, numbers and API tokens too.
    #[must_use]
    pub fn unusable(tenant: Name) -> Self {
        let reason =
            format!("the tenant's settings are invalid: see `holdline tenant show {tenant}`");
        let barring = Barring {
            name: tenant.clone(),
            status: 403,
            reason: Some(reason),
            ..Barring::default()
        };
        let sell = SellPolicy { is_limited: true, ..SellPolicy::default() };
        Self { tenant, barrings: vec![barring], sell, ..Self::default() }
    }
}

impl Routing {
    /// Adds a tenant's row, or replaces it. See [`Routing::conflict`] for what it must not contain.
    pub fn put_tenant(&mut self, routes: TenantRoutes) {
        let tenant = routes.tenant;
        let has_user_rules = routes.user_rules != *Rules::NONE;
        let row = Row {
            trunks: TrunkList::of_row(routes.trunks),
            barrings: routes.barrings.into(),
            applications: routes.applications.into_iter().collect(),
            user_rules: has_user_rules.then(|| Box::new(routes.user_rules)),
            domains: routes.domains.into(),
            profile: routes.profile,
            sell: routes.sell,
        };
        let is_routed = self.is_routed(&row) || self.has_routed_row(&tenant);
        self.rows.remove(&tenant);
        self.rows.insert(tenant, row);
        if is_routed {
            self.assign_routed_numbers();
        }
    }

    /// Removes a tenant's row, if it has one.
    pub fn remove_tenant(&mut self, tenant: &str) {
        let is_routed = self.has_routed_row(tenant);
        self.rows.remove(tenant);
        if is_routed {
            self.assign_routed_numbers();
        }
    }

    /// Replaces the rows with those of `other`, which was built from another document.
    #[must_use]
    pub fn with_tenants_of(mut self, other: &Self) -> Self {
        self.rows = other.rows.clone();
        self.assign_routed_numbers();
        self
    }

    /// Returns why a row's trunks cannot be added: an unusable address, or a name, source, login or
    /// certificate that another trunk has. The tenant's current row is ignored.
    #[must_use]
    pub fn conflict(&self, routes: &TenantRoutes) -> Option<RoutingError> {
        let is_other = |other: &Trunk| other.tenant != routes.tenant;
        let trunks = TrunkList::of_row(routes.trunks.clone());
        TrunkIndex::checked(&trunks).err().or_else(|| {
            routes.trunks.iter().find_map(|trunk| {
                let of_document = self.index.conflict(trunk, &|_| true);
                of_document.or_else(|| self.rows.trunks.conflict(trunk, &is_other))
            })
        })
    }

    /// Returns the first conflict between a trunk of the document and one of a row. Remove the rows
    /// that the document overrides first.
    #[must_use]
    pub fn document_conflict(&self) -> Option<RoutingError> {
        self.trunks().iter().find_map(|trunk| self.rows.trunks.conflict(trunk, &|_| true))
    }

    /// Sets the barrings of each profile, and the profile of each tenant of the document that has one.
    #[must_use]
    pub fn with_profile_barrings(
        self,
        by_profile: BTreeMap<Name, Vec<Barring>>,
        tenant_profiles: BTreeMap<Name, Name>,
    ) -> Self {
        let profile_barrings = Arc::new(by_profile);
        Self { profile_barrings, tenant_profiles: Arc::new(tenant_profiles), ..self }
    }

    /// Returns the barrings for a tenant's calls: the document's, its profile's, and then its own.
    pub(super) fn barrings_of<'a>(
        &'a self,
        tenant: &str,
    ) -> impl Iterator<Item = &'a Barring> + use<'a> {
        let row = self.rows.get(tenant);
        let profile = self.tenant_profiles.get(tenant).or_else(|| row?.profile.as_ref());
        let of_profile = profile.and_then(|profile| self.profile_barrings.get(profile));
        let own = row.into_iter().flat_map(|row| row.barrings.iter());
        self.barrings.iter().chain(of_profile.into_iter().flatten()).chain(own)
    }

    /// Returns whether the document or a row has a domain, ignoring case.
    #[must_use]
    pub fn has_domain(&self, domain: &str) -> bool {
        self.media_of_domain(domain).is_some()
    }

    /// Returns the domains of the rows in lower case, each with its own digest algorithms.
    #[must_use]
    pub const fn row_domains(&self) -> &PersistentMap<Name, Option<Algorithms>> {
        &self.rows.domain_algorithms
    }

    fn has_routed_row(&self, tenant: &str) -> bool {
        self.rows.get(tenant).is_some_and(|row| self.is_routed(row))
    }

    /// Returns whether a route leads to a trunk or domain of a row, which then owns its numbers.
    fn is_routed(&self, row: &Row) -> bool {
        let trunks = row.trunks.as_slice().iter().map(|trunk| trunk.name.as_str());
        let domains = row.domains.iter().map(|domain| domain.name.as_str());
        trunks.chain(domains).any(|name| self.routed_names.contains(name))
    }
}

impl Rows {
    pub(super) fn get(&self, tenant: &str) -> Option<&Row> {
        self.by_tenant.get(tenant)
    }

    pub(super) fn is_empty(&self) -> bool {
        self.by_tenant.is_empty()
    }

    /// Returns the tenant of a domain, which is in lower case.
    pub(super) fn tenant_of(&self, domain: &str) -> Option<&Name> {
        self.domain_tenants.get(domain)
    }

    /// Returns the media settings of a domain, which is in lower case.
    pub(super) fn media_of(&self, domain: &str) -> Option<&Arc<MediaPolicy>> {
        let row = self.get(self.tenant_of(domain)?)?;
        row.domains.iter().find(|own| own.name == domain).map(|own| &own.media)
    }

    /// Returns the media settings of all trunks and domains.
    pub(super) fn media_policies(&self) -> impl Iterator<Item = &Arc<MediaPolicy>> {
        self.by_tenant.values().flat_map(|row| {
            let of_trunks = row.trunks.as_slice().iter().map(|trunk| &trunk.policy.media);
            of_trunks.chain(row.domains.iter().map(|domain| &domain.media))
        })
    }

    fn insert(&mut self, tenant: Name, row: Row) {
        self.trunks.insert_all(&row.trunks);
        for domain in &row.domains {
            let name = Name::from(domain.name.as_str());
            self.domain_tenants.insert_mut(name.clone(), tenant.clone());
            self.domain_algorithms.insert_mut(name, domain.algorithms.clone());
        }
        self.by_tenant.insert_mut(tenant, row);
    }

    fn remove(&mut self, tenant: &str) {
        let Some(row) = self.by_tenant.get(tenant) else { return };
        self.trunks.remove_all(&row.trunks);
        for domain in row.domains.iter().map(|domain| domain.name.as_str()) {
            // An import may have given the domain to another row already.
            if self.domain_tenants.get(domain).is_some_and(|owner| owner.as_str() == tenant) {
                self.domain_tenants.remove_mut(domain);
                self.domain_algorithms.remove_mut(domain);
            }
        }
        self.by_tenant.remove_mut(tenant);
    }
}

impl Row {
    pub(super) fn application(&self, name: &str) -> Option<&ApplicationRoute> {
        let found = self.applications.iter().find(|(own, _)| own.as_str() == name);
        found.map(|(_, application)| application)
    }
}
