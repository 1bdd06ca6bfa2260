//! The progress of long requests.

use holdline_derive::endpoints;
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use crate::operation::status;

endpoints! {
    handler: ProgressApi,
    tag: "configuration",

    /// Show how far this node is with the import or repricing that it is working on
    fn get_progress() -> ProgressView {
        route: GET "/v1/progress",
        roles: RECORDS,
        audit: Never,
        consistency: Local,
        responses: [status(200, "The current step")],
    }
}

/// A step of a long request. A node works on one such request at a time.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct ProgressView {
    /// What the node is doing, such as `replicating`; `null` if it is idle.
    pub step: Option<String>,
    /// How much of the step is done.
    pub done: u64,
    /// How much there is to do, in the same unit; `null` if that is not known.
    pub total: Option<u64>,
}
