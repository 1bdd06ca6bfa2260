//! Trunk status.

use std::net::SocketAddr;

use holdline_derive::{TenantQuery, View, endpoints};
pub use holdline_model::TrunkDirection;
use holdline_model::{ClockReading, Name, TrunkRegistration};
use holdline_routing::Reachability;
use serde::{Deserialize, Serialize};
use utoipa::{IntoParams, ToSchema};

use super::Placement;
use crate::enums::SipTransport;
use crate::operation::{ETAG, LOG_INDEX, Segment, SegmentForm, Status, status};
use crate::page::PageView;
use crate::route::Reply;
use crate::schema;
use crate::table::{Cell, Tone};
use crate::time::{self, Timestamp};

const TRUNK_NAME: Segment =
    Segment { description: "The trunk's name", example: "carrier-a", form: SegmentForm::Name };

const CHANGED: Status =
    status(202, "The trunk; the change is in effect on all nodes except those in `nodes_behind`")
        .headers(&[LOG_INDEX]);

endpoints! {
    handler: TrunkApi,
    tag: "trunks",

    /// List trunks and their state: those of the document, then those of rows by name
    fn list_trunks(query: TrunkQuery) -> PageView<TrunkView> {
        route: GET "/v1/trunks",
        roles: VIEWER,
        scope: OwnTenant,
        audit: Never,
        responses: [status(200, "A page")],
    }

    /// Show a trunk's state and configuration
    fn get_trunk(#[path(TRUNK_NAME)] name: String) -> Reply<TrunkDetailView> {
        route: GET "/v1/trunks/{name}",
        roles: VIEWER,
        scope: OwnTenant,
        audit: Never,
        responses: [status(200, "The trunk").headers(&[ETAG])],
        problems: [NotFound],
    }

    /// Stop new calls from and to a trunk, on all nodes and across restarts; active calls continue
    fn disable_trunk(
        #[path(TRUNK_NAME)] name: String,
        query: DisableQuery,
    ) -> Reply<TrunkChangedView> {
        route: POST "/v1/trunks/{name}/disable",
        roles: OPERATOR,
        audit: Change,
        responses: [CHANGED],
        problems: [NotFound, ConfirmationRequired],
    }

    /// Accept and route the calls of a disabled trunk again
    fn enable_trunk(#[path(TRUNK_NAME)] name: String) -> Reply<TrunkChangedView> {
        route: DELETE "/v1/trunks/{name}/disable",
        roles: OPERATOR,
        audit: Change,
        responses: [CHANGED],
        problems: [NotFound],
    }
}

/// Whether a trunk receives calls.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema, View)]
#[serde(rename_all = "snake_case")]
pub enum TrunkState {
    Up,
    Recovering,
    Down,
    Disabled,
    Unusable,
}

/// Whether a trunk is a carrier or a customer.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema, View)]
#[serde(rename_all = "snake_case")]
#[view(from = holdline_routing::TrunkRole)]
pub enum TrunkRole {
    Carrier,
    Customer,
}

/// Whether a trunk responds to OPTIONS pings.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema, View)]
#[serde(rename_all = "snake_case")]
#[view(from = Reachability)]
pub enum TrunkReachability {
    Reachable,
    Suspect,
    Unreachable,
}

/// The state of a registration with a carrier.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema, View)]
#[serde(rename_all = "snake_case")]
pub enum TrunkRegistrationState {
    Registered,
    #[default]
    Registering,
    Failed,
}

#[derive(Clone, Debug, Default, Serialize, Deserialize, IntoParams)]
#[serde(deny_unknown_fields)]
#[into_params(parameter_in = Query)]
pub struct DisableQuery {
    /// The calls to stop: those from the trunk, those to it, or by default both
    #[serde(default)]
    #[param(value_type = Option<schema::TrunkDirection>)]
    pub direction: TrunkDirection,
    /// Confirm that emergency calls fail, if this is their last trunk
    #[serde(default)]
    pub yes: bool,
}

#[derive(Clone, Debug, Default, Serialize, Deserialize, IntoParams, TenantQuery)]
#[serde(deny_unknown_fields)]
#[into_params(parameter_in = Query)]
pub struct TrunkQuery {
    /// Only trunks with this text in their name or address, or with this IP address as a source
    #[view(tenant)]
    pub search: Option<String>,
    /// Only the customer trunks of this tenant
    #[view(tenant)]
    pub tenant: Option<String>,
    /// Only `carrier` or `customer` trunks
    #[view(tenant)]
    #[param(inline)]
    pub role: Option<TrunkRole>,
    /// Only trunks that are stored in the `document`, or in a `row`
    #[view(tenant)]
    #[param(inline)]
    pub stored_in: Option<Placement>,
    /// Maximum number of items
    #[view(tenant)]
    #[param(minimum = 1, maximum = 1000, default = 100)]
    pub limit: Option<usize>,
    /// `next` from the previous page
    #[view(tenant)]
    pub cursor: Option<String>,
}

