//! The cluster as a whole: its founding, health, nodes, drains, slots and key.

use axum::Json;
use axum::extract::State;
use axum::http::StatusCode;
use holdline_api as api;
use holdline_api::kind::{
    BadRequest, InitRejected, KeyRotationFailed, NoSuccessor, NotFound, Unavailable,
};
use holdline_api::{
    ClusterHealthView, ClusterInitView, InitQuery, KeyView, NodeView, PageView, Problem, SlotView,
    time,
};
use holdline_control::health::{HealthVerdict, cdr_copies, placement, pop_loss, readiness};
use holdline_control::{ClusterApiError, ClusterStatus, LocalStatus, MemberStatus};
use holdline_model::{NodeId, NodeRecord, NodeRole};

use super::{LOG_INDEX, LoggedChange};
use crate::params::{NodePath, PathParams, QueryParams};
use crate::{AdminOptions, Caller};

/// Initialize a new cluster
///
/// Send this once, to one node. All members must be running and empty, except that this node may
/// hold a restored backup. If the node already belongs to a cluster, nothing changes.
#[utoipa::path(
    post, path = api::init_cluster::PATH, operation_id = "initCluster", tag = "cluster", params(InitQuery),
    responses(
        (status = 200, description = "The cluster exists, and elects a leader within moments", body = ClusterInitView),
        BadRequest, InitRejected, Unavailable,
    ),
)]
pub(crate) async fn init(
    State(options): State<AdminOptions>,
    caller: Caller,
    QueryParams(query): QueryParams<InitQuery>,
) -> Result<Json<ClusterInitView>, Problem> {
    let founded = options.api.init_cluster(query.force).await?;
    let cluster_id = founded.cluster.to_string();
    if founded.is_new {
        caller.changed("cluster_id", &(), &cluster_id);
    }
    Ok(Json(ClusterInitView {
        cluster_id,
        created: founded.is_new,
        unreachable: founded.absent.iter().map(|node| node.0).collect(),
    }))
}

/// Show the cluster's health: green, yellow or red, with reasons
#[utoipa::path(
    get, path = api::cluster_health::PATH, operation_id = "clusterHealth", tag = "cluster",
    responses(
        (status = 200, description = "The health; the status is 200 for every colour", body = ClusterHealthView),
    ),
)]
pub(crate) async fn cluster_health(
    State(options): State<AdminOptions>,
) -> Result<Json<ClusterHealthView>, Problem> {
    let api = &options.api;
    let verdict = api.health().await?;
    let cluster = api.cluster().await?.with_down(&verdict.down);
    Ok(Json(health_view(verdict.with_calls(&cluster), &cluster, &api.local())))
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
        failed_checks: checks.filter_map(|it| Some((it.name.to_owned(), it.failure?))).collect(),
        cluster: cluster.cluster.to_string(),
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
        members: node_views(cluster),
        pop_losses: pop_loss::predict(cluster),
        layout_warnings: placement::layout(cluster).iter().map(ToString::to_string).collect(),
    }
}

/// List nodes, ordered by id
#[utoipa::path(
    get, path = api::list_nodes::PATH, operation_id = "listNodes", tag = "cluster",
    responses(
        (status = 200, description = "All nodes, on one page", body = PageView<NodeView>),
    ),
)]
pub(crate) async fn nodes(
    State(options): State<AdminOptions>,
) -> Result<Json<PageView<NodeView>>, Problem> {
    let cluster = options.api.cluster().await?;
    Ok(Json(PageView { items: node_views(&cluster), next: None }))
}

/// Returns all members, ordered by id.
fn node_views(cluster: &ClusterStatus) -> Vec<NodeView> {
    cluster.members.iter().map(|member| node_view(member, cluster)).collect()
}

fn staying_leg_view(leg: &holdline_control::StayingLeg) -> holdline_api::StayingLegView {
    holdline_api::StayingLegView {
        call: leg.call.to_string(),
        party: leg.party.clone(),
        peer: leg.peer,
        reason: leg.reason.to_owned(),
    }
}

fn node_view(member: &MemberStatus, cluster: &ClusterStatus) -> NodeView {
    let record = member.record.as_ref();
    NodeView {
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
        has_all_cdrs: cdr_copies::has_all(cluster, member.node),
        slots_owned: member.slots_owned,
        slots_preferred: member.slots_preferred,
        calls: member.calls,
        calls_at_address: member.calls_at_address.count,
        legs_at_address: member.calls_at_address.legs.iter().map(staying_leg_view).collect(),
        address_scope: record.map(|record| record.address_scope.as_str().to_owned()),
        sip: record.map(|record| record.sip.clone()).unwrap_or_default(),
        rpc: record.map(|record| record.rpc.to_string()),
        admin: record.map(|record| record.admin),
    }
}

