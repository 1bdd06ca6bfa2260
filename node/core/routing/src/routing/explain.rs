//! Explains a routing decision step by step, for route tests and traces. Nothing is decided here.

use super::outbound::{Exclusion, callee_rules};
use super::{FoundRoute, Policy, ResolvedRoute, Route, Routing, Selector, Trunk, TrunkRequest};
use crate::trunks::TrunkState;
use crate::{Names, RouteBy, Steps};

impl Selector {
    /// Records what [`Selector::choose`] will decide and why, if `steps` is recording.
    pub fn explain(
        &self,
        routing: &Routing,
        names: &dyn Names,
        request: &TrunkRequest<'_>,
        steps: &mut Steps,
    ) {
        if !steps.is_recording() {
            return;
        }
        let Some(dialled) = routing.dialled(request.uri, &request.origin) else { return };
        let number = request.origin.routing_number(dialled.number());
        if let Some(RouteBy::Trunk(_)) = request.origin.route_by {
            let Some((found, _)) = routing.find(request.uri, &request.origin) else { return };
            return self.explain_trunks(routing, names, found, request, steps);
        }
        let taken = routing.route_of(&number, &request.origin).map(|resolved| resolved.route.id());
        for ResolvedRoute { route, .. } in routing.routes_of(&number) {
            if taken == Some(route.id()) {
                break;
            }
            if request.is_emergency && route.application.is_some() {
                continue;
            }
            let why = match route.when.unmet(&request.origin) {
                Some(unmet) => format!("it applies to other {unmet}"),
                None => out_of_reach(routing, request).to_owned(),
            };
            steps.record(|| format!("route {} is skipped: {why}", called(route)));
        }
        let Some((found, _)) = routing.find(request.uri, &request.origin) else { return };
        let route = found.route;
        steps.record(|| format!("{number} matches route {}", called(route)));
        if route.strip > 0 {
            steps.record(|| {
                format!("the route strips the number to {}", dialled.stripped(route.strip))
            });
        }
        if request.is_emergency {
            steps.record(|| {
                "emergency call: no limits apply, and trunks that are down are also tried"
                    .to_owned()
            });
        }
        if let Some(group) = &route.group {
            steps.record(|| {
                format!("group \"{group}\" distributes calls {}", describe(found.group.policy))
            });
        }
        self.explain_trunks(routing, names, found, request, steps);
    }

