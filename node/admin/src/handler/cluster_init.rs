//! `POST /v1/cluster/init`: founds a cluster of empty nodes, or of a restored node and empty ones.

use axum::Json;
use axum::extract::State;
use holdline_raft::InitError;
use serde::{Deserialize, Serialize};
use utoipa::{IntoParams, ToSchema};

use crate::params::QueryParams;
use crate::problem::kind::{BadRequest, InitRejected};
use crate::{AdminOptions, Caller, Problem};

#[derive(Debug, Deserialize, IntoParams)]
#[serde(deny_unknown_fields)]
#[into_params(parameter_in = Query)]
pub(crate) struct InitQuery {
    /// Proceed although a minority of the members is unreachable
    #[serde(default)]
    force: bool,
}

/// Initialize a new cluster
///
/// Send this once, to one node. All members must be running and empty, except that this node may
/// hold a restored backup. If the node already belongs to a cluster, nothing changes.
#[utoipa::path(
    post, path = "/v1/cluster/init", operation_id = "initCluster", tag = "cluster", params(InitQuery),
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

/// The result of initializing a cluster.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct ClusterInitView {
    /// The cluster's ID.
    pub cluster_id: String,
    /// `false` if the cluster was initialized before, and nothing was changed.
    pub created: bool,
    /// The members that did not respond. They join when they start.
    pub unreachable: Vec<u64>,
}
