//! The routing table: identifies a call's trunk by its source, and its route by the dialed number.
//!
//! Each configuration version builds a new `Routing`, and each change to a tenant's row edits a clone.
//! It performs no DNS queries and reads resolved addresses from [`crate::Names`]. It determines which
//! trunks serve a number, and a [`Selector`] orders them for each call by their health.
//!
//! Routes and groups refer to trunks by name. A row's trunk that no longer exists is skipped.
//!
//! Invariant: no lookup visits the trunks or domains of all tenants.

pub(crate) mod account;
mod announcements;
mod application;
mod as_sent;
mod cost;
mod country;
mod delivery;
mod destination;
mod dialled;
mod emergency;
mod error;
mod explain;
mod group;
mod hosts;
mod identity;
mod inbound;
mod inbound_rating;
mod index;
mod keys;
mod media;
mod order;
mod outbound;
mod parameters;
mod policy;
mod portability;
mod reach;
mod recording;
mod reprice;
mod rescue;
mod route;
mod sale;
mod select;
mod tenant;
mod test_call;
mod trunk;

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::net::SocketAddr;
use std::sync::Arc;

use dialled::Dialled;
use emergency::is_sos;
use holdline_model::access::SELFTEST_TENANT;
use holdline_model::media::MediaPolicy;
use holdline_model::tenant::DEFAULT_TENANT;
use holdline_model::{CallRecord, DialedNumber, Name, Target, TrunkTerms, limits};
use index::{Listed, TrunkIndex, TrunkList};
use keys::Place;
use rand::SeedableRng as _;
use rand_xoshiro::SplitMix64;
use tenant::Rows;

use crate::{Barring, CallOrigin, DialPlan, RouteBy, RoutedNumbers, Rules};

pub use account::{AccountHeader, TrunkAccount};
pub use announcements::{Announcements, DocumentAnnouncements, Occasion, TenantAnnouncements};
pub use application::ApplicationRoute;
pub use cost::RateDeck;
pub use delivery::Forward;
pub use destination::Destination;
pub use emergency::EMERGENCY_NUMBERS;
pub use error::RoutingError;
pub use group::{Drained, GroupMember, HashOver, Policy, TrunkGroup, WhenDown};
pub use holdline_model::{Cidr, DialogKeepalive, InvalidCidr, Trust};
pub use identity::Sources;
pub use inbound::{InboundCall, ScreenedCall, is_extension};
pub use inbound_rating::InboundDecks;
pub use policy::{
    DiversionPolicy, PeerSecret, RedirectPolicy, ReferPolicy, TrunkAuth, TrunkCredentials,
    TrunkPolicy, TrunkSecret,
};
pub use portability::with_portability;
pub use recording::{DocumentRecording, RecordingMode, RecordingPolicy, TenantRecording};
pub use reprice::Repriced;
pub use route::Route;
pub use sale::{SaleRequest, SellDeck, SellPolicy, SellTerms, UnpricedPolicy};
pub use select::{Selector, TrunkChoice, TrunkRequest};
pub use tenant::{TenantDomain, TenantRoutes};
pub(crate) use trunk::ServerSelection;
pub use trunk::{Trunk, TrunkProxy, TrunkRole};

pub use dialled::with_number;
pub use holdline_model::plain;
pub use parameters::{Author, for_to_header, relayed_parameters, with_user_phone};

