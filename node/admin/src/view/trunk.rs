//! A trunk, as the node that is asked knows it.

use std::net::SocketAddr;

use holdline_routing::TrunkState;
use holdline_sip::locate::{LocatedServer, Location};
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use super::time::{self, Timestamp};
use super::words;
use crate::cluster_api::TrunkFacts;

/// A trunk.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct TrunkView {
    /// Its name.
    pub name: String,
    /// Whose calls those are that come from it.
    pub tenant: String,
    /// Where calls to it go: an address, or a name.
    pub address: String,
    /// Where its name leads, in the order of priorities; empty if it has none.
    pub resolves_to: Vec<TrunkServerView>,
    /// Why its name leads nowhere, if so.
    pub lookup_error: Option<String>,
    /// Whether calls are sent to it: `open`, `trial`, `shut` or `disabled`.
    #[schema(value_type = words::TrunkState)]
    pub state: String,
    /// When calls are sent to it on trial, if it is shut and that is known.
    pub down_until: Option<Timestamp>,
    /// Since when an administrator keeps calls from it, if one does.
    pub disabled_since: Option<Timestamp>,
    /// Whether it is asked by OPTIONS whether it is there.
    pub probed: bool,
    /// The node that asks it for this site; `null` if none does.
    pub prober: Option<u64>,
    /// What its answers say: `active`, `probing` or `greylisted`.
    #[schema(value_type = words::TrunkAnswers)]
    pub reachability: String,
    /// Time from a request to its first answer, smoothed; `null` before the first.
    pub latency_ms: Option<u32>,
    /// Calls to it that are up or being set up in the whole cluster.
    pub calls: u64,
}

/// A server that a trunk's name leads to.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct TrunkServerView {
    /// Its name, or its address.
    pub server: String,
    /// `udp`, `tcp` or `tls`.
    #[schema(value_type = words::SipTransport)]
    pub transport: String,
    /// Where calls go.
    #[schema(value_type = Vec<String>)]
    pub addresses: Vec<SocketAddr>,
    /// Those with a lower number are tried first; from 1.
    pub priority: usize,
    /// Its share among those of one rank.
    pub weight: u16,
}

fn servers(location: &Location) -> Vec<TrunkServerView> {
    let view = |priority: usize, server: &LocatedServer| TrunkServerView {
        server: server.name.clone(),
        transport: server.transport.param().to_owned(),
        addresses: server.addresses.iter().map(|ip| SocketAddr::new(*ip, server.port)).collect(),
        priority,
        weight: server.weight,
    };
    let groups = location.groups.iter().zip(1_usize..);
    groups.flat_map(|(group, priority)| group.iter().map(move |server| view(priority, server))).collect()
}

impl From<&TrunkFacts> for TrunkView {
    fn from(facts: &TrunkFacts) -> Self {
        let health = facts.health.as_ref();
        let current = health.map(|health| &health.state);
        let state = match (facts.disabled_since, current) {
            // The replicated state knows first.
            (Some(_), _) => TrunkState::Disabled.as_str(),
            (None, Some(state)) => state.as_str(),
            (None, None) => TrunkState::Up.as_str(),
        };
        let down_until = match current {
            Some(TrunkState::Down { until }) => *until,
            Some(TrunkState::Up | TrunkState::Recovering(_) | TrunkState::Disabled) | None => None,
        };
        Self {
            name: facts.name.to_string(),
            tenant: facts.tenant.to_string(),
            address: facts.address.clone(),
            resolves_to: match &facts.resolves_to {
                Some(Ok(location)) => servers(location),
                Some(Err(_)) | None => Vec::new(),
            },
            lookup_error: facts.resolves_to.as_ref().and_then(|found| found.as_ref().err().cloned()),
            state: state.to_owned(),
            down_until: down_until.map(time::format),
            disabled_since: facts.disabled_since.map(time::format),
            probed: facts.is_probed,
            prober: health.and_then(|health| health.prober).map(|node| node.0),
            reachability: health.map(|health| health.reachability).unwrap_or_default().as_str().to_owned(),
            latency_ms: health.and_then(|health| health.latency_ms),
            calls: health.map_or(0, |health| health.calls),
        }
    }
}
