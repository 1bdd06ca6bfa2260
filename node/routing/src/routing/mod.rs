//! Routing: whose a call is by its source address, and where it goes by its dialled number.
//!
//! A value made from configuration and never changed; a new configuration is a new `Routing`. It
//! does not read configuration (that is `node`) and does not ask where names lead: [`Names`] knows.
//! It says which trunks serve a number; in which order they are tried for one call is the choice of
//! a [`Selector`], which knows their state.
//!
//! Invariant: every trunk that a route or group names exists, so resolving cannot fail, only find
//! nothing.

mod cost;
mod destination;
mod dialled;
mod error;
mod explain;
mod group;
mod inbound;
mod order;
mod outbound;
mod policy;
mod route;
mod select;
mod test_call;
mod trunk;

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::net::SocketAddr;

use holdline_model::{CallRecord, Name, Target, Transport, TrunkTerms, limits};

pub use cost::TrunkDeck;
pub use destination::Destination;
pub use error::RoutingError;
pub use group::{GroupMember, HashOver, Policy, TrunkGroup, WhenDown};
pub use holdline_model::{AliveCheck, Cidr, InvalidCidr, Trust};
pub use inbound::{InboundCall, ScreenedCall};
pub use policy::{
    PeerSecret, RedirectPolicy, TrunkCredentials, TrunkPolicy, TrunkProof, TrunkSecret,
};
pub use route::Route;
pub use select::{Selector, TrunkChoice, TrunkRequest};
pub(crate) use trunk::PlaceDraw;
pub use trunk::{Trunk, TrunkAddress, TrunkProxy};

use crate::dice::Dice;
use crate::sender::Sender;
use crate::{Barring, CallOrigin, Names, Rules};
use dialled::Dialled;
pub use dialled::{plain, with_number};