/// The trunks, trunk groups and routes of one configuration version, and the rows of the tenants.
///
/// A clone takes constant time. All fields but `rows` and `routed_numbers` describe the document only.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Routing {
    trunks: Arc<TrunkList>,
    index: TrunkIndex,
    rows: Rows,
    /// The configured groups, followed by one implicit group for each route that has none.
    groups: Arc<Vec<ResolvedGroup>>,
    /// For each member of a group that rescues calls, the index of the first such group.
    rescue_groups: Arc<BTreeMap<Name, usize>>,
    /// Longest prefix first.
    routes: Arc<Vec<ResolvedRoute>>,
    /// Indexes into `routes`, by prefix.
    by_prefix: Arc<BTreeMap<String, Vec<usize>>>,
    routed_numbers: Arc<RoutedNumbers>,
    /// The trunks and domains that routes lead to. Only a row with one of them affects
    /// `routed_numbers`.
    routed_names: Arc<BTreeSet<Name>>,
    /// The tenant of each domain that has one.
    domain_tenants: Arc<BTreeMap<String, Name>>,
    /// The route of the calls that go directly to a trunk. It has no rules.
    direct: Arc<Route>,
    /// The same for the emergency calls that match no route.
    emergency_route: Arc<Route>,
    applications: Arc<BTreeMap<Name, ApplicationRoute>>,
    barrings: Arc<Vec<Barring>>,
    /// Barrings by profile name.
    profile_barrings: Arc<BTreeMap<Name, Vec<Barring>>>,
    /// Profile names by tenant name.
    tenant_profiles: Arc<BTreeMap<Name, Name>>,
    emergency_numbers: Arc<Vec<String>>,
    /// Inbound rules for calls from local users, by tenant.
    user_rules: Arc<BTreeMap<Name, Rules>>,
    /// The same for the tenants that have none of their own.
    common_rules: Arc<Rules>,
    /// The country of the callers that have none of their own.
    home: Option<&'static DialPlan>,
    /// Whether satellite and foreign premium numbers need [`Rules::allows_premium`].
    bars_premium: bool,
    /// The positions in `routes` of those whose rules remove headers.
    removing_routes: Arc<Vec<usize>>,
    /// Whether any trunk or route has rules.
    has_document_rules: bool,
    version: u64,
    /// Rate decks by trunk name.
    decks: Arc<BTreeMap<Name, RateDeck>>,
    /// Sell decks by tenant name.
    sell_terms: Arc<BTreeMap<String, SellTerms>>,
    /// The decks that rows may name, by deck name.
    sell_decks: Arc<BTreeMap<Name, SellDeck>>,
    /// The decks of earlier documents, which rows name until they have been merged again.
    former_decks: Arc<BTreeMap<Name, SellDeck>>,
    /// The tenants that need no row. `None` stands for all.
    document_tenants: Option<Arc<BTreeSet<Name>>>,
    inbound_decks: Arc<InboundDecks>,
    /// The media settings of local users, by domain.
    domain_media: Arc<BTreeMap<String, Arc<MediaPolicy>>>,
    /// The media settings of a trunk or domain that is not configured.
    default_media: Arc<MediaPolicy>,
    announcements: Arc<DocumentAnnouncements>,
    /// Whether any table of `announcements` has a sound.
    has_document_sounds: bool,
    recording: Arc<DocumentRecording>,
    /// Whether any table of `recording`, or any trunk of the document, may record a call.
    has_document_recording: bool,
}

#[derive(Clone, Debug, PartialEq, Eq)]
struct ResolvedRoute {
    route: Route,
    /// Index into `groups`.
    group: usize,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
struct ResolvedGroup {
    policy: Policy,
    when_down: WhenDown,
    hash_header: Name,
    drained: Vec<Drained>,
    /// Members grouped by priority, most preferred first.
    tiers: Vec<Vec<ResolvedMember>>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
struct ResolvedMember {
    trunk: Name,
    weight: u16,
    cost: Option<u64>,
}

impl ResolvedGroup {
    /// Returns a group whose trunks are tried in order.
    fn in_order(trunks: Vec<Name>) -> Self {
        let tier = trunks.into_iter().map(|trunk| ResolvedMember { trunk, weight: 1, cost: None });
        Self { tiers: vec![tier.collect()], ..Self::default() }
    }

    /// Returns whether the server at an address is drained.
    fn has_drained(&self, address: SocketAddr) -> bool {
        self.drained.iter().any(|drained| drained.is_at(address))
    }

    /// Returns whether a whole member is drained.
    fn has_drained_member(&self, trunk: &Trunk) -> bool {
        self.drained.iter().any(|drained| match (drained, trunk.next().0) {
            (Drained::Member(name), _) => *name == trunk.name,
            (_, crate::TrunkAddress::Socket(address)) => drained.is_at(*address),
            (_, crate::TrunkAddress::Name(_)) => false,
        })
    }
}

impl Routing {
    /// Builds a routing table without trunk groups.
    ///
    /// # Errors
    /// Returns the first error found in the trunks or routes.
    pub fn new(trunks: Vec<Trunk>, routes: Vec<Route>) -> Result<Self, RoutingError> {
        Self::with_groups(trunks, Vec::new(), routes)
    }

    /// Builds a routing table, and validates the references between trunks, groups and routes.
    ///
    /// # Errors
    /// Returns the first error found.
    pub fn with_groups(
        trunks: Vec<Trunk>,
        groups: Vec<TrunkGroup>,
        routes: Vec<Route>,
    ) -> Result<Self, RoutingError> {
        Self::with_row_trunks(trunks, groups, routes, &|_| false)
    }

