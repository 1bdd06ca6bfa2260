//! The cluster and its nodes.

use std::collections::BTreeMap;
use std::net::SocketAddr;

use holdline_model::NodeId;
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use super::time::{self, Timestamp};
use crate::cluster_api::{ClusterFacts, LocalFacts, MemberFacts};
use crate::health::{HealthStatus, Reason, judge};

/// How the cluster is.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct ClusterHealthView {
    /// `green`, `yellow` or `red`.
    pub status: HealthStatus,
    /// Why it is not green, the worst first.
    pub reasons: Vec<Reason>,
    /// The checks of `/readyz` that fail at the node that answers, each with its cause.
    #[serde(default)]
    pub failed_checks: BTreeMap<String, String>,
    /// The cluster's name.
    pub cluster: String,
    /// The node that answers.
    pub served_by: u64,
    /// The leader, as far as that node knows.
    pub leader: Option<u64>,
    /// Raft's term.
    pub term: u64,
    /// The cluster's format: what may be written, and which programs can take part.
    pub format: u8,
    /// Voters needed for a majority.
    pub quorum: usize,
    /// Voters that are alive.
    pub voters_alive: usize,
    /// How many more nodes may fail before calls are not served any more.
    pub failure_tolerance: usize,
    /// Index of the last entry known to be committed.
    pub committed_index: u64,
    /// Index of the last entry applied by the node that answers.
    pub applied_index: u64,
    /// How many slots there are.
    pub slots: usize,
    /// How many calls are up.
    pub calls: usize,
    /// The members, by id.
    pub members: Vec<NodeView>,
}

/// A node.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct NodeView {
    /// Which node.
    pub id: u64,
    /// Its site.
    pub pop: String,
    /// Whether it is alive.
    pub alive: bool,
    /// Whether it leads.
    pub leader: bool,
    /// Whether its vote counts towards a majority.
    pub voter: bool,
    /// Whether it is drained.
    pub draining: bool,
    /// Its software version; `null` if it never announced itself.
    pub version: Option<String>,
    /// The newest format that it reads; `null` if it has not said so.
    pub max_format: Option<u8>,
    /// When it announced itself.
    pub started_at: Option<Timestamp>,
    /// Entries it has not got yet; `null` if the node that answers does not know.
    pub lag: Option<u64>,
    /// Slots it owns.
    pub slots_owned: usize,
    /// Slots whose home it is.
    pub slots_preferred: usize,
    /// Calls it owns that are up.
    pub calls: usize,
    /// Its floating SIP addresses.
    #[schema(value_type = Vec<String>)]
    pub sip: Vec<SocketAddr>,
    /// Where other nodes reach it.
    #[schema(value_type = Option<String>)]
    pub rpc: Option<SocketAddr>,
    /// Where its admin API listens.
    #[schema(value_type = Option<String>)]
    pub admin: Option<SocketAddr>,
}

impl ClusterHealthView {
    /// The verdict on the facts; see [`judge`] for the certificates.
    #[must_use]
    pub fn new(facts: &ClusterFacts, local: &LocalFacts, certificates: &[(String, i64)]) -> Self {
        let checks = crate::readiness::checks(local).into_iter();
        let verdict = judge(facts, certificates);
        Self {
            status: verdict.status,
            reasons: verdict.reasons,
            failed_checks: checks.filter_map(|it| Some((it.name.to_owned(), it.fault?))).collect(),
            cluster: facts.cluster.to_string(),
            served_by: facts.served_by.0,
            leader: facts.leader.map(|node| node.0),
            term: facts.term,
            format: facts.format.0,
            quorum: verdict.quorum,
            voters_alive: verdict.voters_alive,
            failure_tolerance: verdict.failure_tolerance,
            committed_index: facts.committed_index,
            applied_index: facts.applied_index,
            slots: facts.slots,
            calls: facts.members.iter().map(|member| member.calls).sum(),
            members: NodeView::all(facts),
        }
    }
}

impl NodeView {
    /// The members, by id.
    #[must_use]
    pub fn all(facts: &ClusterFacts) -> Vec<Self> {
        facts.members.iter().map(|member| Self::new(member, facts.leader)).collect()
    }

    fn new(member: &MemberFacts, leader: Option<NodeId>) -> Self {
        let record = member.record.as_ref();
        Self {
            id: member.node.0,
            pop: member.pop.to_string(),
            alive: member.alive,
            leader: leader == Some(member.node),
            voter: member.voter,
            draining: record.is_some_and(|record| record.draining),
            version: record.map(|record| record.version.clone()),
            max_format: member.reads.map(|format| format.0),
            started_at: record.map(|record| time::format(record.up_at)),
            lag: member.log_lag,
            slots_owned: member.slots_owned,
            slots_preferred: member.slots_preferred,
            calls: member.calls,
            sip: record.map(|record| record.sip.clone()).unwrap_or_default(),
            rpc: record.map(|record| record.rpc),
            admin: record.map(|record| record.admin),
        }
    }
}
