//! Trunk selection for one call: which trunks of the route are usable, and in which order they are
//! tried.
//!
//! The engine that admits the call selects once and stores the result in the admission. Neither
//! apply nor a successor selects again.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;

use holdline_deck::Price;
use holdline_model::{Cause, EndReason, Millis, Name, Target, limits};
use holdline_sip::message::Message;
use rand::SeedableRng as _;
use rand_xoshiro::SplitMix64;

use super::order::{PolicyMemory, TrunkCandidate};
use super::outbound::Exclusion;
use super::parameters::{self, Author};
use super::{
    FoundRoute, HashOver, Policy, ResolvedGroup, ResolvedMember, Routing, ServerSelection, Trunk,
    WhenDown,
};
use crate::sips::{as_dialled, secured};
use crate::trunks::{TrunkState, TrunksView};
use crate::{CallOrigin, Names};

/// The call for which trunks are selected.
#[derive(Clone, Copy, Debug)]
pub struct TrunkRequest<'a> {
    pub uri: &'a str,
    /// The caller's Call-ID.
    pub call_id: &'a str,
    /// The caller's INVITE, if it is still known.
    pub invite: Option<&'a Message>,
    /// Source address of the call.
    pub source: IpAddr,
    /// Our address for the outbound leg.
    pub local: SocketAddr,
    /// Whether this is an emergency call, as decided by [`Routing::screen`].
    pub is_emergency: bool,
    /// The call's origin, with the calling number after the inbound rules.
    pub origin: CallOrigin<'a>,
}

/// The result of trunk selection.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum TrunkChoice {
    /// The targets in failover order. Never empty.
    Targets(Vec<Target>),
    /// No route that the caller may take matches the number.
    NoRoute,
    /// The call is to a `sips:` URI, and the route has no TLS trunk.
    NotSecure,
    /// All trunks are down or disabled, and none is to be tried anyway.
    AllDown {
        /// Time of the earliest trial call, if known.
        until: Option<Millis>,
    },
    /// All trunks are excluded by their rate decks or caller ID rules.
    Rejected(Cause),
}

/// Selects trunks for calls, and keeps the load-balancing state between them.
#[derive(Clone, Debug)]
pub struct Selector {
    seed: u64,
    pub(super) view: Arc<TrunksView>,
    /// Trunks that get no calls, even if `view` does not show that yet.
    excluded: BTreeSet<Name>,
    /// Calls assigned to each trunk since the view was published.
    given: BTreeMap<Name, u64>,
    /// Policy state by group and tier. Its size is bounded by the configuration.
    turns: BTreeMap<(Option<usize>, usize), PolicyMemory>,
    /// Randomizes the order of SRV targets.
    rng: SplitMix64,
}

/// The eligible trunks of a call, split by health.
#[derive(Debug, Default)]
struct SortedTrunks<'a> {
    /// In failover order.
    usable: Vec<&'a Trunk>,
    /// Tried only for emergency calls, or if no trunk is usable.
    down: Vec<&'a Trunk>,
    /// Time of the earliest trial call among the trunks that are down.
    until: Option<Millis>,
}

impl Selector {
    /// Creates a selector that considers all trunks up. `seed` sets the start of its rotations.
    #[must_use]
    pub fn new(seed: u64) -> Self {
        let view = Arc::default();
        let rng = SplitMix64::seed_from_u64(seed.rotate_left(32));
        Self {
            seed,
            view,
            excluded: BTreeSet::new(),
            given: BTreeMap::new(),
            turns: BTreeMap::new(),
            rng,
        }
    }

    /// Replaces the trunk health used for selection.
    pub fn set_view(&mut self, view: Arc<TrunksView>) {
        self.view = view;
        self.given.clear();
    }

    /// Sets the trunks that are disabled or unusable. The view follows later, and is empty at startup.
    pub fn set_excluded(&mut self, trunks: BTreeSet<Name>) {
        self.excluded = trunks;
    }

    /// Returns true if the trunk is disabled or unusable, and so gets not even emergency calls.
    pub fn is_excluded(&self, trunk: &Name) -> bool {
        let state = self.view.trunks.get(trunk).map(|health| &health.state);
        matches!(state, Some(TrunkState::Disabled | TrunkState::Unusable(_)))
            || self.excluded.contains(trunk)
    }

