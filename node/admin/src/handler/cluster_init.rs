//! `POST /v1/cluster/init`: founds a cluster of empty nodes, or of a restored node and empty ones.

use axum::Json;
use axum::extract::State;
use holdline_api as api;
use holdline_api::kind::{BadRequest, InitRejected};
use holdline_api::{ClusterInitView, InitQuery, Problem};

use crate::params::QueryParams;
use crate::{AdminOptions, Caller};

/// Initialize a new cluster
///
/// Send this once, to one node. All members must be running and empty, except that this node may
/// hold a restored backup. If the node already belongs to a cluster, nothing changes.
#[utoipa::path(
    post, path = api::init_cluster::PATH, operation_id = "initCluster", tag = "cluster", params(InitQuery),
    responses(
        (status = 200, description = "The cluster exists, and elects a leader within moments", body = ClusterInitView),
        BadRequest, InitRejected,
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
