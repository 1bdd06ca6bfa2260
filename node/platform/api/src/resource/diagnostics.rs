//! Host checks and support reports.

use std::collections::BTreeMap;

use holdline_derive::endpoints;
use holdline_model::NodeId;
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use super::{HealthStatus, NODE_ID, PopLossView};
use crate::operation::status;

endpoints! {
    handler: DiagnosticsApi,
    tag: "cluster",

    /// Check every node's host and the cluster for problems, and suggest fixes
    fn doctor() -> DoctorView {
        route: GET "/v1/doctor",
        roles: VIEWER,
        audit: Never,
        consistency: Local,
        responses: [status(200, "The findings; the status is 200 even if there are problems")],
    }

    /// Show a node's host details, metrics and recent events, without personal data
    fn node_report(#[path(NODE_ID)] id: NodeId) -> NodeReportView {
        route: GET "/v1/nodes/{id}/report",
        tag: "node",
        roles: VIEWER,
        audit: Never,
        consistency: Local,
        responses: [status(200, "The report")],
        problems: [NotFound],
    }
}

/// The findings of all nodes.
#[derive(Clone, Debug, Serialize, Deserialize, ToSchema)]
pub struct DoctorView {
    /// The cluster's health, as in `GET /v1/cluster/health`. Its reasons are the first `items`.
    pub status: HealthStatus,
    /// The number of nodes that responded.
    pub responded: usize,
    pub members: usize,
    /// The problems found; empty if there are none.
    pub items: Vec<FindingView>,
    /// Conditions that make a fault more likely but are not problems yet, such as `node_stalling`.
    pub advisories: Vec<FindingView>,
    /// What the loss of each PoP would do, ordered by name.
    pub pop_losses: Vec<PopLossView>,
}

/// A problem found by the doctor.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct FindingView {
    /// The nodes that report the problem.
    pub nodes: Vec<u64>,
    /// The check: `ports`, `mtu`, `certificates`, `virtual_ip`, `layout`, `encryption`,
    /// `node_file`, `emergency`, `upgrade`, or the code of a health reason.
    pub check: String,
    /// What is wrong.
    pub detail: String,
    /// How to fix it.
    pub next_step: String,
}

/// A node's support report. It contains no phone numbers, users or peer addresses.
#[derive(Clone, Debug, Default, Serialize, Deserialize, ToSchema)]
pub struct NodeReportView {
    /// Kernel, processors, memory and load.
    pub host: BTreeMap<String, String>,
    /// The node's metrics, one sample per item.
    pub metrics: Vec<String>,
    /// Recent log events, oldest first: time, level, event name and the non-text fields.
    pub events: Vec<String>,
}

impl FindingView {
    /// Returns a finding that is not yet attributed to a node.
    #[must_use]
    pub fn new(check: &str, detail: String, next_step: &str) -> Self {
        Self { nodes: Vec::new(), check: check.to_owned(), detail, next_step: next_step.to_owned() }
    }
}