    /// Like [`Routing::with_groups`], but groups and routes may also name the trunks for which
    /// `is_row_trunk` is true. Those are looked up for each call.
    ///
    /// # Errors
    /// Returns the first error found.
    pub fn with_row_trunks(
        trunks: Vec<Trunk>,
        groups: Vec<TrunkGroup>,
        routes: Vec<Route>,
        is_row_trunk: &dyn Fn(&str) -> bool,
    ) -> Result<Self, RoutingError> {
        let trunks = TrunkList::of_document(trunks);
        let index = TrunkIndex::checked(&trunks)?;
        let exists = |trunk: &str| index.named(trunk).is_some() || is_row_trunk(trunk);
        let mut names: HashMap<Name, usize> = HashMap::with_capacity(groups.len());
        let mut resolved_groups = Vec::with_capacity(groups.len() + routes.len());
        let mut rescue_groups = BTreeMap::new();
        for group in groups {
            for member in group.members.iter().filter(|_| group.rescues) {
                rescue_groups.entry(member.trunk.clone()).or_insert(resolved_groups.len());
            }
            let is_taken = index.named(&group.name).is_some();
            if names.insert(group.name.clone(), resolved_groups.len()).is_some() || is_taken {
                return Err(RoutingError::DuplicateGroup { group: group.name });
            }
            resolved_groups.push(resolve_group(group, &exists)?);
        }
        let mut resolved: Vec<ResolvedRoute> = Vec::with_capacity(routes.len());
        let mut ids = BTreeSet::new();
        for route in routes {
            if !ids.insert(route.id().to_owned()) {
                return Err(RoutingError::DuplicateRoute { prefix: route.id().to_owned() });
            }
            resolved.push(resolve_route(route, &exists, &names, &mut resolved_groups)?);
        }
        resolved.sort_by(|ResolvedRoute { route: a, .. }, ResolvedRoute { route: b, .. }| {
            (b.prefix.len(), &a.prefix, a.rank()).cmp(&(a.prefix.len(), &b.prefix, b.rank()))
        });
        let mut by_prefix: BTreeMap<String, Vec<usize>> = BTreeMap::new();
        for (position, ResolvedRoute { route, .. }) in resolved.iter().enumerate() {
            by_prefix.entry(route.prefix.clone()).or_default().push(position);
        }
        let of_trunks = trunks
            .as_slice()
            .iter()
            .flat_map(|trunk| [&trunk.policy.inbound, &trunk.policy.outbound]);
        let has_document_rules = of_trunks
            .chain(resolved.iter().map(|resolved| &resolved.route.rules))
            .any(|rules| rules != Rules::NONE);
        let members = resolved_groups.iter().flat_map(|group| group.tiers.iter().flatten());
        let users = resolved.iter().filter_map(|resolved| resolved.route.user.as_ref());
        let domains = users.map(|user| Name::from(user.domain()));
        let routed_names = members.map(|member| member.trunk.clone()).chain(domains).collect();
        let removes = |at: &usize| resolved[*at].route.rules.removed_headers().next().is_some();
        let removing_routes = Arc::new((0..resolved.len()).filter(removes).collect());
        let mut routing = Self {
            removing_routes,
            trunks,
            index,
            groups: Arc::new(resolved_groups),
            rescue_groups: Arc::new(rescue_groups),
            routes: Arc::new(resolved),
            by_prefix: Arc::new(by_prefix),
            routed_names: Arc::new(routed_names),
            direct: Arc::new(Route { name: Some("(number table)".into()), ..Route::default() }),
            emergency_route: Arc::new(Route {
                name: Some("(emergency)".into()),
                ..Route::default()
            }),
            has_document_rules,
            ..Self::default()
        };
        routing.assign_routed_numbers();
        Ok(routing)
    }

    /// Sets the barring rules. The first rule that matches a call rejects it.
    #[must_use]
    pub fn with_barrings(self, barrings: Vec<Barring>) -> Self {
        Self { barrings: Arc::new(barrings), ..self }
    }

    /// Sets the inbound rules for calls from each tenant's users.
    #[must_use]
    pub fn with_user_rules(self, rules: impl IntoIterator<Item = (Name, Rules)>) -> Self {
        let user_rules = rules.into_iter().filter(|(_, rules)| rules != Rules::NONE).collect();
        Self { user_rules: Arc::new(user_rules), ..self }
    }

    /// Sets the configuration version.
    #[must_use]
    pub fn with_version(self, version: u64) -> Self {
        Self { version, ..self }
    }

