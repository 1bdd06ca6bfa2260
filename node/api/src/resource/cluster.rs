//! The cluster's health, nodes, key and backups.

use std::collections::BTreeMap;
use std::net::SocketAddr;

use holdline_model::NodeId;
use serde::{Deserialize, Serialize};
use utoipa::{IntoParams, ToSchema};

use super::PopLossView;
use crate::endpoint::{Raw, declare};
use crate::page::PageView;
use crate::time::Timestamp;

declare! {
    cluster_health() -> ClusterHealthView: GET "/v1/cluster/health", VIEWER, AllTenants, Never;
    init_cluster() ?InitQuery -> ClusterInitView:
        POST "/v1/cluster/init", ADMIN, AllTenants, Urgent;
    list_nodes() -> PageView<NodeView>: GET "/v1/nodes", VIEWER, AllTenants, Never;
    drain_node(id: u64) -> NodeView: POST "/v1/nodes/{id}/drain", OPERATOR, AllTenants, Change;
    undrain_node(id: u64) -> NodeView: DELETE "/v1/nodes/{id}/drain", OPERATOR, AllTenants, Change;
    show_key() -> KeyView: GET "/v1/key", VIEWER, AllTenants, Never;
    rotate_key() -> KeyView: POST "/v1/key/rotate", ADMIN, AllTenants, Change;
    back_up() -> Raw: GET "/v1/snapshot", ADMIN, AllTenants, Read;
}

/// The cluster's health. It is the leader's verdict, or red if the responding node cannot get it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct ClusterHealthView {
    /// `green`, `yellow` or `red`.
    pub status: HealthStatus,
    /// Why the cluster is not green, worst first.
    pub reasons: Vec<Reason>,
    /// The `/readyz` checks that fail on the responding node, each with its cause.
    #[serde(default)]
    pub failed_checks: BTreeMap<String, String>,
    /// The cluster's name.
    pub cluster: String,
    /// The cluster's random ID; `null` until the responding node belongs to a cluster.
    pub cluster_id: Option<String>,
    /// The responding node.
    pub served_by: u64,
    /// The leader, if one is known.
    pub leader: Option<u64>,
    /// The current Raft term.
    pub term: u64,
    /// The active storage and wire format, which every member must support.
    pub format: u8,
    /// The number of voters needed for a quorum.
    pub quorum: usize,
    /// The number of voters that are alive.
    pub voters_alive: usize,
    /// How many more nodes can fail without losing the quorum or the last copy of any CDRs.
    pub failure_tolerance: usize,
    /// The fewest copies that any range of CDRs has on live members, apart from lost ranges.
    pub cdr_copies: Option<usize>,
    /// The index of the last entry known to be committed.
    pub committed_index: u64,
    /// The index of the last entry applied by the responding node.
    pub applied_index: u64,
    /// The total number of slots.
    pub slots: usize,
    /// The number of active calls.
    pub calls: usize,
    /// The members, ordered by id.
    pub members: Vec<NodeView>,
    /// What the loss of each PoP would do, ordered by name.
    pub pop_losses: Vec<PopLossView>,
    /// Signs that the layout does not do what was intended, each with a fix. They do not affect
    /// `status`.
    pub layout_warnings: Vec<String>,
}

/// A node's status.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct NodeView {
    /// The node id.
    pub id: u64,
    /// The node's PoP.
    pub pop: String,
    /// Whether the node is alive.
    pub alive: bool,
    /// Why the node cannot serve calls although it is running; `null` if it is not impaired.
    #[serde(default)]
    pub impairment: Option<String>,
    /// Whether the node is the leader.
    pub leader: bool,
    /// Whether the node counts towards the quorum.
    pub voter: bool,
    /// Whether the node is draining or drained.
    pub draining: bool,
    /// The Holdline version; `null` if the node has never started.
    pub version: Option<String>,
    /// The newest format that the node supports; `null` if unknown.
    pub max_format: Option<u8>,
    /// When the node last started.
    pub started_at: Option<Timestamp>,
    /// Replication lag in log entries; `null` if the responding node does not know it.
    pub lag: Option<u64>,
    /// Whether the node has a copy of all CDRs; `null` if it has not reported.
    pub has_all_cdrs: Option<bool>,
    /// The number of slots that the node owns.
    pub slots_owned: usize,
    /// The number of slots whose preferred owner it is.
    pub slots_preferred: usize,
    /// The number of active calls that it owns.
    pub calls: usize,
    /// While the node is draining, the number of active calls whose signaling or audio uses an
    /// address that it holds; otherwise 0. The drain is complete when this and `slots_owned` are 0.
    pub calls_at_address: usize,
    /// The first 20 legs of those calls that have not left.
    #[serde(default)]
    pub legs_at_address: Vec<StayingLegView>,
    /// How far the node's SIP addresses can move: `node`, `pop` or `cluster`; `null` if the node
    /// has never started.
    pub address_scope: Option<String>,
    /// The node's SIP addresses.
    #[schema(value_type = Vec<String>)]
    pub sip: Vec<SocketAddr>,
    /// The address for inter-node RPC.
    pub rpc: Option<String>,
    /// The address of the admin API.
    #[schema(value_type = Option<String>)]
    pub admin: Option<SocketAddr>,
}

