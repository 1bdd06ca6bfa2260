//! The queries that nodes send to each other, besides those of `health`. `query_handlers` serves them.

use std::collections::BTreeMap;
use std::io;

use holdline_api::{
    FindingView, NodePurgeView, NodeReportView, QuotaView, TestCallBody, TestCallView,
};
use holdline_cluster::forward::Query;
use holdline_delivery::DeliveryState;
use holdline_model::privacy::PersonalNumber;
use holdline_model::program::CallError;
use holdline_model::{CallId, CdrId, Name, NodeId};
use holdline_runtime::switch_handle::CallRequest;
use holdline_trace::{NodeTraces, TraceRequest};
use holdline_trust::KeyringStatus;
use serde::{Deserialize, Serialize};

use crate::active_config::requirements::Validation;

/// Declares each query as a tuple struct. Its name identifies it on the wire.
macro_rules! queries {
    ($($(#[$doc:meta])* $name:ident($($field:ty),*) -> $response:ty;)*) => {
        $(
            $(#[$doc])*
            #[derive(Serialize, Deserialize)]
            pub(crate) struct $name($(pub(crate) $field),*);

            impl Query for $name {
                const NAME: &'static str = stringify!($name);
                type Response = $response;
            }
        )*

        #[cfg(test)]
        pub(crate) fn add_queries(golden: &mut holdline_golden::Golden) {
            $(
                golden.json::<$name>(concat!(stringify!($name), "/request"));
                golden.json::<$response>(concat!(stringify!($name), "/response"));
            )*
        }
    };
}

pub(crate) use queries;

queries! {
    /// Places, changes or hangs up a call, if the node owns its slot.
    ServeCall(CallRequest) -> Result<CallId, CallError>;
    /// Succeeds once the node has activated this configuration version. Returns whether its rows have
    /// been merged with it too.
    AwaitConfig(u64) -> bool;
    /// Succeeds once the node has activated this revision of the tenants' rows.
    AwaitTenants(u64) -> ();
    /// Succeeds once the node routes calls with this trunk enabled (true) or disabled (false).
    AwaitTrunk(Name, bool) -> ();
    /// Validates the stored form of a configuration against the node.
    ValidateConfig(String) -> Validation;
    /// Erases a number from the node's top lists and traces. Returns the number of traces, or `None`
    /// if it is still working.
    EraseTraces(PersonalNumber) -> Option<usize>;
    /// Returns how far the node is with freeing the space of the CDRs before this ID.
    GetPurgeProgress(CdrId) -> NodePurgeView;
    /// Returns the state of each sink, if the node is the leader.
    GetSinkStates() -> BTreeMap<Name, DeliveryState>;
    /// Returns what a tenant uses of the node, if it is metered.
    GetQuotaUsage(Name) -> Option<QuotaView>;
    /// Returns the digest of the node's state at this log index, unless it has not begun one.
    GetDigest(u64) -> Option<holdline_storage::tables::DigestProgress>;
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn golden_file_is_current() {
        use crate::join_tokens::{KeyGrant, KeyRequest};

        let mut golden = holdline_golden::Golden::new("queries");
        add_queries(&mut golden);
        crate::health::queries::add_queries(&mut golden);
        golden.json::<ReadTraces>(&format!("{}/request", ReadTraces::NAME));
        golden.json::<KeyRequest>("join-key/request");
        golden.json::<Result<KeyGrant, String>>("join-key/response");
        golden.check();
    }
}
