//! Sends queries to the members, including this node, and collects the responses.
//!
//! Invariant: a member that is down delays a query by at most its deadline.

use std::collections::BTreeMap;
use std::future::pending;
use std::sync::Arc;
use std::time::Duration;

use holdline_api::{NodePurgeView, PurgeProgressView, PurgeState, QuotaView};
use holdline_cluster::forward::{Forwarder, Query, Responses};
use holdline_delivery::DeliveryState;
use holdline_model::privacy::PersonalNumber;
use holdline_model::{Name, NodeId, NodeRole};
use holdline_raft::RaftHandle;
use holdline_trace::{GatheredTraces, TraceRequest};
use tokio::time::{sleep, timeout};

use crate::health::monitor::ClusterMonitor;
use crate::queries::{EraseTraces, GetPurgeProgress, GetQuotaUsage, GetSinkStates, ReadTraces};

/// Collects what only a particular node has. Clones are cheap.
#[derive(Clone, Debug)]
pub struct Peers {
    pub(crate) raft: RaftHandle,
    pub(crate) forwarder: Forwarder,
    pub(crate) cluster: Arc<ClusterMonitor>,
}

impl Peers {
    /// Queries all nodes in parallel for up to 3 s, except the `silent` ones that have just failed
    /// to respond.
    pub async fn read_traces(&self, request: &TraceRequest, silent: &[NodeId]) -> GatheredTraces {
        // Each node limits the time of its own search.
        let deadline = |node| async move {
            if !silent.contains(&node) {
                pending::<()>().await;
            }
        };
        let query = ReadTraces(request.clone());
        let responses = self.forwarder.query_all(self.with_traces(), &query, deadline).await;
        GatheredTraces { nodes: responses.by_node, silent: responses.missing }
    }

    /// Has every node erase its traces of a number. Each responds with how many it has erased, or
    /// with `None` if it is still working.
    pub async fn erase_traces(&self, number: &PersonalNumber) -> Responses<Option<usize>> {
        let query = EraseTraces(number.clone());
        self.forwarder.query_all(self.with_traces(), &query, |_| pending::<()>()).await
    }

    /// Returns the state of each sink, or nothing if there is no leader or it does not respond.
    pub async fn sink_states(&self, leader: Option<NodeId>) -> BTreeMap<Name, DeliveryState> {
        let states = async { self.forwarder.query(leader?, &GetSinkStates()).await.ok() };
        timeout(LEADER_WITHIN, states).await.ok().flatten().unwrap_or_default()
    }

    /// Returns what a tenant uses of the nodes that respond promptly, or `None` if it is not metered.
    pub async fn quota_usage(&self, tenant: &Name) -> Option<QuotaView> {
        let query = GetQuotaUsage(tenant.clone());
        let deadline = |_| sleep(USAGE_WITHIN);
        let responses = self.forwarder.query_all(self.with_traces(), &query, deadline).await;
        responses.by_node.into_values().flatten().reduce(|one, other| QuotaView {
            max_commits_per_second: one.max_commits_per_second,
            commits_per_second: one.commits_per_second.max(other.commits_per_second),
            call_bytes: one.call_bytes + other.call_bytes,
            limited: one.limited || other.limited,
        })
    }

    /// Returns how far each member is with the last purge that an administrator requested.
    pub async fn purge_progress(&self) -> PurgeProgressView {
        let floor = self.raft.state().cdr_retention().manual_floor;
        let responses = self.query_members(&GetPurgeProgress(floor)).await;
        let unreachable = responses.missing.into_iter().map(|node| {
            let state = PurgeState::Unreachable;
            (node, NodePurgeView { node: node.0, state, remaining_bytes: None })
        });
        let nodes: BTreeMap<_, _> = unreachable.chain(responses.by_node).collect();
        PurgeProgressView { nodes: nodes.into_values().collect() }
    }

    /// Sends a query to all members, with a short deadline for those that seem to be down.
    pub(crate) async fn query_members<Q: Query>(&self, query: &Q) -> Responses<Q::Response> {
        self.query_within(query, SUSPECT_TIMEOUT).await
    }

    /// Returns the members that do not confirm a frequent change. One that is down hardly delays it.
    pub(crate) async fn await_members<Q: Query>(&self, query: &Q) -> Vec<NodeId> {
        self.query_within(query, BRIEF_TIMEOUT).await.missing
    }

    async fn query_within<Q: Query>(&self, query: &Q, if_down: Duration) -> Responses<Q::Response> {
        let status = self.cluster.status_without_calls();
        let me = status.served_by;
        let mut up = status.members;
        let members: Vec<NodeId> = up.iter().map(|member| member.node).collect();
        // A node without a lease does not count as alive, but it can still be reachable.
        up.retain(|member| member.alive || member.impairment.is_some() || member.node == me);
        let deadline = |node| {
            let is_up = up.iter().any(|member| member.node == node);
            sleep(if is_up { QUERY_TIMEOUT } else { if_down })
        };
        self.forwarder.query_all(members, query, deadline).await
    }

    /// Returns the members that handle SIP.
    fn with_traces(&self) -> Vec<NodeId> {
        let mut members = self.raft.status().members;
        members.retain(|_, member| member.role != NodeRole::Witness);
        members.into_keys().collect()
    }
}

/// The deadline for a member that is alive.
pub(crate) const QUERY_TIMEOUT: Duration = Duration::from_secs(2);

/// The deadline for a member that this node does not know to be alive. It is not skipped, because
/// gossip reports a member that has just started only after a few rounds.
const SUSPECT_TIMEOUT: Duration = Duration::from_secs(1);

/// Like [`SUSPECT_TIMEOUT`], for a query that follows every sign-up.
const BRIEF_TIMEOUT: Duration = Duration::from_millis(50);

const LEADER_WITHIN: Duration = Duration::from_millis(1_500);

/// An intercontinental round trip. A node that is down must not hold up `tenant show` for longer.
const USAGE_WITHIN: Duration = Duration::from_millis(500);
