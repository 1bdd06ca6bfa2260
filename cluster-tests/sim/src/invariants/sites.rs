//! Invariants of a run between sites: a healthy node is ready and responds to OPTIONS with 200, and a
//! running node never ignores OPTIONS at a fixed address.

use holdline_check::{Condition, Incidents, Scope};

use crate::config;
use crate::user_agent::{Ping, UserAgent};

/// A node responds at a fixed address this long after it can be reached again.
const SILENCE_MS: u64 = 1_000;

/// Returns the violations of a finished run. `unready` has the times at which a node was not ready,
/// each with that node.
#[must_use]
pub fn violations(
    caller: &UserAgent,
    unready: &[(u64, usize)],
    incidents: &Incidents,
) -> Vec<String> {
    let wrong = caller.pings.values().filter(|ping| !is_right(ping, incidents));
    let wrong = wrong.map(|ping| format!("sites: on air: {ping:?}"));
    let is_healthy = |(at, node): &&(u64, usize)| {
        incidents.is_healthy(config::sip_address(*node).ip(), *at, *at)
    };
    let unready = unready.iter().find(is_healthy);
    wrong
        .chain(unready.map(|(at, node)| format!("sites: h{node} was not ready at {at} ms")))
        .collect()
}

fn is_right(ping: &Ping, incidents: &Incidents) -> bool {
    let may_be_silent =
        incidents.at(ping.to, ping.at_ms, ping.at_ms).any(|incident| match incident.condition {
            _ if incident.site.is_some_and(|site| site.scope != Scope::Fixed) => true,
            Condition::Isolated | Condition::PathDown => false,
            _ => ping.at_ms < incident.until.saturating_add(SILENCE_MS),
        });
    match incidents.owed(ping.to, ping.at_ms, ping.at_ms) {
        None => ping.status.is_some() || may_be_silent,
        owed => ping.status == owed,
    }
}
