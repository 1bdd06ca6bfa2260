//! `/v1/nodes/{id}/drain`: drains and undrains a node.

use axum::Json;
use axum::extract::State;
use axum::http::StatusCode;
use holdline_api as api;
use holdline_api::kind::{BadRequest, NoSuccessor, NotFound};
use holdline_api::{NodeView, Problem};
use holdline_control::{ClusterApiError, ClusterStatus};
use holdline_model::NodeId;

use super::{LOG_INDEX, LoggedChange};
use crate::params::{NodePath, PathParams};
use crate::{AdminOptions, Caller};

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
    set(state, caller, path, true).await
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
    set(state, caller, path, false).await
}

async fn set(
    State(options): State<AdminOptions>,
    caller: Caller,
    PathParams(path): PathParams<NodePath>,
    draining: bool,
) -> Result<LoggedChange<Json<NodeView>>, Problem> {
    let node = path.node()?;
    let cluster = options.api.cluster().await?;
    let before = view(&cluster, node).ok_or(ClusterApiError::UnknownNode(node))?;
    if draining && !has_successor(&cluster, node) {
        return Err(NoSuccessor::problem(
            format!(
                "cannot drain node {node}: all other nodes are down or drained, so none can take over its calls"
            ),
            "start or undrain another node first",
        ));
    }
    let index = options.api.set_draining(node, draining).await?;
    caller.changed("node.draining", &before.draining, &draining);
    tracing::info!(event = "node.drain_set", %node, draining, "drain state changed by an administrator");
    let cluster = options.api.cluster().await?;
    let view = view(&cluster, node).ok_or(ClusterApiError::UnknownNode(node))?;
    Ok((StatusCode::ACCEPTED, [(LOG_INDEX, index.to_string())], Json(view)))
}

fn view(cluster: &ClusterStatus, node: NodeId) -> Option<NodeView> {
    super::nodes::views(cluster).into_iter().find(|view| view.id == node.0)
}

fn has_successor(cluster: &ClusterStatus, node: NodeId) -> bool {
    let mut others = cluster.members.iter().filter(|member| member.node != node && member.alive);
    others.any(|member| member.record.as_ref().is_some_and(|record| !record.draining))
}
