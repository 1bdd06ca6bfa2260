//! The choice of trunks for one call: which of a route's trunks are usable, and in which order they
//! are tried. Made once, by the engine that admits the call; the outcome is written into the
//! admission, and neither apply nor a later owner chooses again.

use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;

use holdline_deck::Price;
use holdline_model::{Cause, Millis, Name, Target, limits};

use super::order::{PolicyMemory, TrunkCandidate};
use super::outbound::Exclusion;
use super::{
    FoundRoute, HashOver, PlaceDraw, Policy, ResolvedMember, Routing, Trunk, Trust, WhenDown,
};
use crate::dice::Dice;
use crate::sips::{as_dialled, secured};
use crate::trunks::{TrunkGate, TrunksView};
use crate::{CallOrigin, Names};

/// A call that looks for trunks.
#[derive(Clone, Copy, Debug)]
pub struct TrunkRequest<'a> {
    /// The Request-URI.
    pub uri: &'a str,
    /// The caller's Call-ID.
    pub call_id: &'a str,
    /// Where the call came from.
    pub source: IpAddr,
    /// The address of ours that it leaves from.
    pub local: SocketAddr,
    /// The trunk that it came from; `None`: it is a user's.
    pub from: Option<&'a Trunk>,
    /// It must be tried whatever is known of the trunks: the number is one of emergency. A route can say
    /// so, too.
    pub is_emergency: bool,
    /// Whose it is and when it comes, with the calling number after the inbound rules.
    pub origin: CallOrigin<'a>,
}

/// Where a call goes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum TrunkChoice {
    /// To these, in order; never empty.
    Targets(Vec<Target>),
    /// No route leads to the number.
    NoRoute,
    /// Its route leads to trunks that calls from where it came from do not reach.
    NoTransit,
    /// It is to go over TLS on every hop (`sips:`), and its route leads to no trunk over TLS.
    NotSecure,
    /// No trunk is usable, and the group is not to be tried all the same.
    AllDown {
        /// When the first of them will be tried again, if that is known.
        until: Option<Millis>,
    },
    /// Its route leads to no trunk that takes such a call.
    Refused(Cause),
}

/// Chooses. Remembers whose turn it is, and what it gave to whom since the calls were counted.
#[derive(Clone, Debug)]
pub struct Selector {
    seed: u64,
    pub(super) view: Arc<TrunksView>,
    /// Calls given to trunks since the view was made.
    given: BTreeMap<Name, u64>,
    /// By group and tier. Bounded by the configuration.
    turns: BTreeMap<(usize, usize), PolicyMemory>,
    /// For the order of the addresses that a name leads to.
    dice: Dice,
}

/// Trunks that a call may go to, sorted by whether they work.
#[derive(Debug, Default)]
struct SortedTrunks<'a> {
    /// In the order of trying.
    usable: Vec<&'a Trunk>,
    /// Only for calls that must be tried.
    down: Vec<&'a Trunk>,
    /// When the first of those will be tried again.
    until: Option<Millis>,
}

impl Selector {
    /// One that has heard nothing of the trunks yet. `seed` decides where its turns begin.
    #[must_use]
    pub fn new(seed: u64) -> Self {
        let view = Arc::default();
        let dice = Dice::new(seed.rotate_left(32));
        Self { seed, view, given: BTreeMap::new(), turns: BTreeMap::new(), dice }
    }

    /// Uses what is known of the trunks now.
    pub fn set_view(&mut self, view: Arc<TrunksView>) {
        self.view = view;
        self.given.clear();
    }

    /// Whether an administrator keeps calls from a trunk.
    pub fn is_disabled(&self, trunk: &Name) -> bool {
        let gate = self.view.trunks.get(trunk).map(|health| &health.gate);
        matches!(gate, Some(TrunkGate::Disabled))
    }

    /// Another configuration: its groups have turns of their own.
    pub fn forget_turns(&mut self) {
        self.turns.clear();
    }

