//! `GET /v1/cluster/health`: green, yellow or red, with reasons. Always 200: the body says it.

use axum::Json;
use axum::extract::State;

use crate::cluster_api::NodeCertificate;
use crate::view::{ClusterHealthView, days_left};
use crate::{AdminOptions, Problem};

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
    let facts = options.api.cluster().await?;
    let now = options.api.now();
    let all = options.api.certificates();
    let days = |each: &NodeCertificate| (each.path.display().to_string(), days_left(each, now));
    let certificates: Vec<_> = all.iter().map(days).collect();
    Ok(Json(ClusterHealthView::new(&facts, &options.api.local(), &certificates)))
}
