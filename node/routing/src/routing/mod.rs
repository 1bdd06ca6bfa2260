//! The routing table: identifies a call's trunk by its source, and its route by the dialed number.
//!
//! A `Routing` is immutable; each configuration version builds a new one. It performs no DNS
//! queries and reads resolved addresses from [`Names`]. It determines which trunks serve a number,
//! and a [`Selector`] orders them for each call by their health.
//!
//! Invariant: every trunk that a route or group refers to exists.

pub(crate) mod account;
mod application;
mod as_sent;
mod cost;
mod delivery;
mod destination;
mod dialled;
mod emergency;
mod error;
mod explain;
mod group;
mod inbound;
mod media;
mod order;
mod outbound;
mod parameters;
mod policy;
mod portability;
mod reach;
mod route;
mod sale;
mod select;
mod test_call;
mod trunk;

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::net::SocketAddr;
use std::sync::Arc;

use dialled::Dialled;
use emergency::is_sos;
use holdline_model::media::MediaPolicy;
use holdline_model::{CallRecord, DialedNumber, Name, Target, Transport, TrunkTerms, limits};
use holdline_sip::digest::Credentials;
use rand::SeedableRng as _;
use rand_xoshiro::SplitMix64;

use crate::sender::Sender;
use crate::{Barring, CallOrigin, Names, RouteBy, RoutedNumbers, Rules, TrunkAddress};

pub use account::{AccountHeader, TrunkAccount};
pub use application::ApplicationRoute;
pub use cost::RateDeck;
pub use delivery::Forward;
pub use destination::Destination;
pub use emergency::EMERGENCY_NUMBERS;
pub use error::RoutingError;
pub use group::{GroupMember, HashOver, Policy, TrunkGroup, WhenDown};
pub use holdline_model::{Cidr, DialogKeepalive, InvalidCidr, Trust};
pub use inbound::{InboundCall, ScreenedCall, is_extension};
pub use policy::{
    DiversionPolicy, PeerSecret, RedirectPolicy, ReferPolicy, TrunkAuth, TrunkCredentials,
    TrunkPolicy, TrunkSecret,
};
pub use portability::with_portability;
pub use route::Route;
pub use sale::{SaleRequest, SellTerms, UnpricedPolicy};
pub use select::{Selector, TrunkChoice, TrunkRequest};
pub(crate) use trunk::ServerSelection;
pub use trunk::{Trunk, TrunkProxy, TrunkRole};

pub use dialled::with_number;
pub use holdline_model::plain;
pub use parameters::{Author, for_to_header, relayed_parameters, with_user_phone};

/// All trunks, trunk groups and routes of one configuration version.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Routing {
    trunks: Vec<Trunk>,
    /// Indexes into `trunks`, by name.
    by_name: BTreeMap<String, usize>,
    /// The configured groups, followed by one implicit group for each route that has none, and
    /// then one for each trunk.
    groups: Vec<ResolvedGroup>,
    /// Longest prefix first.
    routes: Vec<ResolvedRoute>,
    /// Indexes into `routes`, by prefix.
    by_prefix: BTreeMap<String, Vec<usize>>,
    routed_numbers: RoutedNumbers,
    /// The tenant of each domain that has one.
    domain_tenants: BTreeMap<String, Name>,
    /// The route of the calls that go directly to a trunk. It has no rules.
    direct: Route,
    applications: BTreeMap<Name, ApplicationRoute>,
    barrings: Vec<Barring>,
    emergency_numbers: Vec<String>,
    /// Inbound rules for calls from local users, by tenant.
    user_rules: BTreeMap<Name, Rules>,
    /// Whether any trunk or route has rules.
    has_rules: bool,
    version: u64,
    /// Rate decks by trunk name.
    decks: BTreeMap<Name, RateDeck>,
    /// Sell decks by tenant name.
    sell_terms: BTreeMap<String, SellTerms>,
    /// The media settings of local users, by domain.
    domain_media: BTreeMap<String, Arc<MediaPolicy>>,
    /// The media settings of a trunk or domain that is not configured.
    default_media: Arc<MediaPolicy>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
struct ResolvedRoute {
    route: Route,
    /// Index into `groups`.
    group: usize,
}