    /// Returns true if the trunk is down, and not due for a trial call.
    pub fn is_down(&self, trunk: &Name) -> bool {
        match self.view.trunks.get(trunk).map(|health| &health.state) {
            Some(TrunkState::Down { .. }) => true,
            Some(TrunkState::Recovering(trials)) => !trials.has_any(),
            None | Some(TrunkState::Up | TrunkState::Disabled | TrunkState::Unusable(_)) => false,
        }
    }

    /// Resets the load-balancing state. Call this when the routes change.
    pub fn forget_turns(&mut self) {
        self.turns.clear();
    }

    /// Selects the targets for a call.
    pub fn choose(
        &mut self,
        routing: &Routing,
        names: &dyn Names,
        request: &TrunkRequest<'_>,
    ) -> TrunkChoice {
        let Some((found, dialled)) = routing.find(request.uri, &request.origin) else {
            return TrunkChoice::NoRoute;
        };
        let number = request.origin.routing_number(dialled.number());
        let is_emergency = request.is_emergency;
        let usable = match self.trunks(routing, found, &number, request) {
            Ok(usable) => usable,
            Err(rejection) => return rejection,
        };
        if let Some(first) = usable.first() {
            *self.given.entry(first.name.clone()).or_default() += 1;
        }
        let author = match routing.is_network(request.origin.trunk) {
            _ if is_emergency => Author::Emergency,
            true => Author::Network,
            false => Author::Subscriber,
        };
        let [of_user, of_uri] = parameters::for_trunk(request.uri, author);
        let user = dialled.with_parameters(found.route.strip, &of_user);
        let mut targets = self.group_targets(found.group, &usable, &user, &number, request, names);
        targets.iter_mut().for_each(|target| target.uri.push_str(&of_uri));
        // An emergency number is not an E.164 number, so a deck's prefixes do not apply to it.
        for target in targets.iter_mut().filter(|_| !is_emergency) {
            target.cost = routing.cost_rate(&target.trunk, &number, &request.origin);
        }
        for target in targets.iter_mut().filter(|_| routing.has_rules()) {
            routing.translate(found.route, target, request);
        }
        if targets.is_empty() {
            // All trunks are disabled, or their host names are unresolved.
            return TrunkChoice::AllDown { until: None };
        }
        // An emergency call to a `sips:` URI may use an insecure trunk rather than fail.
        let mut targets = if is_emergency { targets } else { secured(request.uri, targets) };
        for target in targets.iter_mut().filter(|target| target.flow.transport.is_secure()) {
            target.uri = as_dialled(request.uri, &target.uri).into_owned();
        }
        if targets.is_empty() { TrunkChoice::NotSecure } else { TrunkChoice::Targets(targets) }
    }

    /// Returns the targets for the mailbox of a tenant's user, in the order of the configuration.
    pub fn voicemail(
        &mut self,
        routing: &Routing,
        names: &dyn Names,
        tenant: &str,
        user: &str,
        local: SocketAddr,
    ) -> Vec<Target> {
        let mut trunks = routing.voicemail_servers(tenant);
        trunks.retain(|trunk| !self.is_excluded(&trunk.name));
        self.targets(&trunks, user, local, names)
    }

    /// Returns the addresses of a SIPREC recorder as targets.
    pub fn recorder(&mut self, trunk: &Trunk, names: &dyn Names, local: SocketAddr) -> Vec<Target> {
        if self.is_excluded(&trunk.name) {
            return Vec::new();
        }
        self.targets(&[trunk], "srs", local, names)
    }

    /// Returns the first address of a trunk as a target for a Request-URI that is to stay as it is.
    pub fn target_at(
        &mut self,
        trunk: &Trunk,
        names: &dyn Names,
        uri: &str,
        local: SocketAddr,
    ) -> Option<Target> {
        let first = secured(uri, self.targets(&[trunk], "", local, names)).into_iter().next()?;
        (!self.is_excluded(&trunk.name)).then(|| Target { uri: uri.to_owned(), ..first })
    }