impl TrunkQuery {
    /// Returns the query for the trunks of the document, which include all carriers.
    #[must_use]
    pub fn of_document() -> Self {
        Self { stored_in: Some(Placement::Document), limit: Some(1_000), ..Self::default() }
    }
}

/// A trunk's status, as seen by the responding node.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema, View)]
pub struct TrunkView {
    #[view(tenant, column = "Trunk")]
    #[schema(value_type = schema::Name)]
    pub name: Name,
    /// `carrier` or `customer`.
    #[view(tenant, column = "Role")]
    pub role: TrunkRole,
    /// The configured destination: an IP address or a host name.
    #[view(tenant, column = "Address")]
    pub address: String,
    /// The tenant of calls that arrive from the trunk.
    #[view(tenant, detail = "Tenant")]
    #[schema(value_type = schema::Name)]
    pub tenant: Name,
    /// `up`, `recovering` (receives trial calls), `down`, `disabled` or `unusable`.
    #[view(tenant, column = "State", cell = Self::health)]
    pub state: TrunkState,
    /// When a trunk that is down starts recovering, if known.
    #[view(tenant, detail = "Down until")]
    pub down_until: Option<Timestamp>,
    /// The calls that an administrator has stopped: `both`, `inbound` or `outbound`; `null` if none.
    #[view(tenant)]
    #[schema(value_type = Option<schema::TrunkDirection>)]
    pub disabled: Option<TrunkDirection>,
    /// When an administrator stopped the calls to the trunk, if they are stopped.
    #[view(tenant, detail = "Disabled since")]
    pub disabled_since: Option<Timestamp>,
    /// The servers that the host name resolves to, in priority order; empty for an IP address.
    #[view(tenant)]
    pub resolves_to: Vec<TrunkServerView>,
    /// Why the host name cannot be resolved, if it cannot.
    #[view(tenant, detail = "DNS error")]
    pub lookup_error: Option<String>,
    /// What the responding node lacks for the trunk, if the state is `unusable`.
    #[view(detail = "Unusable here")]
    pub unusable_cause: Option<String>,
    /// Whether the trunk is monitored with OPTIONS pings.
    #[view(tenant, column = "Probe", cell = Self::probe)]
    pub probed: bool,
    /// The node that pings the trunk for this PoP; `null` if none does.
    #[view(tenant, column = "Probed by")]
    pub prober: Option<u64>,
    /// The result of the OPTIONS pings: `reachable`, `suspect` or `unreachable`.
    #[view(tenant)]
    pub reachability: TrunkReachability,
    /// The smoothed time from a request to its first response; `null` before the first measurement.
    #[view(tenant, column = "Latency")]
    pub latency_ms: Option<u32>,
    /// Calls to the trunk that are active or being set up, across the cluster.
    #[view(tenant, column = "Calls")]
    pub calls: u64,
    /// The cluster's registrations with the carrier; empty unless the trunk has `register = true`.
    #[view(tenant, column = "Registration", cell = Self::registration_states)]
    pub registrations: Vec<TrunkRegistrationView>,
}

impl TrunkView {
    /// Returns how urgently the trunk needs attention.
    #[must_use]
    pub fn tone(&self) -> Tone {
        let mut states = self.registrations.iter().map(|registration| registration.state);
        let is_unregistered = states.any(|state| state == TrunkRegistrationState::Failed);
        match self.state {
            TrunkState::Down | TrunkState::Unusable => Tone::Bad,
            TrunkState::Up if is_unregistered => Tone::Bad,
            TrunkState::Up if self.reachability == TrunkReachability::Reachable => Tone::Good,
            TrunkState::Up | TrunkState::Recovering | TrunkState::Disabled => Tone::Warn,
        }
    }

    /// Returns the state, with the direction if only one is disabled.
    fn health(&self) -> Cell {
        let direction = match self.disabled {
            Some(TrunkDirection::Inbound) => " (inbound disabled)",
            Some(TrunkDirection::Outbound) => " (outbound only)",
            Some(TrunkDirection::Both) | None => "",
        };
        Cell::State(self.tone(), format!("{}{direction}", self.state))
    }

    fn probe(&self) -> Option<TrunkReachability> {
        self.probed.then_some(self.reachability)
    }

    fn registration_states(&self) -> Vec<String> {
        self.registrations.iter().map(TrunkRegistrationView::summary).collect()
    }
}

