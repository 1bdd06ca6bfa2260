//! Trunk status.

use std::net::SocketAddr;

use holdline_model::{ClockReading, TrunkDirection, TrunkRegistration};
use serde::{Deserialize, Serialize};
use utoipa::{IntoParams, ToSchema};

use crate::endpoint::declare;
use crate::enums;
use crate::page::PageView;
use crate::time::{self, Timestamp};

declare! {
    get_trunk(name: &str) -> TrunkDetailView: GET "/v1/trunks/{name}", VIEWER, OwnTenant, Never;
    disable_trunk(name: &str) -> TrunkChangedView:
        POST "/v1/trunks/{name}/disable", OPERATOR, AllTenants, Change;
    enable_trunk(name: &str) -> TrunkChangedView:
        DELETE "/v1/trunks/{name}/disable", OPERATOR, AllTenants, Change;
    list_trunks() -> PageView<TrunkView>: GET "/v1/trunks", VIEWER, OwnTenant, Never;
}

#[derive(Clone, Debug, Default, Serialize, Deserialize, IntoParams)]
#[serde(deny_unknown_fields)]
#[into_params(parameter_in = Query)]
pub struct DisableQuery {
    /// The calls to stop: those from the trunk, those to it, or by default both
    #[serde(default)]
    #[param(value_type = Option<enums::TrunkDirection>)]
    pub direction: TrunkDirection,
}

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
    /// The calls that an administrator has stopped: `both`, `inbound` or `outbound`; `null` if none.
    #[schema(value_type = Option<enums::TrunkDirection>)]
    pub disabled: Option<String>,
    /// When an administrator stopped the calls to the trunk, if they are stopped.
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
    /// The cluster's registrations with the carrier; empty unless the trunk has `register = true`.
    pub registrations: Vec<TrunkRegistrationView>,
}

/// A registration of the cluster with a carrier.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct TrunkRegistrationView {
    /// The address of record.
    pub aor: String,
    /// The PoP that has this registration; `null` if the cluster has only one.
    pub pop: Option<String>,
    /// `registered`, `registering` or `failed`.
    #[schema(value_type = enums::TrunkRegistrationState)]
    pub state: String,
    /// The SIP address in the Contact; `null` before the first REGISTER.
    pub local: Option<String>,
    /// When the carrier's binding expires, if there is one.
    pub expires_at: Option<Timestamp>,
    /// When the next refresh or retry is due; `null` while a REGISTER is in progress.
    pub next_attempt_at: Option<Timestamp>,
    /// The carrier's response or another cause, if the last attempt failed.
    pub failure: Option<String>,
}

impl TrunkRegistrationView {
    /// Returns the view of a stored registration of `aor`.
    #[must_use]
    pub fn new(aor: String, record: &TrunkRegistration, clock: ClockReading) -> Self {
        let utc = |at| time::format(clock.offset.to_utc(at));
        let expires_at = record.expires_at.filter(|_| record.is_registered(clock.now));
        let state = match (expires_at, &record.failure) {
            (Some(_), _) => "registered",
            (None, Some(_)) => "failed",
            (None, None) => "registering",
        };
        Self {
            aor,
            pop: record.id.pop.as_ref().map(ToString::to_string),
            state: state.to_owned(),
            local: Some(record.flow.local.to_string()),
            expires_at: expires_at.map(utc),
            next_attempt_at: (record.round == 0).then(|| utc(record.at)),
            failure: record.failure.clone(),
        }
    }

    /// Returns the state with its PoP, such as `registered (fra)`.
    #[must_use]
    pub fn summary(&self) -> String {
        self.pop
            .as_ref()
            .map_or_else(|| self.state.clone(), |pop| format!("{} ({pop})", self.state))
    }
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

/// A trunk's state and configuration.
#[derive(Clone, Debug, Serialize, Deserialize, ToSchema)]
pub struct TrunkDetailView {
    /// The state.
    #[serde(flatten)]
    pub trunk: TrunkView,
    /// The keys, in the form that PUT accepts. Secrets appear as `<unchanged>`, and keep their
    /// value if sent back that way.
    #[schema(value_type = Object)]
    pub config: toml::Table,
}