    /// Returns the route's trunks in failover order, or the reason why there are none.
    pub(super) fn trunks<'a>(
        &mut self,
        routing: &'a Routing,
        found: FoundRoute<'_>,
        number: &str,
        request: &TrunkRequest<'_>,
    ) -> Result<Vec<&'a Trunk>, TrunkChoice> {
        let is_emergency = request.is_emergency;
        let exclusion = |trunk: &Trunk| routing.exclusion(found.route, trunk, number, request);
        let mut members = routing.members(found.group);
        // If all trunks are excluded, report the reason of the one that passed the most checks.
        match members.try_fold(Exclusion::Reach, |why, trunk| Some(why.max(exclusion(trunk)?))) {
            None => {}
            Some(Exclusion::Reach | Exclusion::Ambiguous) => return Err(TrunkChoice::NoRoute),
            Some(Exclusion::TwoPrices) => {
                let text = match routing.country_of(&request.origin) {
                    Some(_) => "the dial plan: the number needs its area code or its prefix",
                    None => {
                        "the dial plan: the number may be national or international, so set `country`"
                    }
                };
                return Err(TrunkChoice::Rejected(EndReason::Barred.cause_with(484, text)));
            }
            Some(Exclusion::Premium) => {
                let text = "default: satellite and foreign premium numbers need `allow_premium`";
                return Err(TrunkChoice::Rejected(EndReason::Barred.cause_with(403, text)));
            }
            Some(Exclusion::Barred) => {
                let cause = routing
                    .members(found.group)
                    .find_map(|trunk| routing.barred_as_sent(found.route, trunk, request));
                return Err(cause.map_or(TrunkChoice::NoRoute, TrunkChoice::Rejected));
            }
            Some(Exclusion::NoRate | Exclusion::Rewritten) => {
                return Err(TrunkChoice::Rejected(EndReason::NoRate.cause(404)));
            }
            Some(Exclusion::Blocked) => {
                return Err(TrunkChoice::Rejected(EndReason::BlockedByDeck.cause(403)));
            }
            Some(Exclusion::Loss) => {
                return Err(TrunkChoice::Rejected(EndReason::Unprofitable.cause(503)));
            }
            Some(Exclusion::CallerId) => {
                let cause = EndReason::NoTrunkForCallerId.cause_with(403, request.origin.caller);
                return Err(TrunkChoice::Rejected(cause));
            }
        }
        let reaches = |trunk: &Trunk| exclusion(trunk).is_none();
        let SortedTrunks { mut usable, down, until } =
            self.sort(routing, found, number, request, &reaches);
        if usable.is_empty() && !is_emergency && found.group.when_down == WhenDown::Reject {
            return Err(TrunkChoice::AllDown { until });
        }
        if usable.is_empty() || is_emergency {
            usable.extend(down);
        }
        Ok(usable)
    }

    /// Returns the eligible members of a group in failover order, with those that are down last.
    pub(super) fn members_for<'a>(
        &mut self,
        routing: &'a Routing,
        found: FoundRoute<'_>,
        number: &str,
        request: &TrunkRequest<'_>,
        is_eligible: &dyn Fn(&Trunk) -> bool,
    ) -> Vec<&'a Trunk> {
        let SortedTrunks { usable, down, .. } =
            self.sort(routing, found, number, request, is_eligible);
        if let Some(first) = usable.first() {
            *self.given.entry(first.name.clone()).or_default() += 1;
        }
        [usable, down].concat()
    }

    fn targets(
        &mut self,
        trunks: &[&Trunk],
        user: &str,
        local: SocketAddr,
        names: &dyn Names,
    ) -> Vec<Target> {
        let avoid = Some(&self.view.avoid);
        expand(
            trunks,
            user,
            local,
            ServerSelection { avoid, ..ServerSelection::new(names, &mut self.rng) },
        )
    }

    /// Like [`Self::targets`], for members of a group. Its hash and its drained servers also apply to
    /// the addresses of a host name.
    pub(super) fn group_targets(
        &mut self,
        group: &ResolvedGroup,
        trunks: &[&Trunk],
        user: &str,
        number: &str,
        request: &TrunkRequest<'_>,
        names: &dyn Names,
    ) -> Vec<Target> {
        let key = key(group, request, number);
        let selection = ServerSelection {
            avoid: Some(&self.view.avoid),
            drained: if request.is_emergency { &[] } else { &group.drained },
            key: key.as_deref(),
            ..ServerSelection::new(names, &mut self.rng)
        };
        expand(trunks, user, request.local, selection)
    }

    fn sort<'a>(
        &mut self,
        routing: &'a Routing,
        found: FoundRoute<'_>,
        number: &str,
        request: &TrunkRequest<'_>,
        is_eligible: &dyn Fn(&Trunk) -> bool,
    ) -> SortedTrunks<'a> {
        let key = key(found.group, request, number).unwrap_or_default();
        let reaches = |trunk: &Trunk| {
            is_eligible(trunk) && (request.is_emergency || !found.group.has_drained_member(trunk))
        };
        let by_cost = found.group.policy == Policy::LeastCost;
        let cost = |member: &ResolvedMember| {
            by_cost.then(|| routing.cost(member, number, &request.origin))?
        };
        let mut sorted = SortedTrunks::default();
        for (tier, members) in found.group.tiers.iter().enumerate() {
            let (mut usable, mut down) =
                self.candidates(routing, members, &reaches, &cost, &mut sorted);
            let seed = self.seed;
            let turn = self.turns.entry((found.index, tier));
            let turn = turn.or_insert_with(|| PolicyMemory::starting(seed));
            let trunk_at = |candidate: &TrunkCandidate<'_>| {
                members.get(candidate.position).and_then(|member| routing.trunk(&member.trunk))
            };
            // If no trunk is usable, those that are down may be tried anyway, in policy order.
            let ordered = if usable.is_empty() { &mut down } else { &mut usable };
            turn.order(found.group.policy, &key, ordered);
            sorted.usable.extend(usable.iter().filter_map(trunk_at));
            sorted.down.extend(down.iter().filter_map(trunk_at));
        }
        sorted
    }

    /// Splits the members of a tier into usable trunks and trunks that are down.
    fn candidates<'a>(
        &self,
        routing: &'a Routing,
        members: &[ResolvedMember],
        reaches: &dyn Fn(&Trunk) -> bool,
        cost: &dyn Fn(&ResolvedMember) -> Option<Price>,
        sorted: &mut SortedTrunks<'a>,
    ) -> (Vec<TrunkCandidate<'a>>, Vec<TrunkCandidate<'a>>) {
        let mut usable = Vec::new();
        let mut down = Vec::new();
        for (position, member) in members.iter().enumerate() {
            let trunk = routing.trunk(&member.trunk).filter(|trunk| reaches(trunk));
            let Some(trunk) = trunk.filter(|trunk| !self.is_excluded(&trunk.name)) else {
                continue;
            };
            let health = self.view.trunks.get(&trunk.name);
            let given = self.given.get(&trunk.name).copied().unwrap_or(0);
            let candidate = TrunkCandidate {
                position,
                name: trunk.name.as_str(),
                weight: member.weight,
                calls: health.map_or(0, |health| health.calls).saturating_add(given),
                latency_ms: health.and_then(|health| health.latency_ms),
                cost: cost(member),
                quality: health.and_then(|health| health.quality),
            };
            match health.map(|health| &health.state) {
                None | Some(TrunkState::Up) => usable.push(candidate),
                Some(TrunkState::Recovering(trials)) if trials.has_any() => usable.push(candidate),
                Some(TrunkState::Recovering(_)) => down.push(candidate),
                Some(TrunkState::Down { until }) => {
                    sorted.until = [sorted.until, *until].into_iter().flatten().min();
                    down.push(candidate);
                }
                Some(TrunkState::Disabled | TrunkState::Unusable(_)) => {}
            }
        }
        (usable, down)
    }
}