/// A registration of the cluster with a carrier.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema, View)]
pub struct TrunkRegistrationView {
    /// The address of record.
    #[view(tenant, column = "Account")]
    pub aor: String,
    /// The PoP that has this registration; `null` if the cluster has only one.
    #[view(tenant, column = "PoP")]
    #[schema(value_type = Option<schema::Name>)]
    pub pop: Option<Name>,
    #[view(tenant, column = "State")]
    pub state: TrunkRegistrationState,
    /// The SIP address in the Contact; `null` before the first REGISTER.
    #[view(tenant, column = "Contact")]
    #[schema(value_type = Option<schema::SocketAddr>)]
    pub local: Option<SocketAddr>,
    /// When the carrier's binding expires, if there is one.
    #[view(tenant, column = "Expires")]
    pub expires_at: Option<Timestamp>,
    /// When the next refresh or retry is due; `null` while a REGISTER is in progress.
    #[view(tenant, column = "Next attempt")]
    pub next_attempt_at: Option<Timestamp>,
    /// The carrier's response or another cause, if the last attempt failed.
    #[view(tenant, column = "Failure")]
    pub failure: Option<String>,
}

impl TrunkRegistrationView {
    /// Returns the view of a stored registration of `aor`.
    #[must_use]
    pub fn new(aor: String, record: &TrunkRegistration, clock: ClockReading) -> Self {
        let utc = |at| time::format(clock.offset.to_utc(at));
        let expires_at = record.expires_at.filter(|_| record.is_registered(clock.now));
        let state = match (expires_at, &record.failure) {
            (Some(_), _) => TrunkRegistrationState::Registered,
            (None, Some(_)) => TrunkRegistrationState::Failed,
            (None, None) => TrunkRegistrationState::Registering,
        };
        Self {
            aor,
            pop: record.id.pop.clone(),
            state,
            local: Some(record.flow.local),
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
            .map_or_else(|| self.state.to_string(), |pop| format!("{} ({pop})", self.state))
    }
}

/// The result of enabling or disabling a trunk.
#[derive(Clone, Debug, Serialize, Deserialize, ToSchema)]
pub struct TrunkChangedView {
    #[serde(flatten)]
    pub trunk: TrunkView,
    /// Members that have not confirmed the change. They apply it when they catch up.
    pub nodes_behind: Vec<u64>,
}

/// A server that a trunk's host name resolves to.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema, View)]
pub struct TrunkServerView {
    /// The server's name or address.
    #[view(tenant, column = "Server")]
    pub server: String,
    #[view(tenant, column = "Transport")]
    pub transport: SipTransport,
    #[view(tenant, column = "Addresses")]
    #[schema(value_type = Vec<schema::SocketAddr>)]
    pub addresses: Vec<SocketAddr>,
    /// The priority, starting at 1. Lower numbers are tried first.
    #[view(tenant, column = "Priority")]
    pub priority: usize,
    /// The weight among servers of the same priority.
    #[view(tenant, column = "Weight")]
    pub weight: u16,
}

/// A trunk's state and configuration.
#[derive(Clone, Debug, Serialize, Deserialize, ToSchema, View)]
pub struct TrunkDetailView {
    #[serde(flatten)]
    #[view(tenant)]
    pub trunk: TrunkView,
    /// `row` if the trunk is stored in its tenant's row, and otherwise `document`.
    #[view(tenant)]
    pub stored_in: Placement,
    /// The keys, in the form that PUT accepts. Secrets appear as `<unchanged>`, and keep their
    /// value if sent back that way.
    #[view(tenant(only = [
        "name", "tenant", "role", "address", "transport", "proxy", "sources", "auth", "tech_prefix",
        "called_number", "probe", "register", "cps", "channels", "media", "srtp", "srtp_keying",
        "dtmf", "late_offer", "codecs", "transcode", "media_latching",
    ]))]
    #[schema(value_type = Object)]
    pub config: toml::Table,
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::{Grid, Restrict as _, TenantFilter};

    fn office() -> TrunkDetailView {
        let trunk = json!({
            "name": "office", "tenant": "acme", "address": "127.0.0.1:5070", "state": "up",
            "role": "customer", "stored_in": "row",
            "resolves_to": [], "probed": false, "reachability": "reachable", "calls": 0,
            "registrations": [], "unusable_cause": "/etc/holdline/rival.pem is missing",
            "config": {"sources": ["192.0.2.1"], "application": "rival", "proxy": {"new": 1}},
        });
        serde_json::from_value(trunk).unwrap()
    }

    #[test]
    fn probe_column_is_a_dash_for_a_trunk_that_is_not_probed() {
        let grid = Grid::new(&[office().trunk]);
        let row: Vec<_> = grid.rows[0].iter().map(Cell::to_string).collect();
        assert_eq!(row, ["office", "customer", "127.0.0.1:5070", "up", "-", "-", "-", "0", "-"]);
    }

    #[test]
    fn only_the_listed_keys_of_a_free_form_object_remain() {
        let mut detail = office();
        detail.restrict(&TenantFilter { name: "acme".into(), own_trunks: [].into() });
        assert_eq!(json!(detail.config), json!({"sources": ["192.0.2.1"], "proxy": {}}));
        assert_eq!(detail.trunk.name.as_str(), "office");
        assert_eq!(detail.trunk.unusable_cause, None);
    }
}
