//! The cluster as a whole: its founding, its health, its format, and its nodes and their drains.

use std::collections::BTreeMap;
use std::fmt;
use std::net::SocketAddr;

use holdline_derive::{View, endpoints};
use holdline_model::{AddressScope, CallId, Name, NodeId};
use serde::{Deserialize, Serialize};
use utoipa::{IntoParams, ToSchema};

use super::{NODE_ID, PopLossView, YesQuery};
use crate::operation::{LOG_INDEX, status};
use crate::page::PageView;
use crate::route::Reply;
use crate::table::{Cell, Tone};
use crate::time::Timestamp;
use crate::{as_text, schema};

endpoints! {
    handler: ClusterApi,
    tag: "cluster",

    /// Show the cluster's health: green, yellow or red, with reasons
    fn cluster_health() -> ClusterHealthView {
        route: GET "/v1/cluster/health",
        roles: VIEWER,
        audit: Never,
        consistency: Local,
        responses: [status(200, "The health; the status is 200 for every colour")],
    }

    /// Initialize a new cluster
    ///
    /// Send this once, to one node. All members must be running and empty, except that this node may
    /// hold a restored backup. If the node already belongs to a cluster, nothing changes.
    fn init_cluster(query: InitQuery) -> ClusterInitView {
        route: POST "/v1/cluster/init",
        roles: ADMIN,
        audit: Urgent,
        consistency: Local,
        responses: [status(200, "The cluster exists, and elects a leader within moments")],
        problems: [InitRejected],
    }

    /// Finalize an upgrade: switch the cluster to the newest format, which ends rollback
    ///
    /// Every member must be up and support that format. If the cluster already uses it, nothing changes.
    fn finalize_upgrade(query: YesQuery) -> FinalizedView {
        route: POST "/v1/cluster/finalize",
        roles: ADMIN,
        audit: Change,
        responses: [status(200, "The active format")],
        problems: [ChangeRejected, ConfirmationRequired],
    }

    /// Compare the state of all members now
    ///
    /// If a check is already running, no other is started. The check has finished when
    /// `replicas.checked_index` in the cluster's health has reached the index in the response.
    fn start_replica_check() -> Reply<ReplicaCheckView> {
        route: POST "/v1/cluster/replica-check",
        roles: OPERATOR,
        audit: Change,
        responses: [status(202, "The members are computing their digests").headers(&[LOG_INDEX])],
    }

    /// List nodes, ordered by id
    fn list_nodes() -> PageView<NodeView> {
        route: GET "/v1/nodes",
        roles: VIEWER,
        audit: Never,
        consistency: Local,
        responses: [status(200, "All nodes, on one page")],
    }

    /// Drain a node: move its slots and calls to other nodes without dropping any
    fn drain_node(#[path(NODE_ID)] id: NodeId) -> Reply<NodeView> {
        route: POST "/v1/nodes/{id}/drain",
        roles: OPERATOR,
        audit: Change,
        responses: [status(202, "The slots are being moved").headers(&[LOG_INDEX])],
        problems: [NotFound, NoSuccessor],
    }

    /// Undrain a node, so that it can own slots again
    fn undrain_node(#[path(NODE_ID)] id: NodeId) -> Reply<NodeView> {
        route: DELETE "/v1/nodes/{id}/drain",
        roles: OPERATOR,
        audit: Change,
        responses: [status(202, "The slots will fail back").headers(&[LOG_INDEX])],
        problems: [NotFound],
    }
}

/// The cluster's health. It is the leader's verdict, or red if the responding node cannot get it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct ClusterHealthView {
    pub status: HealthStatus,
    /// Why the cluster is not green, worst first.
    pub reasons: Vec<Reason>,
    /// The `/readyz` checks that fail on the responding node, each with its cause.
    #[serde(default)]
    pub failed_checks: BTreeMap<String, String>,
    #[schema(value_type = schema::Name)]
    pub cluster: Name,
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
    /// The number of customers' open alerts of each kind. They do not affect `status`.
    #[serde(default)]
    pub alerts: BTreeMap<String, usize>,
    /// Whether the cluster is one node that never had another member, and so is green although its
    /// failure tolerance is 0.
    #[serde(default)]
    pub standalone: bool,
    /// The results of the replica checks; `null` without a leader.
    #[serde(default)]
    pub replicas: Option<ReplicasView>,
    /// The members, ordered by id.
    pub members: Vec<NodeView>,
    /// What the loss of each PoP would do, ordered by name; empty if there is only one.
    pub pop_losses: Vec<PopLossView>,
    /// Signs that the layout does not do what was intended, each with a fix. They do not affect
    /// `status`.
    pub layout_warnings: Vec<String>,
}

