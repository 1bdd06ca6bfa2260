//! The cluster as a whole: its founding, its health, its format, and its nodes and their drains.

use std::sync::Arc;

use holdline_api::kind::{ChangeRejected, NoSuccessor};
use holdline_api::{
    ClusterApi, ClusterHealthView, ClusterInitView, FinalizedView, InitQuery, LOG_INDEX, NodeView,
    PageView, PendingUpgrade, Problem, ReplicaCheckView, Reply, YesQuery, time,
};
use holdline_control::health::rules::{HealthVerdict, cdr_copies, placement, pop_loss, readiness};
use holdline_control::{
    ClusterApiError, ClusterMonitor, ClusterStatus, Control, HealthMonitor, LocalStatus,
    MemberStatus, Membership, NodeMonitor,
};
use holdline_model::replica_check::ReplicaCheckCommand;
use holdline_model::{Command, Format, NodeId, NodeRecord, NodeRole, Rejection};
use holdline_runtime::{Replica, ReplicaError};

use crate::Caller;
use crate::dispatch::Context;

pub(super) struct Cluster {
    monitor: Arc<ClusterMonitor>,
    health: Arc<HealthMonitor>,
    node: Arc<NodeMonitor>,
    membership: Membership,
    replica: Replica,
}

impl ClusterApi<Context> for Cluster {
    async fn cluster_health(&self, _: &Context) -> Result<ClusterHealthView, Problem> {
        let verdict = self.health.verdict().await?;
        let cluster = self.monitor.status().await?.with_down(&verdict.down);
        Ok(health_view(verdict.with_calls(&cluster), &cluster, &self.node.status()))
    }

    async fn init_cluster(
        &self,
        Context { caller, .. }: &Context,
        query: InitQuery,
    ) -> Result<ClusterInitView, Problem> {
        let founded = self.membership.init(query.force).await?;
        let cluster_id = founded.cluster.to_string();
        if founded.is_new {
            caller.changed("cluster_id", &(), &cluster_id);
        }
        Ok(ClusterInitView {
            cluster_id,
            created: founded.is_new,
            unreachable: founded.absent.iter().map(|node| node.0).collect(),
        })
    }

    async fn finalize_upgrade(
        &self,
        Context { caller, .. }: &Context,
        query: YesQuery,
    ) -> Result<FinalizedView, Problem> {
        let cluster = self.monitor.status_without_calls();
        let active = cluster.format.0;
        let Some(pending) = pending_upgrade(&cluster) else {
            return Ok(FinalizedView { format: active, changed: false });
        };
        if let Some(obstacle) = &pending.obstacle {
            let detail = format!("cannot finalize the upgrade: {obstacle}");
            return Err(ChangeRejected::problem(detail, pending.next_step()));
        }
        let format = pending.format;
        if !query.yes {
            let effect = format!(
                "switches the cluster from format {active} to format {format}, after which it \
                 cannot be rolled back to the previous version"
            );
            return Err(ClusterApiError::unconfirmed(effect).into());
        }
        self.membership.set_format(Format(format)).await?;
        caller.changed("format", &active, &format);
        tracing::info!(event = "format.upgraded", format, "upgrade finalized by an administrator");
        Ok(FinalizedView { format, changed: true })
    }

    async fn start_replica_check(
        &self,
        Context { caller, .. }: &Context,
    ) -> Result<Reply<ReplicaCheckView>, Problem> {
        let start = ReplicaCheckCommand::Start { at: self.replica.clock.utc() };
        let index = self.replica.committed(&Command::ReplicaCheck(Box::new(start))).await?;
        caller.changed("replica_check", &None::<u64>, &index);
        Ok(Reply::new(ReplicaCheckView { index }).header(LOG_INDEX, index))
    }

    async fn list_nodes(&self, _: &Context) -> Result<PageView<NodeView>, Problem> {
        let cluster = self.monitor.status().await?;
        Ok(PageView { items: node_views(&cluster), next: None })
    }

    async fn drain_node(
        &self,
        Context { caller, .. }: &Context,
        node: NodeId,
    ) -> Result<Reply<NodeView>, Problem> {
        self.set_draining(caller, node, true).await
    }

    async fn undrain_node(
        &self,
        Context { caller, .. }: &Context,
        node: NodeId,
    ) -> Result<Reply<NodeView>, Problem> {
        self.set_draining(caller, node, false).await
    }
}

impl Cluster {
    pub(super) fn new(control: &Control) -> Self {
        Self {
            monitor: Arc::clone(&control.cluster),
            health: Arc::clone(&control.health),
            node: Arc::clone(&control.node),
            membership: control.membership.clone(),
            replica: control.replica.clone(),
        }
    }

