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
use super::{
    Announcements, ApplicationRoute, RecordingPolicy, Routing, RoutingError, SellPolicy, Trunk,
};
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
    pub announcements: Announcements,
    pub recording: RecordingPolicy,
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
    /// The number of rows that have announcements of their own.
    pub(super) with_announcements: usize,
    /// The number of rows whose own settings may record a call.
    pub(super) with_recording: usize,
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
    pub(super) announcements: Option<Box<Announcements>>,
    pub(super) recording: Option<Box<RecordingPolicy>>,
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
        let has_announcements = routes.announcements != Announcements::default();
        let has_recording = routes.recording != RecordingPolicy::default();
        let row = Row {
            trunks: TrunkList::of_row(routes.trunks),
            barrings: routes.barrings.into(),
            applications: routes.applications.into_iter().collect(),
            user_rules: has_user_rules.then(|| Box::new(routes.user_rules)),
            domains: routes.domains.into(),
            profile: routes.profile,
            sell: routes.sell,
            announcements: has_announcements.then(|| Box::new(routes.announcements)),
            recording: has_recording.then(|| Box::new(routes.recording)),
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

    /// Returns the domains in which a tenant can have users: those of its row, and those among the
    /// `document`'s that are its own or shared.
    pub fn domains_for<'a>(
        &'a self,
        tenant: &'a Name,
        document: impl Iterator<Item = &'a str>,
    ) -> impl Iterator<Item = &'a str> {
        let own = self.rows.get(tenant).into_iter().flat_map(|row| row.domains.iter());
        let is_open = move |domain: &&str| {
            self.domain_tenants.get(*domain).is_none_or(|owner| owner == tenant)
        };
        own.map(|domain| domain.name.as_str()).chain(document.filter(is_open))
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

    fn insert(&mut self, tenant: Name, row: Row) {
        self.trunks.insert_all(&row.trunks);
        self.with_announcements += usize::from(row.announcements.is_some());
        self.with_recording += usize::from(row.records());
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
        self.with_announcements -= usize::from(row.announcements.is_some());
        self.with_recording -= usize::from(row.records());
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
    fn records(&self) -> bool {
        self.recording.as_deref().is_some_and(RecordingPolicy::records)
            || self.trunks.as_slice().iter().any(|trunk| trunk.policy.recording.is_some())
    }

    pub(super) fn application(&self, name: &str) -> Option<&ApplicationRoute> {
        let found = self.applications.iter().find(|(own, _)| own.as_str() == name);
        found.map(|(_, application)| application)
    }
}

#[cfg(test)]
mod tests {
    use std::net::IpAddr;

    use holdline_model::Transport;

    use super::*;
    use crate::{CallOrigin, NoNames, Route, SellDeck, TrunkPolicy, TrunkRole, UnpricedPolicy};

    fn trunk(name: &str, tenant: &str, address: &str) -> Trunk {
        Trunk {
            name: name.into(),
            tenant: tenant.into(),
            role: TrunkRole::Customer,
            address: address.parse().unwrap(),
            transport: Transport::Udp,
            proxy: None,
            sources: Vec::new(),
            policy: TrunkPolicy::default(),
        }
    }

    fn row(tenant: &str, name: &str, address: &str) -> TenantRoutes {
        let trunks = vec![trunk(name, tenant, address)];
        TenantRoutes { tenant: tenant.into(), trunks, ..TenantRoutes::default() }
    }