impl ClusterHealthView {
    /// Returns whether this is the verdict of a leader with a quorum.
    #[must_use]
    pub fn has_quorum(&self) -> bool {
        self.leader.is_some() && self.reasons.iter().all(|reason| reason.code != "no_quorum")
    }
}

/// The result of finalizing an upgrade.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct FinalizedView {
    /// The active storage and wire format.
    pub format: u8,
    /// `false` if the cluster already used that format, and nothing was changed.
    pub changed: bool,
}

/// An upgrade that is not finalized: some member supports a newer format than the cluster uses.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PendingUpgrade {
    /// The newest format that a member supports.
    pub format: u8,
    /// The members that prevent the finalization, each with its reason.
    pub obstacle: Option<String>,
}

impl PendingUpgrade {
    /// Returns the pending upgrade of a cluster that uses the format `active`.
    #[must_use]
    pub fn of(active: u8, members: &[NodeView]) -> Option<Self> {
        let format = members.iter().filter_map(|node| node.max_format).max()?;
        let obstacle = |node: &NodeView| match node.max_format {
            _ if !node.alive => Some(format!("node {} is down", node.id)),
            None => Some(format!("node {} has not reported its version yet", node.id)),
            Some(own) if own < format => Some(format!("node {} runs an older version", node.id)),
            Some(_) => None,
        };
        let obstacles: Vec<_> = members.iter().filter_map(obstacle).collect();
        let obstacle = (!obstacles.is_empty()).then(|| obstacles.join(", "));
        (format > active).then_some(Self { format, obstacle })
    }

    /// Returns what the operator should do.
    #[must_use]
    pub const fn next_step(&self) -> &'static str {
        match self.obstacle {
            Some(_) => "run the new version on every member, then: holdline upgrade finalize",
            None => "when you no longer need to roll back, run: holdline upgrade finalize",
        }
    }
}

impl fmt::Display for PendingUpgrade {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "format {} is not finalized, so a rollback is still possible", self.format)?;
        self.obstacle.as_ref().map_or(Ok(()), |obstacle| write!(f, " ({obstacle})"))
    }
}

/// A replica check that has started.
#[derive(Clone, Copy, Debug, Serialize, Deserialize, ToSchema)]
pub struct ReplicaCheckView {
    /// The log index at which the members are compared.
    pub index: u64,
}

/// The results of comparing the members' replicated state.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct ReplicasView {
    /// The log index of the last check that has finished; `null` before the first.
    pub checked_index: Option<u64>,
    /// The members that were down or too slow for that check.
    pub not_compared: Vec<u64>,
    /// The members that the alarm `replicas_diverged` is about.
    pub diverged: Vec<u64>,
    /// The log index of the last check in which all members agreed.
    pub agreed_index: Option<u64>,
    /// The time of that check.
    pub agreed_at: Option<Timestamp>,
    /// Whether the cluster has several members, and no check has found them all equal for three hours.
    pub overdue: bool,
}

impl ReplicasView {
    /// Describes the results in one line. Returns `None` until the first check has run or is overdue.
    #[must_use]
    pub fn summary(&self) -> Option<String> {
        if self.checked_index.is_none() && !self.overdue {
            return None;
        }
        let agreed = match self.agreed_at.as_ref().zip(self.agreed_index) {
            Some((at, index)) => format!("replicas last agreed at {at} (log index {index})"),
            None => "no check has found all replicas equal yet".to_owned(),
        };
        let mut parts = vec![agreed];
        for (what, nodes) in [("diverged", &self.diverged), ("not compared", &self.not_compared)] {
            let nodes: Vec<_> = nodes.iter().map(|node| format!("node {node}")).collect();
            parts.extend((!nodes.is_empty()).then(|| format!("{what}: {}", nodes.join(", "))));
        }
        parts
            .extend(self.overdue.then(|| "overdue: run holdline doctor --compare-replicas".into()));
        Some(parts.join("; "))
    }
}