    async fn set_draining(
        &self,
        caller: &Caller,
        node: NodeId,
        draining: bool,
    ) -> Result<Reply<NodeView>, Problem> {
        let cluster = self.monitor.status().await?;
        let before = find_node(&cluster, node)?;
        if draining && !has_successor(&cluster, node) {
            return Err(NoSuccessor::problem(
                format!(
                    "cannot drain node {node}: all other nodes are down, drained or witnesses, so none can take over its calls"
                ),
                "start or undrain another node first",
            ));
        }
        let index = self.membership.set_draining(node, draining).await?;
        caller.changed("node.draining", &before.draining, &draining);
        tracing::info!(event = "node.drain_set", %node, draining, "drain state changed by an administrator");
        let view = find_node(&self.monitor.status().await?, node)?;
        Ok(Reply::new(view).header(LOG_INDEX, index))
    }
}

/// Combines the verdict with the responding node's details.
fn health_view(
    verdict: HealthVerdict,
    cluster: &ClusterStatus,
    local: &LocalStatus,
) -> ClusterHealthView {
    let checks = readiness::checks(local).into_iter();
    ClusterHealthView {
        status: verdict.status,
        reasons: verdict.reasons,
        failed_checks: checks
            .filter_map(|check| Some((check.name.to_owned(), check.failure?)))
            .collect(),
        cluster: cluster.cluster.clone(),
        cluster_id: cluster.cluster_id.map(|id| id.to_string()),
        served_by: cluster.served_by.0,
        leader: cluster.leader.map(|node| node.0),
        term: cluster.term,
        format: cluster.format.0,
        quorum: verdict.quorum,
        voters_alive: verdict.voters_alive,
        failure_tolerance: verdict.failure_tolerance,
        cdr_copies: cdr_copies::fewest(cluster),
        committed_index: cluster.committed_index,
        applied_index: cluster.applied_index,
        slots: cluster.slots,
        calls: cluster.members.iter().map(|member| member.calls).sum(),
        alerts: verdict.alerts,
        replicas: verdict.replicas,
        standalone: cluster.is_standalone(),
        members: node_views(cluster),
        pop_losses: pop_loss::predict(cluster),
        layout_warnings: placement::layout(cluster).iter().map(ToString::to_string).collect(),
    }
}

/// Returns the upgrade that awaits finalization, if there is one.
pub(super) fn pending_upgrade(cluster: &ClusterStatus) -> Option<PendingUpgrade> {
    PendingUpgrade::of(cluster.format.0, &node_views(cluster))
}

/// Returns all members, ordered by id.
fn node_views(cluster: &ClusterStatus) -> Vec<NodeView> {
    cluster.members.iter().map(|member| node_view(member, cluster)).collect()
}

fn node_view(member: &MemberStatus, cluster: &ClusterStatus) -> NodeView {
    let record = member.record.as_ref();
    NodeView {
        id: member.node.0,
        pop: member.pop.clone(),
        alive: member.alive,
        impairment: member.impairment.map(|why| why.to_string()),
        leader: cluster.leader == Some(member.node),
        voter: member.voter,
        draining: record.is_some_and(|record| record.draining),
        version: record.map(|record| record.version.clone()),
        max_format: member.reads.map(|format| format.0),
        started_at: record.map(|record| time::format(record.up_at)),
        lag: member.log_lag,
        has_all_cdrs: cdr_copies::has_all(cluster, member.node),
        slots_owned: member.slots_owned,
        slots_preferred: member.slots_preferred,
        calls: member.calls,
        calls_at_address: member.calls_at_address.count,
        legs_at_address: member.calls_at_address.legs.clone(),
        address_scope: record.map(|record| record.address_scope.into()),
        sip: record.map(|record| record.sip.clone()).unwrap_or_default(),
        rpc: record.map(|record| record.rpc.to_string()),
        admin: record.map(|record| record.admin),
    }
}

fn find_node(cluster: &ClusterStatus, node: NodeId) -> Result<NodeView, ReplicaError> {
    let member = cluster.members.iter().find(|member| member.node == node);
    Ok(node_view(member.ok_or(Rejection::UnknownNode { node })?, cluster))
}

fn has_successor(cluster: &ClusterStatus, node: NodeId) -> bool {
    let mut others = cluster.members.iter().filter(|member| member.node != node && member.alive);
    let takes_calls = |record: &NodeRecord| record.role == NodeRole::Full && !record.draining;
    others.any(|member| member.voter && member.record.as_ref().is_some_and(takes_calls))
}