/// A leg that a draining node still serves.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct StayingLegView {
    /// The call id.
    pub call: String,
    /// The user, or else the trunk.
    pub party: String,
    /// The peer's SIP address.
    #[schema(value_type = String)]
    pub peer: SocketAddr,
    /// `ringing`; `moving` while its re-INVITE is pending; `rejected` if the peer did not accept that;
    /// `unreachable` if no other node reaches the peer; `media` if only the audio is still relayed here.
    pub reason: String,
}

impl ClusterHealthView {
    /// Returns whether this is the verdict of a leader with a quorum.
    #[must_use]
    pub fn has_quorum(&self) -> bool {
        self.leader.is_some() && self.reasons.iter().all(|it| it.code != "no_quorum")
    }
}

#[derive(Clone, Debug, Default, Serialize, Deserialize, IntoParams)]
#[serde(deny_unknown_fields)]
#[into_params(parameter_in = Query)]
pub struct InitQuery {
    /// Proceed although a minority of the members is unreachable
    #[serde(default)]
    pub force: bool,
}

/// The result of initializing a cluster.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct ClusterInitView {
    /// The cluster's ID.
    pub cluster_id: String,
    /// `false` if the cluster was initialized before, and nothing was changed.
    pub created: bool,
    /// The members that did not respond. They join when they start.
    pub unreachable: Vec<u64>,
}

/// The cluster keys on the responding node, by key id.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct KeyView {
    /// The key that the node authenticates with.
    pub active: String,
    /// The keys that the node accepts; more than one during a rotation.
    pub accepted: Vec<String>,
    /// Members that a rotation is waiting for.
    pub pending_nodes: Vec<u64>,
}

/// The cluster's overall health.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "lowercase")]
pub enum HealthStatus {
    /// Every node is ready, no alarm is active, and the failure tolerance is at least 1.
    Green,
    /// Calls are served, but the cluster needs attention.
    Yellow,
    /// Calls or records are affected: there is no quorum, or a critical condition holds.
    Red,
}

impl HealthStatus {
    /// Returns the name that the API uses.
    #[must_use]
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Green => "green",
            Self::Yellow => "yellow",
            Self::Red => "red",
        }
    }
}

/// One reason why the cluster is not green.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct Reason {
    /// The severity.
    pub status: HealthStatus,
    /// A stable, machine-readable code.
    pub code: String,
    /// The affected node; `null` for the whole cluster.
    pub node: Option<u64>,
    /// The affected object, as in an alarm: `cluster`, `node-2`, or a trunk's name.
    pub subject: String,
    /// The ID of the active alarm for this problem, if one has been raised.
    pub alarm: Option<u64>,
    /// Whether the problem is gone, and is listed only until its alarm clears.
    pub resolved: bool,
    /// Whether restarting a node could make this kind of problem worse. `holdline upgrade` waits
    /// until such a problem is resolved.
    pub blocks_restart: bool,
    /// What is wrong.
    pub detail: String,
    /// How to fix it.
    pub next_step: String,
}

impl Reason {
    /// Attributes the reason to a node.
    #[must_use]
    pub fn about(self, node: NodeId) -> Self {
        Self { node: Some(node.0), subject: super::alarm_subject(Some(node)), ..self }
    }
}