/// A node's status.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema, View)]
pub struct NodeView {
    #[view(column = "Node")]
    pub id: u64,
    #[view(column = "PoP")]
    #[schema(value_type = schema::Name)]
    pub pop: Name,
    #[view(column = "State", cell = Self::state)]
    pub alive: bool,
    /// Why the node cannot serve calls although it is running; `null` if it is not impaired.
    #[serde(default)]
    pub impairment: Option<String>,
    pub leader: bool,
    /// Whether the node counts towards the quorum.
    pub voter: bool,
    /// Whether the node is draining or drained.
    pub draining: bool,
    #[view(column = "Slots")]
    pub slots_owned: usize,
    /// The number of slots whose preferred owner it is.
    #[view(column = "Preferred")]
    pub slots_preferred: usize,
    /// The number of active calls that it owns.
    #[view(column = "Calls")]
    pub calls: usize,
    /// While the node is draining, the number of active calls whose signaling or audio uses an
    /// address that it holds; otherwise 0. The drain is complete when this and `slots_owned` are 0.
    pub calls_at_address: usize,
    /// The first 20 legs of those calls that have not left.
    #[serde(default)]
    pub legs_at_address: Vec<StayingLegView>,
    /// Replication lag in log entries; `null` if the responding node does not know it.
    #[view(column = "Lag")]
    pub lag: Option<u64>,
    /// Whether the node has a copy of all CDRs; `null` if it has not reported.
    pub has_all_cdrs: Option<bool>,
    /// The Holdline version; `null` if the node has never started.
    #[view(column = "Version")]
    pub version: Option<String>,
    /// The newest format that the node supports; `null` if unknown.
    pub max_format: Option<u8>,
    /// When the node last started.
    pub started_at: Option<Timestamp>,
    /// How far the node's SIP addresses can move: `node`, `pop` or `cluster`; `null` if the node
    /// has never started.
    pub address_scope: Option<SipAddressScope>,
    /// The node's SIP addresses.
    #[view(column = "SIP", cell = Self::first_address)]
    #[schema(value_type = Vec<schema::SocketAddr>)]
    pub sip: Vec<SocketAddr>,
    /// The address for inter-node RPC.
    pub rpc: Option<String>,
    /// The address of the admin API.
    #[schema(value_type = Option<schema::SocketAddr>)]
    pub admin: Option<SocketAddr>,
}

impl NodeView {
    /// Returns the state in one word: `impaired`, `down`, `drained`, `draining`, `leader` or `up`.
    #[must_use]
    pub fn state(&self) -> Cell {
        let is_idle = self.slots_owned == 0 && self.calls_at_address == 0;
        let (tone, word) = match (self.alive, self.draining) {
            (false, _) if self.impairment.is_some() => (Tone::Bad, "impaired"),
            (false, _) => (Tone::Bad, "down"),
            (true, true) if is_idle => (Tone::Warn, "drained"),
            (true, true) => (Tone::Warn, "draining"),
            (true, false) if self.leader => (Tone::Good, "leader"),
            (true, false) => (Tone::Good, "up"),
        };
        Cell::State(tone, word.to_owned())
    }

    fn first_address(&self) -> Option<SocketAddr> {
        self.sip.first().copied()
    }
}

/// How far a node's SIP addresses can move.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema, View)]
#[serde(rename_all = "snake_case")]
#[view(from = AddressScope)]
pub enum SipAddressScope {
    Node,
    Pop,
    Cluster,
}

/// A leg that a draining node still serves.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct StayingLegView {
    #[serde(with = "as_text")]
    #[schema(value_type = schema::CallId)]
    pub call: CallId,
    /// The user, or else the trunk.
    pub party: String,
    /// The peer's SIP address.
    #[schema(value_type = schema::SocketAddr)]
    pub peer: SocketAddr,
    /// `ringing`; `moving` while its re-INVITE is pending; `rejected` if the peer did not accept that;
    /// `unreachable` if no other node reaches the peer; `media` if only the audio is still relayed here;
    /// `stream` if the drain waits for its stream to end.
    pub reason: StayingReason,
}

impl fmt::Display for StayingLegView {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { call, party, peer, reason } = self;
        write!(f, "{party} at {peer} in call {call} ({reason})")
    }
}

/// Why a leg has not left a draining node.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema, View)]
#[serde(rename_all = "snake_case")]
pub enum StayingReason {
    Ringing,
    Moving,
    Rejected,
    Unreachable,
    Media,
    Stream,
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
    pub cluster_id: String,
    /// `false` if the cluster was initialized before, and nothing was changed.
    pub created: bool,
    /// The members that did not respond. They join when they start.
    pub unreachable: Vec<u64>,
}

/// The cluster's overall health.
#[derive(
    Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, ToSchema, View,
)]
#[serde(rename_all = "snake_case")]
pub enum HealthStatus {
    /// Every node is ready, no alarm is active, and a node can fail unless it is meant to be alone.
    Green,
    /// Calls are served, but the cluster needs attention.
    Yellow,
    /// Calls or records are affected: there is no quorum, or a critical condition holds.
    Red,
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