    /// Chooses trunks for a call.
    pub fn choose(
        &mut self,
        routing: &Routing,
        names: &dyn Names,
        ask: &TrunkRequest<'_>,
    ) -> TrunkChoice {
        let Some((found, dialled)) = routing.find(ask.uri, &ask.origin) else {
            return TrunkChoice::NoRoute;
        };
        let number = dialled.number();
        let is_emergency = ask.is_emergency || found.route.is_emergency(&number);
        let usable = match self.trunks(routing, found, &number, ask) {
            Ok(usable) => usable,
            Err(refusal) => return refusal,
        };
        if let Some(first) = usable.first() {
            *self.given.entry(first.name.clone()).or_default() += 1;
        }
        let is_believed = ask.from.is_some_and(|from| from.policy.trust != Trust::Outside);
        let strip = found.route.strip;
        let user = if is_believed { dialled.stripped(strip) } else { dialled.as_dialled(strip) };
        let mut targets = self.targets(&usable, &user, ask.local, names);
        for target in targets.iter_mut().filter(|_| routing.has_rules) {
            routing.translate(found.route, target, &number, ask);
        }
        if targets.is_empty() {
            // An administrator disabled all of them, or it is not known where their names lead.
            return TrunkChoice::AllDown { until: None };
        }
        // Whoever needs help is not refused for that.
        let mut targets = if is_emergency { targets } else { secured(ask.uri, targets) };
        for target in targets.iter_mut().filter(|target| target.hop.transport.is_secure()) {
            target.uri = as_dialled(ask.uri, &target.uri).into_owned();
        }
        if targets.is_empty() { TrunkChoice::NotSecure } else { TrunkChoice::Targets(targets) }
    }

    /// The trunks of a route in the order of trying, for a call to `number`; or why there are none.
    pub(super) fn trunks<'a>(
        &mut self,
        routing: &'a Routing,
        found: FoundRoute<'_>,
        number: &str,
        ask: &TrunkRequest<'_>,
    ) -> Result<Vec<&'a Trunk>, TrunkChoice> {
        let is_emergency = ask.is_emergency || found.route.is_emergency(number);
        let exclusion = |trunk: &Trunk| routing.exclusion(found.route, trunk, number, ask);
        let mut members =
            found.group.tiers.iter().flatten().filter_map(|it| routing.trunks.get(it.trunk));
        // If all are left out, the one that came furthest says why.
        match members.try_fold(Exclusion::Transit, |why, trunk| Some(why.max(exclusion(trunk)?))) {
            None => {}
            Some(Exclusion::Transit) => return Err(TrunkChoice::NoTransit),
            Some(Exclusion::NoRate) => {
                let text = "no trunk of the route has a rate for this number".into();
                return Err(TrunkChoice::Refused(Cause { status: 404, text }));
            }
            Some(Exclusion::Blocked) => {
                let text = "a rate deck has this number blocked".into();
                return Err(TrunkChoice::Refused(Cause { status: 403, text }));
            }
            Some(Exclusion::CallerId) => {
                let text =
                    format!("no trunk of the route may show caller ID {}", ask.origin.caller);
                return Err(TrunkChoice::Refused(Cause { status: 403, text: text.into() }));
            }
        }
        let key = key(found.group.policy, ask, number);
        let reaches = |trunk: &Trunk| exclusion(trunk).is_none();
        let by_cost = found.group.policy == Policy::LeastCost;
        let cost =
            |member: &ResolvedMember| by_cost.then(|| routing.cost(member, number, &ask.origin))?;
        let SortedTrunks { mut usable, down, until } =
            self.sort(routing, found, &key, &reaches, &cost);
        if usable.is_empty() && !is_emergency && found.group.when_down == WhenDown::Refuse {
            return Err(TrunkChoice::AllDown { until });
        }
        if usable.is_empty() || is_emergency {
            usable.extend(down);
        }
        Ok(usable)
    }

    /// The targets of trunks in order. Those of many addresses leave room for the others.
    fn targets(
        &mut self,
        trunks: &[&Trunk],
        user: &str,
        local: SocketAddr,
        names: &dyn Names,
    ) -> Vec<Target> {
        let each = (limits::MAX_TARGETS / trunks.len().max(1)).clamp(1, MAX_TARGETS_OF_TRUNK);
        let view = Arc::clone(&self.view);
        let avoid = |address: SocketAddr| view.avoid.contains(&address);
        let mut draw = PlaceDraw { names, avoid: &avoid, dice: &mut self.dice };
        let targets = trunks.iter().flat_map(|trunk| trunk.targets(user, local, &mut draw, each));
        targets.take(limits::MAX_TARGETS).collect()
    }

    fn sort<'a>(
        &mut self,
        routing: &'a Routing,
        found: FoundRoute<'_>,
        key: &[u8],
        reaches: &dyn Fn(&Trunk) -> bool,
        cost: &dyn Fn(&ResolvedMember) -> Option<Price>,
    ) -> SortedTrunks<'a> {
        let mut sorted = SortedTrunks::default();
        for (tier, members) in found.group.tiers.iter().enumerate() {
            let (mut usable, mut down) =
                self.candidates(routing, members, reaches, cost, &mut sorted);
            let seed = self.seed;
            let turn = self.turns.entry((found.index, tier));
            let turn = turn.or_insert_with(|| PolicyMemory::starting(seed));
            let trunk_at = |candidate: &TrunkCandidate<'_>| {
                members.get(candidate.position).and_then(|member| routing.trunks.get(member.trunk))
            };
            // If none is usable they may be tried all the same, and then in the order of the policy.
            let ordered = if usable.is_empty() { &mut down } else { &mut usable };
            turn.order(found.group.policy, key, ordered);
            for trunk in usable.iter().filter_map(trunk_at) {
                self.view.admit(trunk, &mut sorted);
            }
            sorted.down.extend(down.iter().filter_map(trunk_at));
        }
        sorted
    }

    /// The members of a tier, those that may be usable apart from those that are not.
    fn candidates<'a>(
        &self,
        routing: &'a Routing,
        members: &[ResolvedMember],
        reaches: &dyn Fn(&Trunk) -> bool,
        cost: &dyn Fn(&ResolvedMember) -> Option<Price>,
        sorted: &mut SortedTrunks<'a>,
    ) -> (Vec<TrunkCandidate<'a>>, Vec<TrunkCandidate<'a>>) {
        let (mut usable, mut down) = (Vec::new(), Vec::new());
        for (position, member) in members.iter().enumerate() {
            let trunk = routing.trunks.get(member.trunk).filter(|trunk| reaches(trunk));
            let Some(trunk) = trunk else { continue };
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
            match health.map(|health| &health.gate) {
                None | Some(TrunkGate::Open) => usable.push(candidate),
                Some(TrunkGate::Trial(trials)) if trials.has_any() => usable.push(candidate),
                Some(TrunkGate::Trial(_)) => down.push(candidate),
                Some(TrunkGate::Shut { until }) => {
                    sorted.until = [sorted.until, *until].into_iter().flatten().min();
                    down.push(candidate);
                }
                Some(TrunkGate::Disabled) => {}
            }
        }
        (usable, down)
    }
}

