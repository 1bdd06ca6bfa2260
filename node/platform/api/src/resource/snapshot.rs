//! Backups of the replicated state, and loading their CDRs after a restore.

use axum::body::Body;
use holdline_derive::endpoints;
use serde::{Deserialize, Serialize};
use utoipa::{IntoParams, ToSchema};

use super::CdrRangeView;
use crate::endpoint::Raw;
use crate::operation::{RequestBody, status};
use crate::route::Reply;
use crate::schema;

/// The maximum size of the body of [`load_cdrs()`]. A larger backup takes several requests.
pub const MAX_CDR_UPLOAD_BYTES: usize = 1 << 30;

endpoints! {
    handler: SnapshotApi,
    tag: "cluster",

    /// Stream an unencrypted backup of the replicated state, for `holdline snapshot save`
    ///
    /// An aborted stream lacks the backup's last frame and HTTP's final chunk. See
    /// docs/how-to/backup-and-restore.md.
    fn back_up(query: BackupQuery) -> Reply<Raw> {
        route: GET "/v1/snapshot",
        roles: ADMIN,
        audit: Read,
        responses: [
            status(200, "The stream").content(&[("application/octet-stream", schema::binary)]),
        ],
    }

    /// List the CDRs that no member has: those from before a restore, and lost ones
    fn get_awaited_cdrs(query: AwaitedQuery) -> AwaitedCdrsView {
        route: GET "/v1/snapshot/cdrs",
        roles: ADMIN,
        audit: Never,
        responses: [status(200, "The ranges")],
    }

    /// Load CDRs from a backup after a restore or a loss, for `holdline snapshot load-cdrs`
    ///
    /// Only awaited or lost CDRs that this node lacks are stored, so a request may be repeated. The
    /// other members copy them from this node.
    fn load_cdrs(query: LoadCdrsQuery, file: Body) -> LoadedCdrsView {
        route: PUT "/v1/snapshot/cdrs",
        roles: ADMIN,
        audit: Change,
        body: RequestBody::binary("")
            .description("Up to 1 GiB of decrypted batches of CDRs, in the format of backups"),
        responses: [status(200, "The number of stored CDRs")],
    }
}

#[derive(Clone, Debug, Default, Serialize, Deserialize, IntoParams)]
#[serde(deny_unknown_fields)]
#[into_params(parameter_in = Query)]
pub struct BackupQuery {
    /// Save only the state
    #[param(default = false)]
    #[serde(default)]
    pub without_cdrs: bool,
    /// Save only the CDRs from this id onward. Requires `cluster_id`
    #[param(example = "4711.0")]
    pub from: Option<String>,
    /// The cluster of the earlier backup that ends at `from`
    pub cluster_id: Option<String>,
}

#[derive(Clone, Debug, Default, Serialize, Deserialize, IntoParams)]
#[serde(deny_unknown_fields)]
#[into_params(parameter_in = Query)]
pub struct AwaitedQuery {
    /// List only what backups of the cluster with this ID can supply
    pub cluster_id: Option<String>,
}

#[derive(Clone, Debug, Default, Serialize, Deserialize, IntoParams)]
#[serde(deny_unknown_fields)]
#[into_params(parameter_in = Query)]
pub struct LoadCdrsQuery {
    /// The ID of the cluster of which the backup was taken
    #[param(example = "4711")]
    pub cluster_id: String,
}

/// The CDRs that have to be loaded from backups.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct AwaitedCdrsView {
    /// The ranges from before a restore, in order.
    pub awaited: Vec<CdrRangeView>,
    /// The lost ranges, in order. They can be loaded in the same way.
    #[serde(default)]
    pub lost: Vec<CdrRangeView>,
    /// If this cluster was restored from the one with `cluster_id`: the ID after the last CDR of the
    /// restored backup.
    #[serde(default)]
    pub restored_until: Option<String>,
}

/// The result of loading CDRs.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct LoadedCdrsView {
    /// The number of CDRs that this request has stored.
    pub loaded: u64,
}
