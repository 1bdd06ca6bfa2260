//! `GET /v1/cluster/health`: green, yellow or red, with reasons. The HTTP status is 200 in all
//! three cases.

use axum::Json;
use axum::extract::State;

use crate::cluster_api::NodeCertificate;
use crate::view::{ClusterHealthView, days_left};
use crate::{AdminOptions, ClusterApi, Problem};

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
    health_of(&*options.api).await.map(Json)
}

pub(super) async fn health_of(api: &dyn ClusterApi) -> Result<ClusterHealthView, Problem> {
    let cluster = api.cluster().await?;
    let now = api.now();
    let all = api.certificates();
    let days = |each: &NodeCertificate| (each.path.display().to_string(), days_left(each, now));
    let certificates: Vec<_> = all.iter().map(days).collect();
    Ok(ClusterHealthView::new(&cluster, &api.local(), &certificates))
}