/// Drain a node: move its slots and calls to other nodes without dropping any
#[utoipa::path(
    post, path = api::drain_node::PATH, operation_id = "drainNode", tag = "cluster",
    params(NodePath),
    responses(
        (status = 202, description = "The slots are being moved", body = NodeView, headers(
            ("holdline-log-index" = u64, description = "The log index of the change"),
        )),
        BadRequest, NotFound, NoSuccessor,
    ),
)]
pub(crate) async fn drain(
    state: State<AdminOptions>,
    caller: Caller,
    path: PathParams<NodePath>,
) -> Result<LoggedChange<Json<NodeView>>, Problem> {
    set_draining(state, caller, path, true).await
}

/// Undrain a node, so that it can own slots again
#[utoipa::path(
    delete, path = api::undrain_node::PATH, operation_id = "undrainNode", tag = "cluster",
    params(NodePath),
    responses(
        (status = 202, description = "The slots will fail back", body = NodeView, headers(
            ("holdline-log-index" = u64, description = "The log index of the change"),
        )),
        BadRequest, NotFound,
    ),
)]
pub(crate) async fn undrain(
    state: State<AdminOptions>,
    caller: Caller,
    path: PathParams<NodePath>,
) -> Result<LoggedChange<Json<NodeView>>, Problem> {
    set_draining(state, caller, path, false).await
}

async fn set_draining(
    State(options): State<AdminOptions>,
    caller: Caller,
    PathParams(path): PathParams<NodePath>,
    draining: bool,
) -> Result<LoggedChange<Json<NodeView>>, Problem> {
    let node = path.node()?;
    let cluster = options.api.cluster().await?;
    let before = find_node(&cluster, node).ok_or(ClusterApiError::UnknownNode(node))?;
    if draining && !has_successor(&cluster, node) {
        return Err(NoSuccessor::problem(
            format!(
                "cannot drain node {node}: all other nodes are down, drained or witnesses, so none can take over its calls"
            ),
            "start or undrain another node first",
        ));
    }
    let index = options.api.set_draining(node, draining).await?;
    caller.changed("node.draining", &before.draining, &draining);
    tracing::info!(event = "node.drain_set", %node, draining, "drain state changed by an administrator");
    let cluster = options.api.cluster().await?;
    let view = find_node(&cluster, node).ok_or(ClusterApiError::UnknownNode(node))?;
    Ok((StatusCode::ACCEPTED, [(LOG_INDEX, index.to_string())], Json(view)))
}

fn find_node(cluster: &ClusterStatus, node: NodeId) -> Option<NodeView> {
    node_views(cluster).into_iter().find(|view| view.id == node.0)
}

fn has_successor(cluster: &ClusterStatus, node: NodeId) -> bool {
    let mut others = cluster.members.iter().filter(|member| member.node != node && member.alive);
    let takes_calls = |record: &NodeRecord| record.role == NodeRole::Full && !record.draining;
    others.any(|member| member.voter && member.record.as_ref().is_some_and(takes_calls))
}

/// List slots and their owners
#[utoipa::path(
    get, path = api::list_slots::PATH, operation_id = "listSlots", tag = "cluster",
    responses(
        (status = 200, description = "All slots, on one page", body = PageView<SlotView>),
    ),
)]
pub(crate) async fn slots(
    State(options): State<AdminOptions>,
) -> Result<Json<PageView<SlotView>>, Problem> {
    let slots = options.api.slots();
    Ok(Json(PageView { items: slots.iter().map(SlotView::from).collect(), next: None }))
}

/// Show the ids of the active and accepted cluster keys
#[utoipa::path(
    get, path = api::show_key::PATH, operation_id = "showKey", tag = "cluster",
    responses((status = 200, description = "The keys", body = KeyView)),
)]
pub(crate) async fn key(State(options): State<AdminOptions>) -> Json<KeyView> {
    Json(options.api.keys.status())
}

/// Rotate the cluster key without interrupting calls
#[utoipa::path(
    post, path = api::rotate_key::PATH, operation_id = "rotateKey", tag = "cluster",
    responses(
        (status = 202, description = "The new key is being distributed to all members", body = KeyView),
        KeyRotationFailed,
    ),
)]
pub(crate) async fn rotate_key(
    State(options): State<AdminOptions>,
    caller: Caller,
) -> Result<(StatusCode, Json<KeyView>), Problem> {
    tracing::info!(event = "key.rotation_requested", "key rotation requested by an administrator");
    let before = options.api.keys.status().accepted;
    options.api.keys.begin().await?;
    caller.changed("keys", &before, &options.api.keys.status().accepted);
    Ok((StatusCode::ACCEPTED, Json(options.api.keys.status())))
}
