//! Trunk status.

use std::net::SocketAddr;

use holdline_routing::TrunkState;
use holdline_sip::locate::{LocatedServer, Location};
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use super::enums;
use super::time::{self, Timestamp};
use crate::cluster_api::TrunkStatus;

/// A trunk's status, as seen by the responding node.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct TrunkView {
    /// The trunk's name.
    pub name: String,
    /// The tenant of calls that arrive from the trunk.
    pub tenant: String,
    /// The configured destination: an IP address or a host name.
    pub address: String,
    /// The servers that the host name resolves to, in priority order; empty for an IP address.
    pub resolves_to: Vec<TrunkServerView>,
    /// Why the host name cannot be resolved, if it cannot.
    pub lookup_error: Option<String>,
    /// What the responding node lacks for the trunk, if the state is `unusable`.
    pub unusable_cause: Option<String>,
    /// `up`, `recovering` (receives trial calls), `down`, `disabled` or `unusable`.
    #[schema(value_type = enums::TrunkState)]
    pub state: String,
    /// When a trunk that is down starts recovering, if known.
    pub down_until: Option<Timestamp>,
    /// When an administrator disabled the trunk, if it is disabled.
    pub disabled_since: Option<Timestamp>,
    /// Whether the trunk is monitored with OPTIONS pings.
    pub probed: bool,
    /// The node that pings the trunk for this PoP; `null` if none does.
    pub prober: Option<u64>,
    /// The result of the OPTIONS pings: `reachable`, `suspect` or `unreachable`.
    #[schema(value_type = enums::TrunkReachability)]
    pub reachability: String,
    /// The smoothed time from a request to its first response; `null` before the first measurement.
    pub latency_ms: Option<u32>,
    /// Calls to the trunk that are active or being set up, across the cluster.
    pub calls: u64,
}

/// The result of enabling or disabling a trunk.
#[derive(Clone, Debug, Serialize, Deserialize, ToSchema)]
pub struct TrunkChangedView {
    /// The state.
    #[serde(flatten)]
    pub trunk: TrunkView,
    /// Members that have not confirmed the change. They apply it when they catch up.
    pub nodes_behind: Vec<u64>,
}

/// A server that a trunk's host name resolves to.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct TrunkServerView {
    /// The server's name or address.
    pub server: String,
    /// `udp`, `tcp` or `tls`.
    #[schema(value_type = enums::SipTransport)]
    pub transport: String,
    /// The server's addresses.
    #[schema(value_type = Vec<String>)]
    pub addresses: Vec<SocketAddr>,
    /// The priority, starting at 1. Lower numbers are tried first.
    pub priority: usize,
    /// The weight among servers of the same priority.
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
    groups
        .flat_map(|(group, priority)| group.iter().map(move |server| view(priority, server)))
        .collect()
}

impl From<&TrunkStatus> for TrunkView {
    fn from(status: &TrunkStatus) -> Self {
        let health = status.health.as_ref();
        let current = health.map(|health| &health.state);
        let is_unresolved = matches!(status.resolves_to, Some(Err(_)));
        let state = match (status.disabled_since, current) {
            // The replicated flag is authoritative; the local health may not reflect it yet.
            (Some(_), _) => TrunkState::Disabled.as_str(),
            (None, Some(state @ TrunkState::Unusable(_))) => state.as_str(),
            // A trunk without an address receives no calls, whatever its health.
            (None, _) if is_unresolved => TrunkState::Down { until: None }.as_str(),
            (None, Some(state)) => state.as_str(),
            (None, None) => TrunkState::Up.as_str(),
        };
        let (down_until, unusable_cause) = match current {
            Some(TrunkState::Down { until }) => (*until, None),
            Some(TrunkState::Unusable(cause)) => (None, Some(cause.to_string())),
            Some(TrunkState::Up | TrunkState::Recovering(_) | TrunkState::Disabled) | None => {
                (None, None)
            }
        };
        Self {
            name: status.name.to_string(),
            tenant: status.tenant.to_string(),
            address: status.address.clone(),
            resolves_to: match &status.resolves_to {
                Some(Ok(location)) => servers(location),
                Some(Err(_)) | None => Vec::new(),
            },
            lookup_error: status
                .resolves_to
                .as_ref()
                .and_then(|found| found.as_ref().err().cloned()),
            unusable_cause,
            state: state.to_owned(),
            down_until: down_until.map(time::format),
            disabled_since: status.disabled_since.map(time::format),
            probed: status.is_probed,
            prober: health.and_then(|health| health.prober).map(|node| node.0),
            reachability: health
                .map(|health| health.reachability)
                .unwrap_or_default()
                .as_str()
                .to_owned(),
            latency_ms: health.and_then(|health| health.latency_ms),
            calls: health.map_or(0, |health| health.calls),
        }
    }
}

#[cfg(test)]
mod tests {
    use holdline_model::{Millis, Name};

    use super::{TrunkStatus, TrunkView};

    #[test]
    fn unresolved_trunk_is_down_unless_it_is_disabled() {
        let mut status = TrunkStatus {
            name: Name::from("carrier"),
            tenant: Name::from("default"),
            address: "nope.invalid".to_owned(),
            resolves_to: Some(Err("no DNS records found".to_owned())),
            is_probed: false,
            health: None,
            disabled_since: None,
        };
        assert_eq!(TrunkView::from(&status).state, "down");
        status.disabled_since = Some(Millis(1_000));
        assert_eq!(TrunkView::from(&status).state, "disabled");
    }
}
