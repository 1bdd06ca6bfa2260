//! The part of [`super::ClusterApi`] for per-node diagnostics: host checks, support reports and
//! test calls.

use std::collections::BTreeMap;

use async_trait::async_trait;
use holdline_api::{FindingView, NodeReportView, Problem, TestCallBody, TestCallView};
use holdline_model::NodeId;
use serde::{Deserialize, Serialize};

/// Runs diagnostics on any member over the inter-node connections. No quorum is needed.
#[async_trait]
pub trait DiagnosticsApi: Send + Sync + 'static {
    /// Runs the doctor's checks on a node.
    async fn checkup(&self, node: NodeId) -> Result<Checkup, DiagnosticsError>;

    /// Returns a node's metrics and recent log events.
    async fn report(&self, node: NodeId) -> Result<NodeReportView, DiagnosticsError>;

    /// Returns the status of a node's test call. With `order`, places the call first unless it
    /// already exists.
    async fn test_call(
        &self,
        node: NodeId,
        name: String,
        order: Option<TestCallOrder>,
    ) -> Result<TestCallView, DiagnosticsError>;
}

/// The result of one node's checks.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct Checkup {
    /// Problems that the node can detect on its own.
    pub findings: Vec<FindingView>,
    /// The path MTU to each other member, in bytes.
    pub mtu: BTreeMap<u64, u32>,
    /// The names in the certificate of the node's SIP listeners; `None` if it accepts no calls.
    pub certified: Option<Vec<String>>,
}

/// A test call to place.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct TestCallOrder {
    /// The call's numbers and trunk group.
    pub call: TestCallBody,
    /// The W3C trace id of the HTTP request.
    pub trace_id: Option<String>,
}

/// Why a diagnostics request failed.
#[derive(Clone, Debug, Serialize, Deserialize, thiserror::Error)]
pub enum DiagnosticsError {
    /// The node is not a member.
    #[error("node {0} does not exist")]
    UnknownNode(NodeId),
    /// The node is down or unreachable.
    #[error("{0}")]
    Silent(String),
    /// The node is drained, is a witness, or has lost its lease.
    #[error("node {0} has no SIP address")]
    NoAddress(NodeId),
    /// The trunk group does not exist, or no route uses it.
    #[error("no route uses a trunk group named \"{0}\"")]
    UnknownGroup(String),
    /// The test call could reach the emergency services.
    #[error("the number may be an emergency number")]
    Emergency,
    /// The name was already used for a different test call.
    #[error("another test call already has that name")]
    NameTaken,
    /// The node has placed too many test calls in the last minute.
    #[error("node {0} has reached its rate limit for test calls")]
    Busy(NodeId),
    /// The test call never existed on the node, or is no longer retained.
    #[error("node {0} has no such test call")]
    UnknownTest(NodeId),
}

impl From<DiagnosticsError> for Problem {
    fn from(error: DiagnosticsError) -> Self {
        use DiagnosticsError as E;

        use holdline_api::kind::{ChangeRejected, NotFound, Unavailable};
        let detail = error.to_string();
        match error {
            E::UnknownNode(_) => NotFound::problem(detail, "see holdline member list"),
            E::UnknownGroup(_) => NotFound::problem(detail, "see holdline route list"),
            E::UnknownTest(_) => NotFound::problem(detail, "see holdline cdr list"),
            E::Emergency => {
                ChangeRejected::problem(detail, "use a number with at least seven digits")
            }
            E::NameTaken => ChangeRejected::problem(detail, "choose another name"),
            E::NoAddress(_) => Unavailable::problem(detail, "see holdline listener list"),
            E::Silent(..) => Unavailable::problem(detail, "see holdline status"),
            E::Busy(_) => Unavailable::problem(detail, "retry in a minute"),
        }
    }
}
