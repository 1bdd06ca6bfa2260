//! Test calls, which a node places and hangs up by itself.

use holdline_derive::endpoints;
use holdline_model::{CallId, Name, NodeId};
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use super::NODE_ID;
use crate::operation::{RequestBody, Segment, SegmentForm, status};
use crate::{as_text, schema};

const CALLING_NODE: Segment = Segment { description: "The node that places the call", ..NODE_ID };

const TEST_CALL_NAME: Segment = Segment {
    description: "A name chosen by the client: up to 64 letters, digits and hyphens",
    example: "monday",
    form: SegmentForm::Text,
};

endpoints! {
    handler: TestCallApi,
    tag: "node",

    /// Place a test call from a node; a `traceparent` header adds `trace_id` to its log lines
    fn place_test_call(
        #[path(CALLING_NODE)] id: NodeId,
        #[path(TEST_CALL_NAME)] name: String,
        body: TestCallBody,
    ) -> TestCallView {
        route: PUT "/v1/nodes/{id}/test-calls/{name}",
        roles: OPERATOR,
        audit: Change,
        consistency: Local,
        body: RequestBody::json("{}", TestCallBody::NEXT_STEP),
        responses: [status(202, "The call has started; GET returns the outcome")],
        problems: [NotFound, ChangeRejected],
    }

    /// Show a test call's outcome; a node retains its last 256
    fn show_test_call(
        #[path(CALLING_NODE)] id: NodeId,
        #[path(TEST_CALL_NAME)] name: String,
    ) -> TestCallView {
        route: GET "/v1/nodes/{id}/test-calls/{name}",
        roles: OPERATOR,
        audit: Never,
        consistency: Local,
        responses: [status(200, "The test call")],
        problems: [NotFound],
    }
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

impl TestCallBody {
    /// The next step of the problem for an invalid body.
    pub const NEXT_STEP: &str = r#"send {}, or {"to": "+4969123", "group": "carriers"}"#;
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
    #[serde(with = "as_text::optional")]
    #[schema(value_type = Option<schema::CallId>)]
    pub call: Option<CallId>,
    /// The last trunk tried.
    #[schema(value_type = Option<schema::Name>)]
    pub trunk: Option<Name>,
    /// The status of the final response to the INVITE.
    pub status: Option<u16>,
    /// Why the call ended or was rejected; `null` if that is not known.
    #[schema(value_type = Option<schema::EndReason>)]
    pub end_reason: Option<holdline_model::EndReason>,
    /// Post-dial delay: the time from the callee's INVITE to the first response other than 100.
    pub pdd_ms: Option<u64>,
}