/// All trunks, groups and routes.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Routing {
    trunks: Vec<Trunk>,
    /// The configured groups, then those that routes with trunks of their own amount to.
    groups: Vec<ResolvedGroup>,
    /// Longest prefix first.
    routes: Vec<ResolvedRoute>,
    /// Their places, by prefix.
    by_prefix: BTreeMap<String, Vec<usize>>,
    barrings: Vec<Barring>,
    /// For the calls of users, by tenant.
    user_rules: BTreeMap<Name, Rules>,
    /// A trunk or a route has rules.
    has_rules: bool,
    version: u64,
    /// By trunk.
    decks: BTreeMap<Name, TrunkDeck>,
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
    /// Members of the same priority, by priority.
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
    /// Checks trunks and routes against each other.
    ///
    /// # Errors
    /// The first fault found, naming the trunk or the route.
    pub fn new(trunks: Vec<Trunk>, routes: Vec<Route>) -> Result<Self, RoutingError> {
        Self::with_groups(trunks, Vec::new(), routes)
    }

    /// Checks trunks, groups and routes against each other.
    ///
    /// # Errors
    /// The first fault found, naming the trunk, the group or the route.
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
        resolved.sort_by(|ResolvedRoute { route: a, .. }, ResolvedRoute { route: b, .. }| {
            (b.prefix.len(), &a.prefix, a.rank()).cmp(&(a.prefix.len(), &b.prefix, b.rank()))
        });
        let mut by_prefix: BTreeMap<String, Vec<usize>> = BTreeMap::new();
        for (place, ResolvedRoute { route, .. }) in resolved.iter().enumerate() {
            by_prefix.entry(route.prefix.clone()).or_default().push(place);
        }
        let of_trunks = trunks.iter().flat_map(|it| [&it.policy.inbound, &it.policy.outbound]);
        let has_rules =
            of_trunks.chain(resolved.iter().map(|it| &it.route.rules)).any(|it| it != Rules::NONE);
        Ok(Self {
            trunks,
            groups: resolved_groups,
            routes: resolved,
            by_prefix,
            has_rules,
            ..Self::default()
        })
    }

    /// The same with these barrings; the first that is for a call refuses it.
    #[must_use]
    pub fn with_barrings(self, barrings: Vec<Barring>) -> Self {
        Self { barrings, ..self }
    }

    /// The same with inbound rules for the calls of each tenant's users.
    #[must_use]
    pub fn with_user_rules(self, rules: impl IntoIterator<Item = (Name, Rules)>) -> Self {
        let user_rules = rules.into_iter().filter(|(_, rules)| rules != Rules::NONE).collect();
        Self { user_rules, ..self }
    }

    /// The same as this version of the cluster's configuration.
    #[must_use]
    pub fn with_version(self, version: u64) -> Self {
        Self { version, ..self }
    }

    /// Which version of the cluster's configuration it is; 0: a node's own file.
    #[must_use]
    pub const fn version(&self) -> u64 {
        self.version
    }

    /// Whether there is any rule or barring.
    #[must_use]
    pub fn has_rules(&self) -> bool {
        self.has_rules || !self.barrings.is_empty() || !self.user_rules.is_empty()
    }

    /// The trunks, as configured.
    #[must_use]
    pub fn trunks(&self) -> &[Trunk] {
        &self.trunks
    }

    /// The trunk with this name.
    #[must_use]
    pub fn trunk(&self, name: &Name) -> Option<&Trunk> {
        self.trunks.iter().find(|trunk| trunk.name == *name)
    }

    /// What a party of a call is believed and told: a trunk, or users. One that is not configured any more
    /// is a stranger.
    pub fn trust(&self, party: &Name) -> Trust {
        self.trunk(party).map_or(Trust::Outside, |trunk| trunk.policy.trust)
    }

    /// How a party of a call is dealt with: as when the call was admitted, or as now if its record does not say.
    /// `None` for users.
    #[must_use]
    pub fn terms_in(&self, record: &CallRecord, party: &Name) -> Option<TrunkTerms> {
        let mut recorded = record.terms().into_iter().flat_map(|terms| &terms.trunks);
        let recorded = recorded.find(|trunk| trunk.name == *party).cloned();
        recorded.or_else(|| self.trunk(party).map(Trunk::terms))
    }

    /// What a party of a call that was admitted is believed and told.
    #[must_use]
    pub fn trust_in(&self, record: &CallRecord, party: &Name) -> Trust {
        self.terms_in(record, party).map_or(Trust::Outside, |terms| terms.trust)
    }

    /// Whether a party may have another one call a number, by REFER or a redirection: who obeys pays. So users may
    /// have users do so, trunks that are believed trunks, and all those who are inside everybody.
    pub fn may_direct(&self, record: &CallRecord, from: &Name, to: &Name) -> bool {
        match [from, to].map(|party| self.terms_in(record, party).map(|terms| terms.trust)) {
            [Some(Trust::Inside), _] | [_, Some(Trust::Inside)] | [None, None] => true,
            [Some(from), Some(_)] => from != Trust::Outside,
            [None, Some(_)] | [Some(_), None] => false,
        }
    }

    /// Whether routes lead to other trunks, but calls from this one reach none of them.
    #[must_use]
    pub fn is_confined(&self, name: &Name) -> bool {
        let Some(from) = self.trunk(name) else { return false };
        let groups = self.routes.iter().filter_map(|route| self.groups.get(route.group));
        let members = groups.flat_map(|group| group.tiers.iter().flatten());
        let mut others = members
            .filter_map(|member| self.trunks.get(member.trunk))
            .filter(|trunk| trunk.name != from.name)
            .peekable();
        others.peek().is_some() && !others.any(|trunk| from.reaches(&trunk.tenant))
    }

    /// The trunk that is reached at an address.
    pub fn at(&self, transport: Transport, address: SocketAddr) -> Option<&Trunk> {
        let mut trunks = self.trunks.iter();
        trunks.find(|trunk| {
            trunk.transport == transport && trunk.address == TrunkAddress::Socket(address)
        })
    }

    /// The trunks that are known by their password alone, wherever their calls come from.
    pub fn known_by_digest(&self) -> impl Iterator<Item = (&Trunk, &PeerSecret)> {
        let alone = |proof: &TrunkProof| !proof.by_source && proof.by_certificate.is_none();
        let trunks = self.trunks.iter().filter(move |trunk| alone(&trunk.policy.proof));
        trunks.filter_map(|trunk| Some((trunk, trunk.policy.proof.by_digest.as_ref()?)))
    }

    /// The trunk that a sender belongs to: one that its certificate is for before others, and of those
    /// the one with the smallest block around its address.
    #[must_use]
    pub fn source(&self, sender: &Sender, names: &dyn Names) -> Option<&Trunk> {
        let claims =
            self.trunks.iter().filter_map(|trunk| Some((trunk.claims(sender, names)?, trunk)));
        claims.max_by_key(|(claim, _)| *claim).map(|(_, trunk)| trunk)
    }

    /// The number in a URI, as limits look at it: the user part without visual separators, or the whole
    /// URI in lower case if it has none.
    #[must_use]
    pub fn number(uri: &str) -> String {
        let number = Dialled::of(uri).map(|dialled| dialled.number()).unwrap_or_default();
        let mut number = if number.is_empty() { uri.to_ascii_lowercase() } else { number };
        let mut end = number.len().min(limits::MAX_LIMIT_TEXT);
        while !number.is_char_boundary(end) {
            end -= 1;
        }
        number.truncate(end);
        number
    }

    /// Where a call to a Request-URI may go if nothing is known of the trunks, in the order of the
    /// configuration; empty if no route's prefix matches. Trunks with names are left out. `local`: the
    /// address of ours that it leaves from.
    #[must_use]
    pub fn targets(&self, request_uri: &str, local: SocketAddr) -> Vec<Target> {
        let Some((found, dialled)) = self.find(request_uri, &CallOrigin::default()) else {
            return Vec::new();
        };
        let members = found.group.tiers.iter().flatten();
        let user = dialled.stripped(found.route.strip);
        let trunks = members.filter_map(|member| self.trunks.get(member.trunk));
        let (mut dice, avoid) = (Dice::new(0), |_| false);
        let mut draw = PlaceDraw { names: &crate::NoNames, avoid: &avoid, dice: &mut dice };
        let targets = trunks.flat_map(|trunk| trunk.targets(&user, local, &mut draw, 1));
        targets.take(limits::MAX_TARGETS).collect()
    }

    /// The route of a call to a Request-URI.
    #[must_use]
    pub fn route(&self, request_uri: &str, origin: &CallOrigin<'_>) -> Option<&Route> {
        self.find(request_uri, origin).map(|(found, _)| found.route)
    }

    /// The routes whose prefix a number has, in the order in which they are looked at.
    fn routes_of(&self, number: &str) -> impl Iterator<Item = &ResolvedRoute> {
        let longest = self.routes.first().map_or(0, |first| first.route.prefix.len());
        let heads = (0..=longest.min(number.len())).rev().filter_map(|end| number.get(..end));
        let places = heads.filter_map(|head| self.by_prefix.get(head)).flatten();
        places.filter_map(|place| self.routes.get(*place))
    }

    fn route_of(&self, number: &str, origin: &CallOrigin<'_>) -> Option<&ResolvedRoute> {
        self.routes_of(number).find(|it| it.route.when.unmet(origin).is_none())
    }

    /// The number that an emergency call without one goes to: one that a route for emergencies serves, if there is one.
    fn sos(&self, origin: &CallOrigin<'_>) -> &str {
        let is_served =
            |number: &&str| self.route_of(number, origin).is_some_and(|it| it.route.emergency);
        let routes = self.routes.iter().filter(|it| it.route.emergency);
        let mut numbers =
            EMERGENCY_NUMBERS.into_iter().chain(routes.map(|it| it.route.prefix.as_str()));
        let [first, ..] = EMERGENCY_NUMBERS;
        numbers.find(is_served).unwrap_or(first)
    }

    fn dialled<'a>(&'a self, request_uri: &'a str, origin: &CallOrigin<'_>) -> Option<Dialled<'a>> {
        if is_sos(request_uri) {
            Some(Dialled { user: self.sos(origin) })
        } else {
            Dialled::of(request_uri)
        }
    }

    /// The route of a Request-URI, and the number taken out of it.
    fn find<'a: 'b, 'b>(
        &'a self,
        request_uri: &'b str,
        origin: &CallOrigin<'_>,
    ) -> Option<(FoundRoute<'a>, Dialled<'b>)> {
        let dialled = self.dialled(request_uri, origin)?;
        let ResolvedRoute { route, group: index } = self.route_of(&dialled.number(), origin)?;
        Some((FoundRoute { index: *index, group: self.groups.get(*index)?, route }, dialled))
    }
}

