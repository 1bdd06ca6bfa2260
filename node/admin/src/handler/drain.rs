//! `POST` and `DELETE /v1/nodes/{id}/drain`: a node is to own nothing, or may own again.

use axum::Json;
use axum::extract::State;
use axum::http::StatusCode;
use holdline_model::NodeId;

use super::{LOG_INDEX, LoggedChange};
use crate::cluster_api::{ClusterApiError, ClusterFacts};
use crate::params::{NodePath, PathParams};
use crate::problem::kind::{BadRequest, NoHeir, NotFound};
use crate::view::NodeView;
use crate::{AdminOptions, Caller, Problem};

/// Move a node's slots and calls to others; nothing is dropped
#[utoipa::path(
    post, path = "/v1/nodes/{id}/drain", operation_id = "drainNode", tag = "cluster",
    params(NodePath),
    responses(
        (status = 202, description = "Its slots move now", body = NodeView, headers(
            ("holdline-log-index" = u64, description = "The entry of the log that holds the change"),
        )),
        BadRequest, NotFound, NoHeir,
    ),
)]
pub(crate) async fn drain(
    state: State<AdminOptions>,
    caller: Caller,
    path: PathParams<NodePath>,
) -> Result<LoggedChange<Json<NodeView>>, Problem> {
    set(state, caller, path, true).await
}

/// Let a drained node own slots again
#[utoipa::path(
    delete, path = "/v1/nodes/{id}/drain", operation_id = "undrainNode", tag = "cluster",
    params(NodePath),
    responses(
        (status = 202, description = "Its slots come back", body = NodeView, headers(
            ("holdline-log-index" = u64, description = "The entry of the log that holds the change"),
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
    let facts = options.api.cluster().await?;
    let before = view(&facts, node).ok_or(ClusterApiError::UnknownNode(node))?;
    if draining && !has_successor(&facts, node) {
        return Err(NoHeir::problem(
            format!(
                "no other node is alive and not drained: node {node}'s calls would be stranded"
            ),
            "bring up or undrain another node first",
        ));
    }
    let index = options.api.set_draining(node, draining).await?;
    caller.changed("node.draining", &before.draining, &draining);
    tracing::info!(event = "node.drain_set", %node, draining, "an administrator changes a drain");
    let facts = options.api.cluster().await?;
    let view = view(&facts, node).ok_or(ClusterApiError::UnknownNode(node))?;
    Ok((StatusCode::ACCEPTED, [(LOG_INDEX, index.to_string())], Json(view)))
}

fn view(facts: &ClusterFacts, node: NodeId) -> Option<NodeView> {
    NodeView::all(facts).into_iter().find(|view| view.id == node.0)
}

fn has_successor(facts: &ClusterFacts, node: NodeId) -> bool {
    let mut others = facts.members.iter().filter(|member| member.node != node && member.alive);
    others.any(|member| member.record.as_ref().is_some_and(|record| !record.draining))
}
