//! Placing calls, and giving orders to active ones.

use std::collections::BTreeMap;

use holdline_model::Side;
use serde::{Deserialize, Serialize};
use serde_json::Value;
use utoipa::ToSchema;

use super::CallDetailView;
use crate::endpoint::declare;

declare! {
    create_call() +CallBody -> CallDetailView: POST "/v1/calls", OPERATOR, OwnTenant, Cdr;
    hold_call(id: &str) -> CallDetailView: POST "/v1/calls/{id}/hold", OPERATOR, OwnTenant, Change;
    resume_call(id: &str) -> CallDetailView:
        POST "/v1/calls/{id}/resume", OPERATOR, OwnTenant, Change;
    transfer_call(id: &str) +CallTransferBody -> CallDetailView:
        POST "/v1/calls/{id}/transfer", OPERATOR, OwnTenant, Change;
    redirect_call(id: &str) +RedirectBody -> CallDetailView:
        POST "/v1/calls/{id}/redirect", OPERATOR, OwnTenant, Change;
    send_digits(id: &str) +DigitsBody -> CallDetailView:
        POST "/v1/calls/{id}/digits", OPERATOR, OwnTenant, Change;
}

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
    /// The verbs: TwiML as a string, or a JSON array.
    pub instructions: Option<Value>,
    /// The URL that receives the call's events.
    pub status_callback: Option<String>,
    /// How `status_callback` is requested.
    pub status_callback_method: Option<String>,
    /// The events to send, such as `answered` and `completed`; by default all.
    pub status_callback_events: Option<Vec<String>>,
    /// How long `to` may ring.
    #[schema(minimum = 1, maximum = 600, default = 60)]
    pub timeout_s: Option<u64>,
    /// Ends the call this long after its answer. It cannot extend the configured maximum.
    #[schema(minimum = 1, maximum = 86_400)]
    pub max_duration_s: Option<u64>,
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
    /// The verbs: TwiML as a string, or a JSON array.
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
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "lowercase")]
#[schema(default = "callee")]
pub enum CallSide {
    Caller,
    #[default]
    Callee,
}

impl CallSide {
    /// Returns the name used in the API.
    #[must_use]
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Caller => "caller",
            Self::Callee => "callee",
        }
    }
}

impl From<CallSide> for Side {
    fn from(side: CallSide) -> Self {
        match side {
            CallSide::Caller => Self::Caller,
            CallSide::Callee => Self::Callee,
        }
    }
}