    fn explain_trunks(
        &self,
        routing: &Routing,
        names: &dyn Names,
        found: FoundRoute<'_>,
        request: &TrunkRequest<'_>,
        steps: &mut Steps,
    ) {
        let called = routing
            .dialled(request.uri, &request.origin)
            .map(|dialled| dialled.number())
            .unwrap_or_default();
        let rated = request.origin.routing_number(called.clone());
        let tiers = found.group.tiers.iter().enumerate();
        for (rank, tier, member) in
            tiers.flat_map(|(rank, tier)| tier.iter().map(move |member| (rank, tier, member)))
        {
            let Some(trunk) = routing.trunk(&member.trunk) else { continue };
            let health = self.view.trunks.get(&trunk.name);
            let is_unresolved =
                trunk.host_name().is_some_and(|host| names.location(host).is_none());
            let state = match (
                routing.exclusion(found.route, trunk, &rated, request),
                health.map(|health| &health.state),
            ) {
                (Some(Exclusion::Reach), _) => {
                    &format!("is skipped: {}", out_of_reach(routing, request))
                }
                (Some(Exclusion::Ambiguous), _) => {
                    "is skipped: the number is too long, or can be read in more than one way"
                }
                (Some(Exclusion::TwoPrices), _) => {
                    "is skipped: it may read the number as a national one, at another price"
                }
                (Some(Exclusion::Premium), _) => {
                    "is skipped: the number is a satellite or foreign premium number"
                }
                (Some(Exclusion::Barred), _) => {
                    "is skipped: the rules for it yield a barred number"
                }
                (Some(Exclusion::Rewritten), _) => {
                    "is skipped: the rules for it yield another number than the one that is priced"
                }
                (Some(Exclusion::NoRate | Exclusion::Blocked), _) => "is excluded by its rate deck",
                (Some(Exclusion::Loss), _) => "is skipped: it costs more than the call sells for",
                (Some(Exclusion::CallerId), _) => "does not allow this caller ID",
                (None, Some(TrunkState::Disabled)) => "is disabled by an administrator",
                (None, Some(TrunkState::Unusable(cause))) => {
                    &format!("is unusable on this node: {cause}")
                }
                _ if !request.is_emergency && found.group.has_drained_member(trunk) => "is drained",
                _ if is_unresolved => "has a host name that does not resolve",
                (None, Some(TrunkState::Down { .. })) => "is down",
                (None, Some(TrunkState::Recovering(_))) => "is recovering",
                (None, Some(TrunkState::Up) | None) => "is up",
            };
            let weights: u16 = tier.iter().map(|member| member.weight).sum();
            let detail = match found.group.policy {
                Policy::InOrder | Policy::RoundRobin => None,
                Policy::Weighted | Policy::Hash(_) => {
                    Some(format!(", share {} %", member.weight * 100 / weights))
                }
                Policy::LeastCalls => health
                    .map(|health| format!(", {}", holdline_model::counted(health.calls, "call"))),
                Policy::LowestLatency => {
                    health.and_then(|health| health.latency_ms).map(|ms| format!(", {ms} ms"))
                }
                Policy::LeastCost => routing
                    .cost(member, &called, &request.origin)
                    .map(|cost| format!(", cost {cost}")),
                Policy::BestQuality => {
                    health.and_then(|health| health.quality).map(|ner| format!(", quality {ner} %"))
                }
            };
            let detail = detail.unwrap_or_default();
            let backup = if rank > 0 { ", backup" } else { "" };
            steps.record(|| format!("trunk \"{}\" {state}{detail}{backup}", trunk.name));
            if let Some(rate) = routing.explain_rate(trunk, &rated, &request.origin) {
                steps.record(|| rate);
            }
            explain_statuses(trunk, steps);
            let mut number: String = called.chars().skip(found.route.strip).collect();
            for (stage, rules) in callee_rules(found.route, trunk, request) {
                let new = rules.called(&number).into_owned();
                if new != number {
                    steps.record(|| format!("{}: callee {number} → {new}", stage.at(&trunk.name)));
                }
                number = new;
            }
        }
    }
}

/// Records the trunk's own rules for its failure responses.
fn explain_statuses(trunk: &Trunk, steps: &mut Steps) {
    let name = &trunk.name;
    if let Some(statuses) = &trunk.policy.failover_statuses {
        let listed = statuses.iter().map(u16::to_string);
        let all = listed.chain(["timeouts".to_owned()]).collect::<Vec<_>>().join(", ");
        steps.record(|| format!("trunk \"{name}\" fails over on {all}"));
    }
    for (from, to) in &trunk.policy.status_map {
        steps.record(|| format!("trunk \"{name}\": its {from} reaches the caller as {to}"));
    }
}

fn out_of_reach(routing: &Routing, request: &TrunkRequest<'_>) -> &'static str {
    match routing.is_carrier(request.origin.trunk) {
        true => "a carrier reaches another only if the route names it in `from_trunks`",
        false => "a route for every number leads to another tenant only if it names the caller",
    }
}

fn called(route: &Route) -> String {
    match (&route.name, route.prefix.as_str()) {
        (None, "") => "\"any\"".to_owned(),
        (None, _) | (_, "") => format!("\"{}\"", route.id()),
        (Some(name), prefix) => format!("\"{name}\" ({prefix})"),
    }
}

const fn describe(policy: Policy) -> &'static str {
    match policy {
        Policy::InOrder => "in order",
        Policy::RoundRobin => "round robin (the order varies by call)",
        Policy::Weighted => "by weight (the order varies by call)",
        Policy::Hash(_) => "by hash (the order may vary by call)",
        Policy::LeastCalls => "by fewest active calls",
        Policy::LowestLatency => "by latency",
        Policy::LeastCost => "by cost",
        Policy::BestQuality => "by quality",
    }
}