    /// Returns the configuration version that this table was built from.
    #[must_use]
    pub const fn version(&self) -> u64 {
        self.version
    }

    /// Returns whether both tables have the same routes and groups, because one is a clone of the other.
    #[must_use]
    pub fn shares_routes_with(&self, other: &Self) -> bool {
        Arc::ptr_eq(&self.groups, &other.groups)
    }

    /// Returns false if no rule or barring is configured. Rows are assumed to have some.
    #[must_use]
    pub fn has_rules(&self) -> bool {
        self.has_document_rules
            || !self.rows.is_empty()
            || !self.barrings.is_empty()
            || !self.profile_barrings.is_empty()
            || !self.user_rules.is_empty()
            || self.common_rules.country.is_some()
    }

    /// Returns the patterns of the headers that the rules of a route or of some trunks remove.
    #[must_use]
    pub fn removed_headers(&self, route: Option<&Name>, trunks: [Option<&Name>; 2]) -> Vec<&str> {
        let removing = self.removing_routes.iter().filter_map(|at| self.routes.get(*at));
        let taken =
            removing.filter(|resolved| Some(resolved.route.id()) == route.map(Name::as_str));
        let trunks = trunks.into_iter().flatten().filter_map(|name| self.trunk(name));
        let of_trunks = trunks.flat_map(|trunk| [&trunk.policy.inbound, &trunk.policy.outbound]);
        let rules = taken.map(|resolved| &resolved.route.rules).chain(of_trunks);
        rules.flat_map(Rules::removed_headers).collect()
    }

    /// Returns whether there is any tenant besides `default`.
    #[must_use]
    pub fn has_tenants(&self) -> bool {
        let is_built_in = |name: &Name| [DEFAULT_TENANT, SELFTEST_TENANT].contains(&name.as_str());
        !self.rows.is_empty()
            || self.document_tenants.as_ref().is_some_and(|names| !names.iter().all(is_built_in))
    }

    /// Returns the document's trunks in configuration order. All other lookups also cover the rows.
    #[must_use]
    pub fn trunks(&self) -> &[Trunk] {
        self.trunks.as_slice()
    }

    /// Returns the trunks whose calls belong to a tenant: the document's, and then its row's.
    pub fn trunks_of<'a>(&'a self, tenant: &str) -> impl Iterator<Item = &'a Trunk> + use<'a> {
        let place = Place::Tenant(tenant).key();
        let tenant = Name::from(tenant);
        let trunks = self.indexes().flat_map(move |index| index.all(place));
        trunks.map(Listed::trunk).filter(move |trunk| trunk.tenant == tenant)
    }

    /// Returns the index of the document's trunks, and then that of the rows'.
    fn indexes(&self) -> impl Iterator<Item = &TrunkIndex> {
        [&self.index, &self.rows.trunks].into_iter()
    }

    /// Returns the trunk with this name.
    #[must_use]
    pub fn trunk(&self, name: &Name) -> Option<&Trunk> {
        self.named(name)
    }

    /// Like [`Routing::trunk`], for a name that is a string.
    #[must_use]
    pub fn named(&self, name: &str) -> Option<&Trunk> {
        self.indexes().find_map(|index| index.named(name)).map(Listed::trunk)
    }

    /// Returns the trust level of a party. Users, and trunks that are no longer configured, are
    /// untrusted.
    pub fn trust(&self, party: &Name) -> Trust {
        self.trunk(party).map_or(Trust::Untrusted, |trunk| trunk.policy.trust)
    }

    /// Returns the settings of a party's trunk as recorded at admission, or its current settings if
    /// none were recorded. Returns `None` for users.
    #[must_use]
    pub fn terms_in(&self, record: &CallRecord, party: &Name) -> Option<TrunkTerms> {
        let mut recorded = record.terms().into_iter().flat_map(|terms| &terms.trunks);
        let recorded = recorded.find(|trunk| trunk.name == *party).cloned();
        recorded.or_else(|| self.trunk(party).map(Trunk::terms))
    }

    /// Returns the listeners that may send to a party. An empty list allows all.
    #[must_use]
    pub fn local_addresses(&self, party: &Name) -> &[crate::LocalAddress] {
        self.trunk(party).map_or(&[], |trunk| &trunk.policy.local.addresses)
    }

    /// Returns the trust level of a party in an admitted call.
    #[must_use]
    pub fn trust_in(&self, record: &CallRecord, party: &Name) -> Trust {
        self.terms_in(record, party).map_or(Trust::Untrusted, |terms| terms.trust)
    }

