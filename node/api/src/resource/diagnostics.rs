//! Host checks, support reports and test calls.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use super::HealthStatus;
use super::PopLossView;
use crate::endpoint::declare;

declare! {
    doctor() -> DoctorView: GET "/v1/doctor", VIEWER, AllTenants, Never;
    node_report(id: u64) -> NodeReportView: GET "/v1/nodes/{id}/report", VIEWER, AllTenants, Never;
    place_test_call(id: u64, name: &str) +TestCallBody -> TestCallView:
        PUT "/v1/nodes/{id}/test-calls/{name}", OPERATOR, AllTenants, Change;
    show_test_call(id: u64, name: &str) -> TestCallView:
        GET "/v1/nodes/{id}/test-calls/{name}", OPERATOR, AllTenants, Never;
}

/// The findings of all nodes.
#[derive(Clone, Debug, Serialize, Deserialize, ToSchema)]
pub struct DoctorView {
    /// The cluster's health, as in `GET /v1/cluster/health`. Its reasons are the first `items`.
    pub status: HealthStatus,
    /// The number of nodes that responded.
    pub responded: usize,
    /// The number of members.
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
    /// The check: `ports`, `mtu`, `certificates`, `virtual_ip`, `layout`, `encryption`, or the
    /// code of a health reason.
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

/// Where a test call goes.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct TestCallBody {
    /// The number to call, in the form that routes match. If omitted, the node calls itself and no
    /// trunk is used.
    pub to: Option<String>,
    /// The calling number.
    pub from: Option<String>,
    /// Use this trunk group, regardless of the routes.
    pub group: Option<String>,
}

/// The status of a test call.
#[derive(Clone, Debug, Default, Serialize, Deserialize, ToSchema)]
pub struct TestCallView {
    /// Whether the call was answered, rang or was busy, and produced a CDR; `null` while it is in
    /// progress.
    pub passed: Option<bool>,
    /// A description of the outcome.
    pub detail: String,
    /// The call's id, which finds its trace and CDR; `null` unless the call has been admitted.
    pub call: Option<String>,
    /// The last trunk tried.
    pub trunk: Option<String>,
    /// The status of the final response to the INVITE.
    pub status: Option<u16>,
    /// Why the call ended or was rejected; `null` if that is not known.
    #[schema(value_type = Option<crate::enums::EndReason>)]
    pub end_reason: Option<holdline_model::EndReason>,
    /// Post-dial delay: the time from the callee's INVITE to the first response other than 100.
    pub pdd_ms: Option<u64>,
}

impl FindingView {
    /// Returns a finding that is not yet attributed to a node.
    #[must_use]
    pub fn new(check: &str, detail: String, next_step: &str) -> Self {
        Self { nodes: Vec::new(), check: check.to_owned(), detail, next_step: next_step.to_owned() }
    }
}
