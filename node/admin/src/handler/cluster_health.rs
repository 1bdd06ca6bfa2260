//! `GET /v1/cluster/health`: green, yellow or red, with reasons. The HTTP status is 200 in all
//! three cases.

use axum::Json;
use axum::extract::State;

use crate::view::ClusterHealthView;
use crate::{AdminOptions, Problem};

/// Show the cluster's health: green, yellow or red, with reasons
#[utoipa::path(
    get, path = "/v1/cluster/health", operation_id = "clusterHealth", tag = "cluster",
    responses(
        (status = 200, description = "The health; the status is 200 for every colour", body = ClusterHealthView),
    ),
)]
pub(crate) async fn cluster_health(
    State(options): State<AdminOptions>,
) -> Result<Json<ClusterHealthView>, Problem> {
    let api = &options.api;
    let verdict = api.health().await?;
    Ok(Json(ClusterHealthView::new(verdict, &api.cluster().await?, &api.local())))
}