    /// Returns true if `from` may make `to` call a number, by REFER or redirection.
    ///
    /// The party that follows the request pays for the new call. It is therefore allowed only
    /// between two users, from a trusted trunk to another trunk, or if either party is an inside
    /// trunk.
    pub fn may_direct(&self, record: &CallRecord, from: &Name, to: &Name) -> bool {
        match [from, to].map(|party| self.terms_in(record, party).map(|terms| terms.trust)) {
            [Some(Trust::Internal), _] | [_, Some(Trust::Internal)] | [None, None] => true,
            [Some(from), Some(_)] => from != Trust::Untrusted,
            [None, Some(_)] | [Some(_), None] => false,
        }
    }

    /// Returns whether a party may set parameters such as `rn`, which override the dialed number.
    #[must_use]
    pub fn is_network(&self, party: &str) -> bool {
        self.named(party).is_some_and(|trunk| trunk.policy.trust != Trust::Untrusted)
    }

    /// Returns the number in a URI as limits match it: the user part without visual separators or,
    /// if there is no user part, the whole URI in lower case. An overlong one is shortened by
    /// [`holdline_model::bounded_number`], and is not sent to a carrier.
    #[must_use]
    pub fn number(uri: &str) -> String {
        let number = Dialled::of(uri).map(|dialled| dialled.number()).unwrap_or_default();
        let number = if number.is_empty() { uri.to_ascii_lowercase() } else { number };
        holdline_model::bounded_number(&number).into_owned()
    }

    /// Returns the targets for a Request-URI in configuration order, ignoring trunk health and
    /// trunks with host names. The result is empty if no route matches. `local` is our source
    /// address.
    #[must_use]
    pub fn targets(&self, request_uri: &str, local: SocketAddr) -> Vec<Target> {
        let Some((found, dialled)) = self.find(request_uri, &CallOrigin::default()) else {
            return Vec::new();
        };
        let user = dialled.stripped(found.route.strip);
        let trunks = self.members(found.group);
        let mut rng = SplitMix64::seed_from_u64(0);
        let mut draw = ServerSelection::new(&crate::NoNames, &mut rng);
        let targets = trunks.flat_map(|trunk| trunk.targets(&user, local, &mut draw, 1));
        targets.take(limits::MAX_TARGETS).collect()
    }

    /// Returns the route that matches a Request-URI.
    #[must_use]
    pub fn route(&self, request_uri: &str, origin: &CallOrigin<'_>) -> Option<&Route> {
        self.find(request_uri, origin).map(|(found, _)| found.route)
    }

    /// Returns the routes whose prefix matches `number`, in evaluation order.
    fn routes_of(&self, number: &str) -> impl Iterator<Item = &ResolvedRoute> {
        let longest = self.routes.first().map_or(0, |first| first.route.prefix.len());
        let heads = (0..=longest.min(number.len())).rev().filter_map(|end| number.get(..end));
        let positions = heads.filter_map(|head| self.by_prefix.get(head)).flatten();
        positions.filter_map(|position| self.routes.get(*position))
    }

    /// Returns the route that a call takes. Those to applications are left to [`Routing::deliver`],
    /// so an emergency call skips them.
    fn route_of(&self, number: &str, origin: &CallOrigin<'_>) -> Option<&ResolvedRoute> {
        let routes = self.routes_of(number).filter(|resolved| resolved.route.application.is_none());
        self.first_open(routes, number, origin)
    }

    fn dialled<'a>(&'a self, request_uri: &'a str, origin: &CallOrigin<'_>) -> Option<Dialled<'a>> {
        if is_sos(request_uri) {
            Some(Dialled { user: self.sos(origin) })
        } else {
            Dialled::of(request_uri)
        }
    }

    /// Returns the route for a Request-URI, and the dialed number.
    fn find<'a: 'b, 'b>(
        &'a self,
        request_uri: &'b str,
        origin: &CallOrigin<'_>,
    ) -> Option<(FoundRoute<'a>, Dialled<'b>)> {
        let dialled = self.dialled(request_uri, origin)?;
        let found = if let Some(RouteBy::Trunk(name)) = origin.route_by {
            let group = self.indexes().find_map(|index| index.named(name))?.group();
            FoundRoute { index: None, group, route: &self.direct }
        } else if let Some(RouteBy::User(_) | RouteBy::Application(_)) = origin.route_by {
            return None;
        } else {
            let number = origin.routing_number(dialled.number());
            let (route, group) = match self.route_of(&number, origin) {
                Some(ResolvedRoute { route, group }) => {
                    route.has_trunks().then_some((route, group))?
                }
                // The rules of that route are written for other numbers.
                None => (&*self.emergency_route, &self.way_out_for(&number, origin)?.group),
            };
            FoundRoute { index: Some(*group), group: self.groups.get(*group)?, route }
        };
        Some((found, dialled))
    }
}

