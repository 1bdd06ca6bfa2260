//! The queries that nodes send to each other. `query_handlers` serves them.

use std::io;

use holdline_admin::alarm::NodeReport;
use holdline_admin::cluster_api::{Checkup, DiagnosticsError, TestCallOrder};
use holdline_admin::health::HealthVerdict;
use holdline_api::{NodeReportView, TestCallView};
use holdline_cluster::forward::Query;
use holdline_model::{CallId, Name, NodeId};
use holdline_trace::{NodeTraces, TraceRequest};
use holdline_trust::KeyringStatus;
use serde::{Deserialize, Serialize};

use crate::active_config::requirements::Validation;

/// Declares each query as a tuple struct. Its name identifies it on the wire.
macro_rules! queries {
    ($($(#[$doc:meta])* $name:ident($($field:ty),*) -> $response:ty;)*) => {$(
        $(#[$doc])*
        #[derive(Serialize, Deserialize)]
        pub(crate) struct $name($(pub(crate) $field),*);

        impl Query for $name {
            const NAME: &'static str = stringify!($name);
            type Response = $response;
        }
    )*};
}

queries! {
    /// Hangs up a call, if the node owns its slot.
    HangUp(CallId) -> HangUpOutcome;
    /// Succeeds once the node has activated this configuration version.
    AwaitConfig(u64) -> ();
    /// Succeeds once the node routes calls with this trunk enabled (true) or disabled (false).
    AwaitTrunk(Name, bool) -> ();
    /// Validates the stored form of a configuration against the node.
    ValidateConfig(String) -> Validation;
    /// Returns the node's alarm report, with its readiness at this moment.
    GetAlarmReport() -> NodeReport;
    /// Returns the health verdict, if the node is the leader.
    GetHealth() -> Option<HealthVerdict>;
    /// Checks the node's host for `holdline doctor`.
    RunCheckup() -> Checkup;
    /// Returns the node's part of a support report.
    GetSupportReport() -> NodeReportView;
    /// Returns the test call with this name, after placing it if there is an order.
    TestCall(String, Option<TestCallOrder>) -> Result<TestCallView, DiagnosticsError>;
    /// Offers these cluster keys, if any, and returns the status of the node's keyring.
    SyncKeys(Vec<String>) -> KeyringStatus;
}

/// Reads the node's call traces. They contain whole messages, so the response is binary.
#[derive(Serialize, Deserialize)]
pub(crate) struct ReadTraces(pub(crate) TraceRequest);

impl Query for ReadTraces {
    const NAME: &'static str = "ReadTraces";
    type Response = NodeTraces;

    fn encode(response: &NodeTraces) -> io::Result<Vec<u8>> {
        response.encode()
    }

    fn decode(bytes: &[u8]) -> Option<NodeTraces> {
        NodeTraces::decode(bytes)
    }
}

/// The response to [`HangUp`].
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub(crate) enum HangUpOutcome {
    /// The call is being ended, or has already ended.
    Ended,
    /// There is no such call.
    NotFound,
    /// The given node now owns the call's slot.
    Moved(NodeId),
    /// The node has no lease, or its queue is full. Retry later.
    Unavailable,
}
