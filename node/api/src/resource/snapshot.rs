//! Backups of the replicated state.

use holdline_derive::endpoints;

use crate::endpoint::Raw;
use crate::operation::status;
use crate::route::Reply;
use crate::schema;

endpoints! {
    handler: SnapshotApi,
    tag: "cluster",

    /// Stream an unencrypted backup of the replicated state, for `holdline snapshot save`
    ///
    /// An aborted stream lacks the backup's footer and HTTP's final chunk. See
    /// docs/how-to/backup-and-restore.md.
    fn back_up() -> Reply<Raw> {
        route: GET "/v1/snapshot",
        roles: ADMIN,
        audit: Read,
        responses: [
            status(200, "The stream").content(&[("application/octet-stream", schema::binary)]),
        ],
    }
}