/// A matched route and its trunk group.
#[derive(Clone, Copy, Debug)]
struct FoundRoute<'a> {
    /// Index of the group in `groups`, or `None` for a call that goes directly to a trunk.
    index: Option<usize>,
    group: &'a ResolvedGroup,
    route: &'a Route,
}

/// Returns true if the user part of the URI is a phone number rather than a name.
pub fn is_number(request_uri: &str) -> bool {
    Dialled::of(request_uri).is_some_and(|dialled| DialedNumber::new(&dialled.number()).is_number())
}

fn resolve_group(
    group: TrunkGroup,
    exists: &dyn Fn(&str) -> bool,
) -> Result<ResolvedGroup, RoutingError> {
    let TrunkGroup { name, policy, mut members, when_down, hash_header, drained, .. } = group;
    if members.is_empty() {
        return Err(RoutingError::EmptyGroup { group: name });
    }
    if members.len() > TrunkGroup::MAX_MEMBERS {
        let count = members.len();
        let max = TrunkGroup::MAX_MEMBERS;
        return Err(RoutingError::TooManyMembers { group: name, count, max });
    }
    // The sort is stable, so members of equal priority keep their configured order.
    members.sort_by_key(|member| member.priority);
    let mut tiers: Vec<Vec<ResolvedMember>> = Vec::new();
    let mut priority = None;
    for (position, member) in members.iter().enumerate() {
        let trunk = member.trunk.clone();
        if !exists(&trunk) {
            return Err(RoutingError::UnknownMember { group: name, trunk });
        }
        if members.iter().take(position).any(|other| other.trunk == member.trunk) {
            return Err(RoutingError::DuplicateMember { group: name, trunk });
        }
        if priority.replace(member.priority) != Some(member.priority) {
            tiers.push(Vec::new());
        }
        if let Some(tier) = tiers.last_mut() {
            tier.push(ResolvedMember { trunk, weight: member.weight.get(), cost: member.cost });
        }
    }
    Ok(ResolvedGroup { policy, when_down, hash_header, drained, tiers })
}

fn resolve_route(
    route: Route,
    exists: &dyn Fn(&str) -> bool,
    names: &HashMap<Name, usize>,
    groups: &mut Vec<ResolvedGroup>,
) -> Result<ResolvedRoute, RoutingError> {
    let prefix = route.prefix.clone();
    let trunks = route.trunks.clone();
    let group = route.group.clone();
    if prefix.contains(['-', '.', '(', ')']) {
        return Err(RoutingError::SeparatorInPrefix { prefix });
    }
    let group = match group {
        Some(group) if trunks.is_empty() => match names.get(&group) {
            Some(position) => *position,
            None => return Err(RoutingError::UnknownGroup { prefix, group }),
        },
        Some(group) => return Err(RoutingError::TrunksAndGroup { prefix, group }),
        None if !route.has_trunks() => {
            groups.push(ResolvedGroup::default());
            groups.len().saturating_sub(1)
        }
        None => {
            groups.push(group_of_route(&prefix, trunks, exists)?);
            groups.len().saturating_sub(1)
        }
    };
    Ok(ResolvedRoute { route, group })
}

/// Builds the implicit group of a route that lists trunks. They are tried in order.
fn group_of_route(
    prefix: &str,
    trunks: Vec<Name>,
    exists: &dyn Fn(&str) -> bool,
) -> Result<ResolvedGroup, RoutingError> {
    let prefix = prefix.to_owned();
    if trunks.is_empty() {
        return Err(RoutingError::NoTrunks { prefix });
    }
    if trunks.len() > limits::MAX_TARGETS {
        let count = trunks.len();
        let max = limits::MAX_TARGETS;
        return Err(RoutingError::TooManyTrunks { prefix, count, max });
    }
    match trunks.iter().find(|trunk| !exists(trunk)) {
        Some(trunk) => Err(RoutingError::UnknownTrunk { prefix, trunk: trunk.clone() }),
        None => Ok(ResolvedGroup::in_order(trunks)),
    }
}

#[cfg(test)]
mod tests;
