//! What only each node itself can find out: a check of its host, a report for support, a test call.

use std::collections::BTreeMap;

use async_trait::async_trait;
use holdline_model::NodeId;
use serde::{Deserialize, Serialize};

use crate::Problem;
use crate::view::{FindingView, NodeReportView, TestCallBody, TestCallView};

/// Asks any member, over the connections between nodes. It needs no majority.
#[async_trait]
pub trait DiagnosticsApi: Send + Sync + 'static {
    /// What a node finds wrong.
    async fn checkup(&self, node: NodeId) -> Result<Checkup, DiagnosticsError>;

    /// Its metrics and its latest events.
    async fn report(&self, node: NodeId) -> Result<NodeReportView, DiagnosticsError>;

    /// How its test call of this name stands. With an order it is placed first, unless it was before.
    async fn test_call(
        &self,
        node: NodeId,
        name: String,
        order: Option<TestCallOrder>,
    ) -> Result<TestCallView, DiagnosticsError>;
}

/// What one node finds.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct Checkup {
    /// What it can judge alone.
    pub findings: Vec<FindingView>,
    /// The path MTU to each other member, in bytes.
    pub mtu: BTreeMap<u64, u32>,
    /// The names in the certificate of its SIP listeners; `None` if it takes no calls.
    pub certified: Option<Vec<String>>,
}

/// A test call to place.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct TestCallOrder {
    /// Where to.
    pub call: TestCallBody,
    /// Of the HTTP request (W3C trace context).
    pub trace_id: Option<String>,
}

/// Why a node does not do it.
#[derive(Clone, Debug, Serialize, Deserialize, thiserror::Error)]
pub enum DiagnosticsError {
    /// It is no member.
    #[error("there is no node {0}")]
    UnknownNode(NodeId),
    /// It is down, cut off, or of an older version.
    #[error("{0}")]
    Silent(String),
    /// It is drained, a witness, or without its lease.
    #[error("node {0} holds no SIP address")]
    NoAddress(NodeId),
    /// The group does not exist, or carries no calls.
    #[error("no route leads to a trunk group \"{0}\"")]
    UnknownGroup(String),
    /// A test call would reach the emergency services.
    #[error("that may be an emergency number")]
    Emergency,
    /// The name was used for a call elsewhere.
    #[error("another test call has that name")]
    NameTaken,
    /// Too many were placed in the last minute.
    #[error("node {0} takes no more test calls now")]
    Busy(NodeId),
    /// It has forgotten the test call, or never had it.
    #[error("node {0} knows no such test call")]
    UnknownTest(NodeId),
}

impl From<DiagnosticsError> for Problem {
    fn from(error: DiagnosticsError) -> Self {
        use DiagnosticsError as E;

        use crate::problem::kind::{ChangeRefused, NotAvailable, NotFound};
        let detail = error.to_string();
        match error {
            E::UnknownNode(_) => NotFound::problem(detail, "see holdline member list"),
            E::UnknownGroup(_) => NotFound::problem(detail, "see holdline route list"),
            E::UnknownTest(_) => NotFound::problem(detail, "see holdline cdr list"),
            E::Emergency => ChangeRefused::problem(detail, "call a number of seven digits or more"),
            E::NameTaken => ChangeRefused::problem(detail, "choose another name"),
            E::NoAddress(_) => NotAvailable::problem(detail, "see holdline listener list"),
            E::Silent(..) => NotAvailable::problem(detail, "see holdline status"),
            E::Busy(_) => NotAvailable::problem(detail, "ask again in a minute"),
        }
    }
}