/// Whether a Request-URI is the service URN of emergency calls, or one below it (RFC 5031): what phones send that know
/// no number for where they are.
fn is_sos(request_uri: &str) -> bool {
    let (head, rest) = request_uri.split_at_checked(SOS.len()).unwrap_or_default();
    head.eq_ignore_ascii_case(SOS) && (rest.is_empty() || rest.starts_with(['.', ';']))
}

const SOS: &str = "urn:service:sos";

/// What is dialled in an emergency, the widest spread first.
const EMERGENCY_NUMBERS: [&str; 2] = ["112", "911"];

/// What a route leads to.
#[derive(Clone, Copy, Debug)]
struct FoundRoute<'a> {
    /// Of the group, in `groups`.
    index: usize,
    group: &'a ResolvedGroup,
    route: &'a Route,
}

/// Whether what is dialled is a number rather than a name.
pub fn is_number(request_uri: &str) -> bool {
    let is_digit = |byte: u8| byte.is_ascii_digit() || matches!(byte, b'*' | b'#');
    Dialled::of(request_uri).is_some_and(|dialled| {
        let number = dialled.number();
        let digits = number.strip_prefix('+').unwrap_or(&number);
        !digits.is_empty() && digits.bytes().all(is_digit)
    })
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

/// Two trunks may nest their blocks (the smaller one wins), but not share one, unless certificates tell
/// them apart; nor may they share a certificate that is all they are known by.
fn check_sources(trunks: &[Trunk]) -> Result<(), RoutingError> {
    let mut seen: HashMap<(Option<&str>, Cidr), &Name> = HashMap::new();
    let mut certificates: HashMap<&str, &Name> = HashMap::new();
    for trunk in trunks {
        let domain = trunk.policy.proof.by_certificate.as_deref();
        if !trunk.policy.proof.by_source {
            let Some(domain) = domain else { continue };
            if let Some(first) = certificates.insert(domain, &trunk.name) {
                let (first, second) = (first.clone(), trunk.name.clone());
                let domain = domain.to_owned();
                return Err(RoutingError::SharedCertificate { first, second, domain });
            }
            continue;
        }
        let next = trunk.proxy.as_ref().map_or(&trunk.address, |proxy| &proxy.address);
        let implied = match next {
            TrunkAddress::Socket(address) => Some(Cidr::host(address.ip().to_canonical())),
            // What a name leads to is not known yet.
            TrunkAddress::Name(_) => None,
        };
        let implied = implied.filter(|_| trunk.sources.is_empty());
        for block in trunk.sources.iter().chain(&implied) {
            let Some(first) = seen.insert((domain, *block), &trunk.name) else { continue };
            if *first != trunk.name {
                let (first, second) = (first.clone(), trunk.name.clone());
                return Err(RoutingError::SharedSource { first, second, block: *block });
            }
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
        let (count, max) = (members.len(), TrunkGroup::MAX_MEMBERS);
        return Err(RoutingError::TooManyMembers { group: name, count, max });
    }
    // Stable: members of the same priority stay in the order in which they were written.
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
    let (prefix, trunks, group) = (route.prefix.clone(), route.trunks.clone(), route.group.clone());
    if prefix.contains(['-', '.', '(', ')']) {
        return Err(RoutingError::SeparatorInPrefix { prefix });
    }
    let group = match group {
        Some(group) if trunks.is_empty() => match names.get(&group) {
            Some(position) => *position,
            None => return Err(RoutingError::UnknownGroup { prefix, group }),
        },
        Some(group) => return Err(RoutingError::TrunksAndGroup { prefix, group }),
        None => {
            groups.push(group_of_route(&prefix, trunks, index)?);
            groups.len().saturating_sub(1)
        }
    };
    Ok(ResolvedRoute { route, group })
}

/// A route with trunks of its own: always the first that is usable.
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
        let (count, max) = (trunks.len(), limits::MAX_TARGETS);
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
