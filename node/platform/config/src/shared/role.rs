//! What follows from a trunk's role: its defaults, and when the role must be stated.

use holdline_model::Attestation;
use holdline_routing::{NumberSet, Route, Rules, TrunkGroup, TrunkRole, TrunkStir};

use super::deck::DeckConfig;
use super::trunk::TrunkConfig;
use crate::error::invalid;
use crate::reader::Table;

/// Returns a trunk's inbound rules with its role's default for caller ID screening.
pub(super) fn screening(role: TrunkRole, rules: Rules) -> Rules {
    let caller_ids = match rules.caller_ids {
        None if role == TrunkRole::Customer => Some(NumberSet::from_iter([Rules::OWNED])),
        // This turns screening off. It must not make every number the tenant's own for API calls.
        Some(all) if all == NumberSet::from_iter(["*"]) => None,
        listed => listed,
    };
    Rules { caller_ids, ..rules }
}

/// Returns a trunk's STIR/SHAKEN settings. We do not know the callers of a carrier.
pub(super) fn stir(role: TrunkRole, stir: TrunkStir) -> TrunkStir {
    let of_carrier = (role == TrunkRole::Carrier).then_some(Attestation::C);
    TrunkStir { attestation: stir.attestation.or(of_carrier), ..stir }
}

/// Reports each trunk that is a customer only because it has a tenant, but is used like a carrier. As
/// a customer, it could call through every other carrier.
pub(super) fn check(
    root: &Table<'_>,
    trunks: &[TrunkConfig],
    groups: &[TrunkGroup],
    routes: &[Route],
    decks: &[DeckConfig],
) {
    let names = root.names("trunk");
    let defaults: Vec<&Route> = routes.iter().filter(|route| !route.has_numbers()).collect();
    for TrunkConfig { name, tenant, .. } in
        trunks.iter().filter(|trunk| trunk.role == TrunkRole::Customer)
    {
        let index = names.iter().position(|other| *other == name.as_str()).unwrap_or(0);
        if root.has(&format!("trunk.{index}.role")) {
            continue;
        }
        let has_member =
            |group: &TrunkGroup| group.members.iter().any(|member| member.trunk == *name);
        let takes_all_calls = |route: &&Route| {
            let mut used = groups.iter().filter(|group| route.group.as_ref() == Some(&group.name));
            let is_open = route.when.tenants.is_empty() && route.when.trunks.is_empty();
            (route.trunks.contains(name) || used.any(has_member))
                && (is_open || route.when.tenants.iter().any(|other| other != tenant))
        };
        let sign = if decks.iter().any(|deck| deck.trunks.contains(name)) {
            "a rate deck prices the calls to it"
        } else if decks.iter().any(|deck| deck.inbound_trunks.contains(name)) {
            "a rate deck has the costs of the calls from it"
        } else if defaults.iter().any(takes_all_calls) {
            "a route for every number leads other tenants to it"
        } else {
            continue;
        };
        let problem = format!("trunk \"{name}\" is a customer because it has a tenant, but {sign}");
        let fix = "set role = \"carrier\", or role = \"customer\" if it is one";
        root.error(&format!("trunk.{index}.tenant"), invalid(problem, fix));
    }
}
