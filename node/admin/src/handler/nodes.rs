//! `GET /v1/nodes`: the status of each member.

use axum::Json;
use axum::extract::State;
use holdline_api as api;
use holdline_api::{NodeView, PageView, Problem, time};
use holdline_control::health::cdr_copies;
use holdline_control::{ClusterStatus, MemberStatus};

use crate::AdminOptions;

/// List nodes, ordered by id
#[utoipa::path(
    get, path = api::list_nodes::PATH, operation_id = "listNodes", tag = "cluster",
    responses(
        (status = 200, description = "All nodes, on one page", body = PageView<NodeView>),
    ),
)]
pub(crate) async fn list(
    State(options): State<AdminOptions>,
) -> Result<Json<PageView<NodeView>>, Problem> {
    let cluster = options.api.cluster().await?;
    Ok(Json(PageView { items: views(&cluster), next: None }))
}

/// Returns all members, ordered by id.
pub(super) fn views(cluster: &ClusterStatus) -> Vec<NodeView> {
    cluster.members.iter().map(|member| view(member, cluster)).collect()
}

fn view(member: &MemberStatus, cluster: &ClusterStatus) -> NodeView {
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
        sip: record.map(|record| record.sip.clone()).unwrap_or_default(),
        rpc: record.map(|record| record.rpc),
        admin: record.map(|record| record.admin),
    }
}