#[derive(Clone, Debug, PartialEq, Eq)]
struct ResolvedGroup {
    policy: Policy,
    when_down: WhenDown,
    /// Members grouped by priority, most preferred first.
    tiers: Vec<Vec<ResolvedMember>>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct ResolvedMember {
    /// Index into `trunks`.
    trunk: usize,
    weight: u16,
    cost: Option<u64>,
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
        let index = check_trunks(&trunks)?;
        check_sources(&trunks)?;
        let mut names: HashMap<Name, usize> = HashMap::with_capacity(groups.len());
        let mut resolved_groups = Vec::with_capacity(groups.len() + routes.len());
        for group in groups {
            let is_taken = index.contains_key(group.name.as_str());
            if names.insert(group.name.clone(), resolved_groups.len()).is_some() || is_taken {
                return Err(RoutingError::DuplicateGroup { group: group.name });
            }
            resolved_groups.push(resolve_group(group, &index)?);
        }
        let mut resolved: Vec<ResolvedRoute> = Vec::with_capacity(routes.len());
        let mut ids = BTreeSet::new();
        for route in routes {
            if !ids.insert(route.id().to_owned()) {
                return Err(RoutingError::DuplicateRoute { prefix: route.id().to_owned() });
            }
            resolved.push(resolve_route(route, &index, &names, &mut resolved_groups)?);
        }
        for trunk in &trunks {
            resolved_groups.push(group_of_route("", vec![trunk.name.clone()], &index)?);
        }
        resolved.sort_by(|ResolvedRoute { route: a, .. }, ResolvedRoute { route: b, .. }| {
            (b.prefix.len(), &a.prefix, a.rank()).cmp(&(a.prefix.len(), &b.prefix, b.rank()))
        });
        let mut by_prefix: BTreeMap<String, Vec<usize>> = BTreeMap::new();
        for (position, ResolvedRoute { route, .. }) in resolved.iter().enumerate() {
            by_prefix.entry(route.prefix.clone()).or_default().push(position);
        }
        let of_trunks =
            trunks.iter().flat_map(|trunk| [&trunk.policy.inbound, &trunk.policy.outbound]);
        let has_rules = of_trunks
            .chain(resolved.iter().map(|resolved| &resolved.route.rules))
            .any(|rules| rules != Rules::NONE);
        let by_name = trunks.iter().map(|trunk| trunk.name.as_str().to_owned()).zip(0..).collect();
        let routing = Self {
            trunks: trunks.into_iter().map(media::with_source_networks).collect(),
            by_name,
            groups: resolved_groups,
            routes: resolved,
            by_prefix,
            direct: Route { name: Some("(number table)".into()), ..Route::default() },
            has_rules,
            ..Self::default()
        };
        Ok(routing.with_routed_numbers())
    }

    /// Sets the barring rules. The first rule that matches a call rejects it.
    #[must_use]
    pub fn with_barrings(self, barrings: Vec<Barring>) -> Self {
        Self { barrings, ..self }
    }

