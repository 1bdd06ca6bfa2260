//! `POST /v1/cluster/init`: founds a cluster of empty nodes, or of a restored node and empty ones.

use axum::Json;
use axum::extract::State;
use holdline_api as api;
use holdline_api::kind::{BadRequest, InitRejected};
use holdline_api::{ClusterInitView, InitQuery, Problem};
use holdline_raft::InitError;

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
    let founded = options.api.init_cluster(query.force).await.map_err(to_problem)?;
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

fn to_problem(error: InitError) -> Problem {
    let next_step = match error {
        InitError::Exists { .. } => {
            "nothing was changed; run holdline status, and if members have lost their data, see \
             docs/how-to/recover-from-data-loss.md"
        }
        InitError::Restored { .. } => {
            "send this request to the restored node (--url); all other nodes must be empty"
        }
        InitError::Quarantined { .. } => {
            "start the other members; to start over or restore a backup, empty its data directory"
        }
        InitError::OtherMembers { .. } => {
            "use the same cluster.name and cluster.members in all node files, and restart the nodes"
        }
        InitError::Unreachable { has_quorum: true, .. } => {
            "start them and retry; use --force (force=true) only if you are sure that they hold no data"
        }
        InitError::Unreachable { has_quorum: false, .. } => {
            "start them, check the network between the members, and retry"
        }
        InitError::InProgress { .. } => "retry in a few seconds",
        InitError::Storage(_) => "check this node's disk and log, then retry",
    };
    InitRejected::problem(error.to_string(), next_step)
}