impl TrunksView {
    /// Adds a trunk to those that are tried. One on trial is only added if it is tried first, and so
    /// for certain: a trial that waits for another trunk to fail tells nothing.
    fn admit<'a>(&self, trunk: &'a Trunk, sorted: &mut SortedTrunks<'a>) {
        let on_trial = match self.trunks.get(&trunk.name).map(|health| &health.gate) {
            Some(TrunkGate::Trial(trials)) => Some(trials),
            None | Some(TrunkGate::Open | TrunkGate::Shut { .. } | TrunkGate::Disabled) => None,
        };
        match on_trial {
            Some(trials) if !sorted.usable.is_empty() || !trials.take() => sorted.down.push(trunk),
            Some(_) | None => sorted.usable.push(trunk),
        }
    }
}

/// What the policy hashes over.
fn key(policy: Policy, ask: &TrunkRequest<'_>, number: &str) -> Vec<u8> {
    match policy {
        Policy::Hash(HashOver::CallId) => ask.call_id.as_bytes().to_vec(),
        Policy::Hash(HashOver::Source) => ask.source.to_canonical().to_string().into_bytes(),
        Policy::Hash(HashOver::User) => number.as_bytes().to_vec(),
        Policy::InOrder
        | Policy::RoundRobin
        | Policy::Weighted
        | Policy::LeastCalls
        | Policy::LeastCost
        | Policy::BestQuality
        | Policy::LowestLatency => Vec::new(),
    }
}

/// Addresses of one trunk that one call tries at most.
const MAX_TARGETS_OF_TRUNK: usize = 8;

#[cfg(test)]
mod tests;
