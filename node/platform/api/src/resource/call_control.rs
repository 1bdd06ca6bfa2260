//! Placing calls, and controlling active ones.

use std::collections::BTreeMap;

use holdline_derive::{View, endpoints};
use holdline_model::{CallId, Side};
use serde::{Deserialize, Serialize};
use serde_json::Value;
use utoipa::ToSchema;

use super::{CALL_ID, CallDetailView, RecordBody};
use crate::operation::{RequestBody, ResponseHeader, status};
use crate::route::Reply;

endpoints! {
    handler: CallControlApi,
    tag: "calls",

    /// Place a call, and connect it to a second party or hand it to an application
    ///
    /// The response is sent once a quorum has the call. The `Idempotency-Key` is committed with it, so a
    /// retry at any node returns the same call. See docs/how-to/control-calls-by-api.md.
    fn create_call(body: CallBody) -> Reply<CallDetailView> {
        route: POST "/v1/calls",
        roles: OPERATOR,
        scope: OwnTenant,
        audit: Cdr,
        body: RequestBody::json(
            r#"{
                "tenant": "acme", "from": "+4930555100", "to": "+4930555101",
                "connect_to": "+4930555102", "metadata": {"order": "A-17"}
            }"#,
            r#"send, for example, {"from": "+4930555100", "to": "+4930555101", "connect_to": "+4930555102"}"#,
        ),
        responses: [status(201, "The call").headers(&[CALL_LOCATION])],
        problems: [CallerIdRejected, CallRejected, InsufficientFunds, CallLimited],
    }

    /// Put both parties of an answered call on hold
    fn hold_call(#[path(CALL_ID)] id: CallId) -> CallDetailView {
        route: POST "/v1/calls/{id}/hold",
        roles: OPERATOR,
        scope: OwnTenant,
        audit: Change,
        responses: [status(202, "The request is committed")],
        problems: [NotFound, CallConflict, CallLimited],
    }

    /// Resume a call that the API has put on hold
    fn resume_call(#[path(CALL_ID)] id: CallId) -> CallDetailView {
        route: POST "/v1/calls/{id}/resume",
        roles: OPERATOR,
        scope: OwnTenant,
        audit: Change,
        responses: [status(202, "The request is committed")],
        problems: [NotFound, CallConflict, CallLimited],
    }

    /// Replace one party of an answered call; the new party gets a CDR of its own
    fn transfer_call(#[path(CALL_ID)] id: CallId, body: CallTransferBody) -> CallDetailView {
        route: POST "/v1/calls/{id}/transfer",
        roles: OPERATOR,
        scope: OwnTenant,
        audit: Change,
        body: RequestBody::json(
            r#"{"to": "+4930555103", "side": "callee"}"#,
            r#"send, for example, {"to": "+4930555103"}"#,
        ),
        responses: [status(202, "The new party is being dialed")],
        problems: [
            NotFound, CallConflict, CallerIdRejected, CallRejected, InsufficientFunds, CallLimited,
        ],
    }

    /// Hand a call to another application, or give it new verbs
    ///
    /// The caller of an inbound call stays, and so does the `to` of a call that the API has placed. The
    /// other party is hung up.
    fn redirect_call(#[path(CALL_ID)] id: CallId, body: RedirectBody) -> CallDetailView {
        route: POST "/v1/calls/{id}/redirect",
        roles: OPERATOR,
        scope: OwnTenant,
        audit: Change,
        body: RequestBody::json(
            r#"{"instructions": [{"verb": "dial", "to": "+4930555103"}]}"#,
            r#"send, for example, {"url": "https://app.example.com/next"}"#,
        ),
        responses: [status(202, "The request is committed")],
        problems: [NotFound, CallConflict, CallLimited],
    }

    /// Send DTMF digits to one party of an answered call
    fn send_digits(#[path(CALL_ID)] id: CallId, body: DigitsBody) -> CallDetailView {
        route: POST "/v1/calls/{id}/digits",
        roles: OPERATOR,
        scope: OwnTenant,
        audit: Change,
        body: RequestBody::json(
            r##"{"digits": "12w3#", "side": "callee"}"##,
            r##"send, for example, {"digits": "123#"}"##,
        ),
        responses: [status(202, "The request is committed")],
        problems: [NotFound, CallConflict, CallLimited],
    }
}

pub const CALL_LOCATION: ResponseHeader =
    ResponseHeader { name: "location", description: "The call's path", is_integer: false };

