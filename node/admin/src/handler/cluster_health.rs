//! `GET /v1/cluster/health`: green, yellow or red, with reasons. Always 200: the body says it.

use axum::Json;
use axum::extract::State;

use crate::cluster_api::NodeCertificate;
use crate::view::{ClusterHealthView, days_left};
use crate::{AdminOptions, ClusterApi, Problem};

/// How the cluster is, and why: green, yellow or red
#[utoipa::path(
    get, path = "/v1/cluster/health", operation_id = "clusterHealth", tag = "cluster",
    responses(
        (status = 200, description = "The verdict; 200 whatever it is", body = ClusterHealthView),
    ),
)]
pub(crate) async fn cluster_health(
    State(options): State<AdminOptions>,
) -> Result<Json<ClusterHealthView>, Problem> {
    health_of(&*options.api).await.map(Json)
}

pub(super) async fn health_of(api: &dyn ClusterApi) -> Result<ClusterHealthView, Problem> {
    let facts = api.cluster().await?;
    let now = api.now();
    let all = api.certificates();
    let days = |each: &NodeCertificate| (each.path.display().to_string(), days_left(each, now));
    let certificates: Vec<_> = all.iter().map(days).collect();
    Ok(ClusterHealthView::new(&facts, &api.local(), &certificates))
}
