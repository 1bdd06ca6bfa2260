//! The cluster's health and its nodes.

use std::collections::BTreeMap;
use std::net::SocketAddr;

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use super::time::{self, Timestamp};
use crate::cluster_api::{ClusterStatus, LocalStatus, MemberStatus};
use crate::health::{HealthStatus, HealthVerdict, Reason};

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
    /// The node's SIP addresses.
    #[schema(value_type = Vec<String>)]
    pub sip: Vec<SocketAddr>,
    /// The address for inter-node RPC.
    #[schema(value_type = Option<String>)]
    pub rpc: Option<SocketAddr>,
    /// The address of the admin API.
    #[schema(value_type = Option<String>)]
    pub admin: Option<SocketAddr>,
}

impl ClusterHealthView {
    /// Combines the verdict with the responding node's details.
    #[must_use]
    pub fn new(verdict: HealthVerdict, cluster: &ClusterStatus, local: &LocalStatus) -> Self {
        let checks = crate::readiness::checks(local).into_iter();
        let mut members = NodeView::all(cluster);
        for member in &mut members {
            member.alive = !verdict.down.contains(&holdline_model::NodeId(member.id));
        }
        Self {
            status: verdict.status,
            reasons: verdict.reasons,
            failed_checks: checks
                .filter_map(|it| Some((it.name.to_owned(), it.failure?)))
                .collect(),
            cluster: cluster.cluster.to_string(),
            cluster_id: cluster.cluster_id.map(|id| id.to_string()),
            served_by: cluster.served_by.0,
            leader: cluster.leader.map(|node| node.0),
            term: cluster.term,
            format: cluster.format.0,
            quorum: verdict.quorum,
            voters_alive: verdict.voters_alive,
            failure_tolerance: verdict.failure_tolerance,
            cdr_copies: crate::cdr_copies::fewest(cluster),
            committed_index: cluster.committed_index,
            applied_index: cluster.applied_index,
            slots: cluster.slots,
            calls: cluster.members.iter().map(|member| member.calls).sum(),
            members,
        }
    }

    /// Returns whether this is the verdict of a leader with a quorum.
    #[must_use]
    pub fn has_quorum(&self) -> bool {
        self.leader.is_some()
            && self.reasons.iter().all(|it| it.code != crate::alarm::AlarmKind::NoQuorum.as_str())
    }
}

impl NodeView {
    /// Returns all members, ordered by id.
    #[must_use]
    pub fn all(cluster: &ClusterStatus) -> Vec<Self> {
        cluster.members.iter().map(|member| Self::new(member, cluster)).collect()
    }

    fn new(member: &MemberStatus, cluster: &ClusterStatus) -> Self {
        let record = member.record.as_ref();
        Self {
            id: member.node.0,
            pop: member.pop.to_string(),
            alive: member.alive,
            impairment: member.impairment.map(|why| why.to_string()),
            leader: cluster.leader == Some(member.node),
            voter: member.voter,
            draining: record.is_some_and(|record| record.draining),
            version: record.map(|record| record.version.clone()),
            max_format: member.reads.map(|format| format.0),
            started_at: record.map(|record| time::format(record.up_at)),
            lag: member.log_lag,
            has_all_cdrs: crate::cdr_copies::has_all(cluster, member.node),
            slots_owned: member.slots_owned,
            slots_preferred: member.slots_preferred,
            calls: member.calls,
            sip: record.map(|record| record.sip.clone()).unwrap_or_default(),
            rpc: record.map(|record| record.rpc),
            admin: record.map(|record| record.admin),
        }
    }
}