/// A call to place. It needs exactly one of `connect_to`, `url`, `application` and `instructions`,
/// which take effect when `to` has answered.
#[derive(Clone, Debug, Default, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct CallBody {
    /// The tenant that pays; by default that of the token, or else `default`.
    pub tenant: Option<String>,
    /// The party to call: a number, `sip:USER@HOST` or `user:NAME@DOMAIN`.
    pub to: String,
    /// The caller ID: a number or a user of the tenant.
    pub from: String,
    /// A second party to dial and connect.
    pub connect_to: Option<String>,
    /// The URL of an application, which responds with verbs.
    pub url: Option<String>,
    /// How `url` is requested: `POST` (the default) or `GET`.
    pub method: Option<String>,
    /// The URL that is requested if `url` fails.
    pub fallback_url: Option<String>,
    /// How `fallback_url` is requested.
    pub fallback_method: Option<String>,
    /// The name of a configured application of the tenant.
    pub application: Option<String>,
    /// The verbs, such as `say`, `play`, `gather` and `dial`: TwiML as a string, or a JSON array
    /// (docs/how-to/write-an-application.md). Its URLs must be absolute.
    pub instructions: Option<Value>,
    /// The URL that receives the call's events.
    pub status_callback: Option<String>,
    /// How `status_callback` is requested.
    pub status_callback_method: Option<String>,
    /// The events to send, such as `answered` and `completed`; by default all.
    pub status_callback_events: Option<Vec<String>>,
    /// Digits that `to` is sent after its answer and before the verbs run. `w` waits for half a second.
    pub send_digits: Option<String>,
    /// How long `to` may ring.
    #[schema(minimum = 1, maximum = 600, default = 60)]
    pub timeout_s: Option<u64>,
    /// Ends the call this long after its answer. It cannot extend the configured maximum.
    #[schema(minimum = 1, maximum = 86_400)]
    pub max_duration_s: Option<u64>,
    /// Records the call from its answer (docs/how-to/record-calls.md).
    pub record: Option<RecordBody>,
    /// Headers for the INVITE to `to`, of at most 1,024 bytes. Each name starts with `X-`.
    #[serde(default)]
    pub headers: BTreeMap<String, String>,
    /// Your own data, of at most 1,024 bytes. It is returned with the call, its events and its CDRs.
    #[serde(default)]
    pub metadata: BTreeMap<String, String>,
}

/// What a call does next: exactly one of `connect_to`, `url`, `application` and `instructions`.
#[derive(Clone, Debug, Default, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct RedirectBody {
    /// A party to dial and connect.
    pub connect_to: Option<String>,
    /// The URL of an application, which responds with verbs.
    pub url: Option<String>,
    /// How `url` is requested: `POST` (the default) or `GET`.
    pub method: Option<String>,
    /// The URL that is requested if `url` fails.
    pub fallback_url: Option<String>,
    /// How `fallback_url` is requested.
    pub fallback_method: Option<String>,
    /// The name of a configured application of the tenant.
    pub application: Option<String>,
    /// The verbs, such as `say`, `play`, `gather` and `dial`: TwiML as a string, or a JSON array
    /// (docs/how-to/write-an-application.md). Its URLs must be absolute.
    pub instructions: Option<Value>,
}

impl From<&CallBody> for RedirectBody {
    fn from(body: &CallBody) -> Self {
        Self {
            connect_to: body.connect_to.clone(),
            url: body.url.clone(),
            method: body.method.clone(),
            fallback_url: body.fallback_url.clone(),
            fallback_method: body.fallback_method.clone(),
            application: body.application.clone(),
            instructions: body.instructions.clone(),
        }
    }
}

/// The party that replaces one end of a call.
#[derive(Clone, Debug, Default, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct CallTransferBody {
    /// The new party: a number, `sip:USER@HOST` or `user:NAME@DOMAIN`.
    pub to: String,
    /// The end that is replaced once the new party has answered.
    #[serde(default)]
    pub side: CallSide,
}

/// DTMF digits for one end of a call.
#[derive(Clone, Debug, Default, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct DigitsBody {
    /// Up to 64 of `0` to `9`, `*`, `#` and `A` to `D`. `w` waits for half a second.
    pub digits: String,
    /// The end that receives them.
    #[serde(default)]
    pub side: CallSide,
}

/// One end of a call. In a call that the API has placed, `to` is the callee.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema, View)]
#[serde(rename_all = "snake_case")]
#[view(from = Side)]
#[schema(default = "callee")]
pub enum CallSide {
    Caller,
    #[default]
    Callee,
}

impl From<CallSide> for Side {
    fn from(side: CallSide) -> Self {
        match side {
            CallSide::Caller => Self::Caller,
            CallSide::Callee => Self::Callee,
        }
    }
}
