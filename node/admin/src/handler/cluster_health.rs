//! `GET /v1/cluster/health`: green, yellow or red, with reasons. The HTTP status is 200 in all
//! three cases.

use axum::Json;
use axum::extract::State;
use holdline_api as api;
use holdline_api::{ClusterHealthView, Problem};
use holdline_control::health::{HealthVerdict, cdr_copies, readiness};
use holdline_control::{ClusterStatus, LocalStatus};

use crate::AdminOptions;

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
    Ok(Json(view(verdict, &api.cluster().await?, &api.local())))
}

/// Combines the verdict with the responding node's details.
fn view(verdict: HealthVerdict, cluster: &ClusterStatus, local: &LocalStatus) -> ClusterHealthView {
    let checks = readiness::checks(local).into_iter();
    let mut members = super::nodes::views(cluster);
    for member in &mut members {
        member.alive = !verdict.down.contains(&holdline_model::NodeId(member.id));
    }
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
        members,
    }
}