/// Expands trunks into targets. The targets per trunk are limited, so that a trunk with many
/// addresses cannot displace the others.
fn expand(
    trunks: &[&Trunk],
    user: &str,
    local: SocketAddr,
    mut selection: ServerSelection<'_>,
) -> Vec<Target> {
    let each = (limits::MAX_TARGETS / trunks.len().max(1)).clamp(1, MAX_TARGETS_OF_TRUNK);
    let targets = trunks.iter().flat_map(|trunk| trunk.targets(user, local, &mut selection, each));
    targets.take(limits::MAX_TARGETS).collect()
}

/// Returns the key of a call, if its group places calls by hash.
fn key(group: &ResolvedGroup, request: &TrunkRequest<'_>, number: &str) -> Option<Vec<u8>> {
    let Policy::Hash(over) = group.policy else { return None };
    let call_id = request.call_id.as_bytes();
    Some(match over {
        HashOver::CallId => call_id.to_vec(),
        HashOver::Source => request.source.to_canonical().to_string().into_bytes(),
        HashOver::User => number.as_bytes().to_vec(),
        HashOver::Header => {
            let value = request.invite.and_then(|invite| invite.header_named(&group.hash_header));
            value.unwrap_or(call_id).to_vec()
        }
    })
}

/// Maximum number of addresses of one trunk that a call tries.
const MAX_TARGETS_OF_TRUNK: usize = 8;

#[cfg(test)]
mod tests;