    /// Sets the inbound rules for calls from each tenant's users.
    #[must_use]
    pub fn with_user_rules(self, rules: impl IntoIterator<Item = (Name, Rules)>) -> Self {
        let user_rules = rules.into_iter().filter(|(_, rules)| rules != Rules::NONE).collect();
        Self { user_rules, ..self }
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

    /// Returns true if any rule or barring is configured.
    #[must_use]
    pub fn has_rules(&self) -> bool {
        self.has_rules || !self.barrings.is_empty() || !self.user_rules.is_empty()
    }

    /// Returns the trunks in configuration order.
    #[must_use]
    pub fn trunks(&self) -> &[Trunk] {
        &self.trunks
    }

    /// Returns the trunk with this name.
    #[must_use]
    pub fn trunk(&self, name: &Name) -> Option<&Trunk> {
        self.named(name)
    }

    fn named(&self, name: &str) -> Option<&Trunk> {
        self.trunks.get(*self.by_name.get(name)?)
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

    /// Returns the trunk whose destination is this transport and address.
    pub fn at(&self, transport: Transport, address: SocketAddr) -> Option<&Trunk> {
        let mut trunks = self.trunks.iter();
        trunks.find(|trunk| {
            trunk.transport == transport && trunk.address == TrunkAddress::Socket(address)
        })
    }

    /// Returns the trunks that are identified by digest credentials alone, from any source.
    pub fn known_by_digest(&self) -> impl Iterator<Item = (&Trunk, &PeerSecret)> {
        let alone = |proof: &TrunkAuth| !proof.by_source && proof.by_certificate.is_none();
        let trunks = self.trunks.iter().filter(move |trunk| alone(&trunk.policy.proof));
        trunks.filter_map(|trunk| Some((trunk, trunk.policy.proof.by_digest.as_ref()?)))
    }

    /// Returns the trunks whose source addresses or certificate match a sender best. A certificate
    /// match takes precedence, followed by the longest matching CIDR prefix and then the port. There
    /// are several if technical prefixes or credentials distinguish them.
    pub fn sources(&self, sender: &Sender, names: &dyn Names) -> Vec<&Trunk> {
        let mut best = None;
        let mut trunks = Vec::new();
        for trunk in &self.trunks {
            let claim = trunk.claims(sender, names);
            if claim > best {
                best = claim;
                trunks.clear();
            }
            trunks.extend((claim.is_some() && claim == best).then_some(trunk));
        }
        trunks
    }

    /// Returns one of the [`Routing::sources`] of a sender, preferably one without a technical prefix.
    #[must_use]
    pub fn source(&self, sender: &Sender, names: &dyn Names) -> Option<&Trunk> {
        self.sources(sender, names).into_iter().min_by_key(|trunk| trunk.policy.tech_prefix.len())
    }

    /// Returns the trunk that a request for `uri` belongs to by its sender and technical prefix.
    #[must_use]
    pub fn source_of(&self, sender: &Sender, names: &dyn Names, uri: &str) -> Option<&Trunk> {
        let claims = self.trunks.iter().filter_map(|trunk| {
            let claim = trunk.claims(sender, names)?;
            let length = trunk.policy.tech_prefix.len();
            let is_dialed = length == 0 || trunk.without_tech_prefix(uri).is_some();
            is_dialed.then_some(((claim, length), trunk))
        });
        claims.max_by_key(|(claim, _)| *claim).map(|(_, trunk)| trunk)
    }

    /// Returns the trunk that a sender would be if `credentials` for a request to `uri` are valid.
    #[must_use]
    pub fn named_by(
        &self,
        credentials: &Credentials,
        sender: &Sender,
        names: &dyn Names,
        uri: &str,
    ) -> Option<(&Trunk, &PeerSecret)> {
        let named = self.trunks.iter().filter_map(|trunk| {
            let TrunkAuth { by_source, by_certificate, by_digest } = &trunk.policy.proof;
            let logins = [credentials.username.as_str(), credentials.user()];
            let secret =
                by_digest.as_ref().filter(|secret| logins.contains(&secret.username.as_str()))?;
            let claim = trunk.claims(sender, names);
            let is_allowed = claim.is_some() || (!by_source && by_certificate.is_none());
            let prefix = trunk.without_tech_prefix(uri).map(|_| trunk.policy.tech_prefix.len());
            let rank = (claim, prefix, trunk.policy.tech_prefix.is_empty());
            is_allowed.then_some((rank, (trunk, secret)))
        });
        named.max_by_key(|(rank, _)| *rank).map(|(_, found)| found)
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
        let members = found.group.tiers.iter().flatten();
        let user = dialled.stripped(found.route.strip);
        let trunks = members.filter_map(|member| self.trunks.get(member.trunk));
        let mut rng = SplitMix64::seed_from_u64(0);
        let avoid = |_| false;
        let mut draw = ServerSelection { names: &crate::NoNames, avoid: &avoid, rng: &mut rng };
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
        let (route, index) = if let Some(RouteBy::Trunk(name)) = origin.route_by {
            let position = *self.by_name.get(name.as_str())?;
            (&self.direct, self.groups.len() - self.trunks.len() + position)
        } else if let Some(RouteBy::User(_) | RouteBy::Application(_)) = origin.route_by {
            return None;
        } else {
            let found = self.route_of(&origin.routing_number(dialled.number()), origin);
            found
                .filter(|resolved| resolved.route.has_trunks())
                .map(|resolved| (&resolved.route, resolved.group))?
        };
        Some((FoundRoute { index, group: self.groups.get(index)?, route }, dialled))
    }
}

/// A matched route and its trunk group.
#[derive(Clone, Copy, Debug)]
struct FoundRoute<'a> {
    /// Index of the group in `groups`.
    index: usize,
    group: &'a ResolvedGroup,
    route: &'a Route,
}

/// Returns true if the user part of the URI is a phone number rather than a name.
pub fn is_number(request_uri: &str) -> bool {
    Dialled::of(request_uri).is_some_and(|dialled| DialedNumber::new(&dialled.number()).is_number())
}

fn check_trunks(trunks: &[Trunk]) -> Result<HashMap<&str, usize>, RoutingError> {
    let mut index = HashMap::with_capacity(trunks.len());
    for (position, trunk) in trunks.iter().enumerate() {
        if trunk.name.is_empty() {
            return Err(RoutingError::UnnamedTrunk { address: trunk.address.to_string() });
        }
        let proxy = trunk.proxy.as_ref().map(|proxy| &proxy.address);
        for address in [Some(&trunk.address), proxy].into_iter().flatten() {
            if let TrunkAddress::Socket(address) = *address
                && (address.port() == 0 || address.ip().is_unspecified())
            {
                return Err(RoutingError::UnusableAddress { trunk: trunk.name.clone(), address });
            }
        }
        if index.insert(trunk.name.as_str(), position).is_some() {
            return Err(RoutingError::DuplicateTrunk { trunk: trunk.name.clone() });
        }
    }
    Ok(index)
}

/// Checks that every request maps to one trunk. Source prefixes may nest (the longest wins), but may
/// be equal only if certificates, ports, technical prefixes or user names distinguish the trunks.
/// Trunks that are not identified by source need different domains or user names.
fn check_sources(trunks: &[Trunk]) -> Result<(), RoutingError> {
    let mut seen: HashMap<_, Vec<(&Name, Option<&str>)>> = HashMap::new();
    // The requests of an account name it.
    for trunk in trunks.iter().filter(|trunk| trunk.policy.account.is_none()) {
        let TrunkAuth { by_source, by_certificate, by_digest } = &trunk.policy.proof;
        // A pinned certificate is the same whatever name the trunk has.
        let domain = by_certificate.as_ref().map(|policy| {
            (
                policy.name.as_deref().filter(|_| policy.fingerprints.is_empty()),
                &policy.ca,
                &policy.fingerprints,
            )
        });
        let username = by_digest.as_ref().map(|secret| secret.username.as_str());
        let implied = match trunk.proxy.as_ref().map_or(&trunk.address, |proxy| &proxy.address) {
            TrunkAddress::Socket(address) => Some(Cidr::host(address.ip().to_canonical())),
            // The addresses of a host name are not known yet.
            TrunkAddress::Name(_) => None,
        };
        let implied = implied.filter(|_| trunk.sources.is_empty());
        let mut sources = Vec::new();
        for block in trunk.sources.iter().chain(&implied).filter(|_| *by_source) {
            // Port 0 stands for any port.
            let any = trunk.ports_of(*block).next().is_none().then_some(0);
            sources.extend(trunk.ports_of(*block).chain(any).map(|port| Some((*block, port))));
        }
        sources.extend((!by_source && (domain.is_some() || username.is_some())).then_some(None));
        for source in sources {
            let others = seen.entry((domain, source, &trunk.policy.tech_prefix)).or_default();
            let rival = others.iter().find(|(name, other)| {
                **name != trunk.name && username.zip(*other).is_none_or(|(one, two)| one == two)
            });
            if let Some((first, _)) = rival {
                let first = (*first).clone();
                let second = trunk.name.clone();
                return Err(match (source, domain) {
                    (Some((block, _)), _) => RoutingError::SharedSource { first, second, block },
                    (None, Some((name, ..))) => {
                        let domain = name.unwrap_or("one fingerprint").to_owned();
                        RoutingError::SharedCertificate { first, second, domain }
                    }
                    (None, None) => RoutingError::SharedLogin { first, second },
                });
            }
            others.push((&trunk.name, username));
        }
    }
    Ok(())
}

fn resolve_group(
    group: TrunkGroup,
    index: &HashMap<&str, usize>,
) -> Result<ResolvedGroup, RoutingError> {
    let TrunkGroup { name, policy, mut members, when_down } = group;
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
        let Some(trunk) = index.get(member.trunk.as_str()).copied() else {
            return Err(RoutingError::UnknownMember { group: name, trunk: member.trunk.clone() });
        };
        if members.iter().take(position).any(|other| other.trunk == member.trunk) {
            return Err(RoutingError::DuplicateMember { group: name, trunk: member.trunk.clone() });
        }
        if priority.replace(member.priority) != Some(member.priority) {
            tiers.push(Vec::new());
        }
        if let Some(tier) = tiers.last_mut() {
            tier.push(ResolvedMember { trunk, weight: member.weight.get(), cost: member.cost });
        }
    }
    Ok(ResolvedGroup { policy, when_down, tiers })
}

fn resolve_route(
    route: Route,
    index: &HashMap<&str, usize>,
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
            let policy = Policy::InOrder;
            let when_down = WhenDown::Try;
            groups.push(ResolvedGroup { policy, when_down, tiers: Vec::new() });
            groups.len().saturating_sub(1)
        }
        None => {
            groups.push(group_of_route(&prefix, trunks, index)?);
            groups.len().saturating_sub(1)
        }
    };
    Ok(ResolvedRoute { route, group })
}

/// Builds the implicit group of a route that lists trunks. They are tried in order.
fn group_of_route(
    prefix: &str,
    trunks: Vec<Name>,
    index: &HashMap<&str, usize>,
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
    let mut tier = Vec::with_capacity(trunks.len());
    for trunk in trunks {
        match index.get(trunk.as_str()) {
            Some(position) => tier.push(ResolvedMember { trunk: *position, weight: 1, cost: None }),
            None => return Err(RoutingError::UnknownTrunk { prefix, trunk }),
        }
    }
    Ok(ResolvedGroup { policy: Policy::InOrder, when_down: WhenDown::Try, tiers: vec![tier] })
}

#[cfg(test)]
mod tests;
