//! Why a call takes its route, and how the trunks of that are doing: for people. Nothing is decided here.

use super::outbound::{Exclusion, callee_rules};
use super::{FoundRoute, Policy, ResolvedRoute, Route, Routing, Selector, TrunkRequest};
use crate::trunks::{TrunkGate, TrunkTrials, TrunksView};
use crate::{Names, Steps};

impl Selector {
    /// Says what [`Selector::choose`] is about to find, if anybody listens.
    pub fn explain(
        &self,
        routing: &Routing,
        names: &dyn Names,
        ask: &TrunkRequest<'_>,
        steps: &mut Steps,
    ) {
        if !steps.are_kept() {
            return;
        }
        let Some(dialled) = routing.dialled(ask.uri, &ask.origin) else { return };
        let number = dialled.number();
        for ResolvedRoute { route, .. } in routing.routes_of(&number) {
            let Some(unmet) = route.when.unmet(&ask.origin) else { break };
            steps.say(|| format!("route {} is for other {unmet}", called(route)));
        }
        let Some((found, _)) = routing.find(ask.uri, &ask.origin) else { return };
        let route = found.route;
        steps.say(|| format!("{number} has the route {}", called(route)));
        if route.strip > 0 {
            steps.say(|| format!("the route strips it to {}", dialled.stripped(route.strip)));
        }
        if ask.is_emergency || route.is_emergency(&number) {
            steps.say(|| "it is an emergency call: trunks that are shut are tried, too".to_owned());
        }
        if let Some(group) = &route.group {
            steps.say(|| {
                format!("group \"{group}\" deals calls out {}", manner(found.group.policy))
            });
        }
        self.explain_trunks(routing, names, found, ask, steps);
    }

    fn explain_trunks(
        &self,
        routing: &Routing,
        names: &dyn Names,
        found: FoundRoute<'_>,
        ask: &TrunkRequest<'_>,
        steps: &mut Steps,
    ) {
        let called =
            routing.dialled(ask.uri, &ask.origin).map(|it| it.number()).unwrap_or_default();
        let tiers = found.group.tiers.iter().enumerate();
        for (rank, tier, member) in
            tiers.flat_map(|(rank, tier)| tier.iter().map(move |it| (rank, tier, it)))
        {
            let Some(trunk) = routing.trunks.get(member.trunk) else { continue };
            let health = self.view.trunks.get(&trunk.name);
            let leads_nowhere = trunk.asked().is_some_and(|asked| names.location(asked).is_none());
            let state = match (
                routing.exclusion(found.route, trunk, &called, ask),
                health.map(|it| &it.gate),
            ) {
                (Some(Exclusion::Transit), _) => "is another tenant's, and not in `transit`",
                (Some(Exclusion::NoRate | Exclusion::Blocked), _) => "is left out by its rate deck",
                (Some(Exclusion::CallerId), _) => "may not show this caller ID",
                (None, Some(TrunkGate::Disabled)) => "is disabled by an administrator",
                _ if leads_nowhere => "has a name that leads nowhere",
                (None, Some(TrunkGate::Shut { .. })) => "is shut, because it fails",
                (None, Some(TrunkGate::Trial(_))) => "is on trial",
                (None, Some(TrunkGate::Open) | None) => "is usable",
            };
            let weights: u16 = tier.iter().map(|it| it.weight).sum();
            let figure = match found.group.policy {
                Policy::InOrder | Policy::RoundRobin => None,
                Policy::Weighted | Policy::Hash(_) => {
                    Some(format!(", share {} %", member.weight * 100 / weights))
                }
                Policy::LeastCalls => health.map(|it| format!(", {} calls", it.calls)),
                Policy::LowestLatency => {
                    health.and_then(|it| it.latency_ms).map(|ms| format!(", {ms} ms"))
                }
                Policy::LeastCost => {
                    routing.cost(member, &called, &ask.origin).map(|cost| format!(", cost {cost}"))
                }
                Policy::BestQuality => {
                    health.and_then(|it| it.quality).map(|ner| format!(", quality {ner} %"))
                }
            };
            let (figure, spare) =
                (figure.unwrap_or_default(), if rank > 0 { ", in reserve" } else { "" });
            steps.say(|| format!("trunk \"{}\" {state}{figure}{spare}", trunk.name));
            if let Some(rate) = routing.explain_rate(trunk, &called, &ask.origin) {
                steps.say(|| rate);
            }
            let mut number: String = called.chars().skip(found.route.strip).collect();
            for (stage, rules) in callee_rules(found.route, trunk, &called, ask) {
                let new = rules.called(&number).into_owned();
                if new != number {
                    steps.say(|| format!("{}: callee {number} → {new}", stage.at(&trunk.name)));
                }
                number = new;
            }
        }
    }
}

impl TrunksView {
    /// The same with trials of its own: a call that nobody places spends none.
    #[must_use]
    pub fn untouched(&self) -> Self {
        let mut view = self.clone();
        for health in view.trunks.values_mut() {
            if let TrunkGate::Trial(trials) = &health.gate {
                let left = u32::from(trials.has_any());
                health.gate = TrunkGate::Trial(TrunkTrials::new(left));
            }
        }
        view
    }
}

fn called(route: &Route) -> String {
    match (&route.name, route.prefix.as_str()) {
        (None, "") => "\"any\"".to_owned(),
        (None, _) | (_, "") => format!("\"{}\"", route.id()),
        (Some(name), prefix) => format!("\"{name}\" ({prefix})"),
    }
}

const fn manner(policy: Policy) -> &'static str {
    match policy {
        Policy::InOrder => "in order",
        Policy::RoundRobin => "in turn: the order differs from call to call",
        Policy::Weighted => "by weight: the order differs from call to call",
        Policy::Hash(_) => "by a hash: the order may differ from call to call",
        Policy::LeastCalls => "by fewest calls",
        Policy::LowestLatency => "by latency",
        Policy::LeastCost => "by cost",
        Policy::BestQuality => "by quality",
    }
}