    fn source<'a>(routing: &'a Routing, ip: &str) -> Option<&'a str> {
        let sender = ip.parse::<IpAddr>().unwrap().into();
        routing.source(&sender, &NoNames).map(|trunk| trunk.tenant.as_str())
    }

    #[test]
    fn a_change_to_a_row_leaves_earlier_clones_and_the_routes_alone() {
        let mut routing = Routing::default();
        routing.put_tenant(row("acme", "office", "10.0.0.1:5060"));
        let before = routing.clone();
        routing.put_tenant(row("acme", "office", "10.0.0.2:5060"));
        assert_eq!(source(&before, "10.0.0.1"), Some("acme"));
        assert_eq!(source(&routing, "10.0.0.1"), None);
        assert_eq!(source(&routing, "10.0.0.2"), Some("acme"));
        assert!(routing.shares_routes_with(&before));
    }

    #[test]
    fn a_trunk_and_a_domain_survive_a_move_between_rows() {
        let with_domain = |tenant: &str| TenantRoutes {
            domains: vec![TenantDomain { name: "a.test".to_owned(), ..TenantDomain::default() }],
            ..row(tenant, "office", "10.0.0.1:5060")
        };
        let mut routing = Routing::default();
        routing.put_tenant(with_domain("acme"));
        routing.put_tenant(with_domain("beta"));
        routing.remove_tenant("acme");
        assert_eq!(source(&routing, "10.0.0.1"), Some("beta"));
        assert!(routing.has_domain("A.test") && routing.row_domains().contains_key("a.test"));
    }

    #[test]
    fn a_row_conflicts_with_the_document_and_other_rows_but_not_with_itself() {
        let document = |address: &str| {
            Routing::new(vec![trunk("own", "default", address)], Vec::new()).unwrap()
        };
        let mut routing = document("10.0.0.1:5060");
        routing.put_tenant(row("acme", "office", "10.0.0.2:5060"));
        assert_eq!(routing.conflict(&row("acme", "office", "10.0.0.2:5062")), None);
        for (name, address, expected) in [
            ("pbx", "10.0.0.1:5060", "\"own\" and \"pbx\" both claim"),
            ("pbx", "10.0.0.2:5060", "\"office\" and \"pbx\" both claim"),
            ("office", "10.0.0.3:5060", "defined twice"),
            ("pbx", "0.0.0.0:5060", "calls cannot be sent"),
        ] {
            let error = routing.conflict(&row("beta", name, address)).unwrap().to_string();
            assert!(error.contains(expected), "{error}");
        }
        assert_eq!(routing.document_conflict(), None);
        assert!(document("10.0.0.2:5060").with_tenants_of(&routing).document_conflict().is_some());
    }

    #[test]
    fn a_row_owns_the_numbers_that_a_route_leads_to_its_trunk() {
        let route =
            Route { prefix: "+49".to_owned(), trunks: vec!["office".into()], ..Route::default() };
        let document = Routing::with_row_trunks(Vec::new(), Vec::new(), vec![route], &|_| true);
        let document = document.unwrap();
        let owns = |routing: &Routing| {
            let routed = Some(routing.routed_numbers());
            CallOrigin { tenant: "acme", routed, ..CallOrigin::default() }.owns("+4930")
        };
        let mut routing = document.clone();
        routing.put_tenant(row("acme", "office", "10.0.0.1:5060"));
        assert!(owns(&routing) && !owns(&document));
        assert!(owns(&document.with_tenants_of(&routing)));
        routing.put_tenant(row("acme", "renamed", "10.0.0.1:5060"));
        assert!(!owns(&routing));
    }

    fn unpriced(routing: &Routing, tenant: &str) -> Option<UnpricedPolicy> {
        routing.sell_terms_of(tenant).map(|terms| terms.unpriced)
    }

    #[test]
    fn a_tenant_whose_row_is_not_loaded_yet_cannot_call_for_free() {
        let mut routing = Routing::default().with_document_tenants(["default".into()].into());
        assert_eq!(unpriced(&routing, "default"), None);
        assert_eq!(unpriced(&routing, "acme"), Some(UnpricedPolicy::Reject));
        routing.put_tenant(row("acme", "office", "10.0.0.1:5060"));
        assert_eq!(unpriced(&routing, "acme"), None);
    }

    #[test]
    fn a_removed_deck_serves_the_rows_until_they_are_merged_again() {
        let decks = [("old".into(), SellDeck { rates: None, currency: None })];
        let mut routing = Routing::default().with_sell_decks(decks.into());
        let deck = Some("old".into());
        let sell = SellPolicy { deck, unpriced: UnpricedPolicy::Pass, ..SellPolicy::default() };
        routing.put_tenant(TenantRoutes { sell, ..row("acme", "office", "10.0.0.1:5060") });
        for _version in 0..2 {
            let mut next = Routing::default().with_tenants_of(&routing);
            next.keep_decks_of(&routing);
            routing = next;
            assert_eq!(unpriced(&routing, "acme"), Some(UnpricedPolicy::Pass));
        }
        routing.forget_former_decks();
        assert_eq!(unpriced(&routing, "acme"), Some(UnpricedPolicy::Reject));
    }

    #[test]
    fn the_barrings_of_the_document_precede_the_profiles_and_the_rows() {
        let barrings = |name: &str| vec![Barring { name: name.into(), ..Barring::default() }];
        let mut routing = Routing::default().with_barrings(barrings("all")).with_profile_barrings(
            [("small".into(), barrings("profile"))].into(),
            [("beta".into(), "small".into())].into(),
        );
        routing.put_tenant(TenantRoutes {
            profile: Some("small".into()),
            barrings: barrings("own"),
            ..row("acme", "office", "10.0.0.1:5060")
        });
        let names = |tenant: &str| -> Vec<String> {
            routing.barrings_of(tenant).map(|barring| barring.name.to_string()).collect()
        };
        assert_eq!(names("acme"), ["all", "profile", "own"]);
        assert_eq!(names("beta"), ["all", "profile"]);
        assert_eq!(names("other"), ["all"]);
    }
}
