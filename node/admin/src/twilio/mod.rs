//! The Twilio-compatible API: `/2010-04-01/Accounts/{sid}/…` (docs/reference/twilio.md).
//!
//! It only translates. [`Calls`] validates and acts, as it does for `/v1/calls`, and the middleware
//! of the router authenticates, audits and limits the requests.
//!
//! Invariant: a parameter is either honored or rejected by name, never ignored.

mod calls;
mod error;
mod form;
mod list;
mod resource;

use axum::extract::{FromRequestParts, RawPathParams};
use axum::http::StatusCode;
use axum::http::request::Parts;
use axum::routing::get;
use axum::{Json, Router};
use holdline_model::program::Dialect;
use holdline_model::{CallId, Name};
use holdline_twiml::twilio::{API_VERSION, account_sid, parse_call_sid};
use serde_json::{Value, json};

pub(crate) use self::error::convert_problems;
use self::error::{Code, TwilioError};
use crate::AdminOptions;
use crate::handler::call_service::Calls;

/// Returns the routes. A parameter must be a whole segment, so the last one includes `.json`.
pub(crate) fn router() -> Router<AdminOptions> {
    let path = |rest| format!("/{API_VERSION}/Accounts/{{account}}{rest}");
    Router::new()
        .route(&path(""), get(show_account))
        .route(&path("/Calls.json"), get(list::list).post(calls::create))
        .route(&path("/Calls/{call}"), get(calls::show).post(calls::update).delete(calls::delete))
}

/// The account that a request has authenticated as, and has named in its path.
struct Account {
    tenant: Name,
    sid: String,
    calls: Calls,
    /// The call in the path, if it has a valid one.
    call: Option<CallId>,
}

impl FromRequestParts<AdminOptions> for Account {
    type Rejection = TwilioError;

    async fn from_request_parts(
        parts: &mut Parts,
        options: &AdminOptions,
    ) -> Result<Self, TwilioError> {
        let calls = Calls::from_request_parts(parts, options).await?;
        let segments = RawPathParams::from_request_parts(parts, options).await;
        let segments = segments.ok().filter(|_| parts.uri.path().ends_with(".json"));
        let (Some(segments), Some(tenant)) = (segments, calls.caller.tenant.clone()) else {
            return Err(TwilioError::not_found());
        };
        let segment = |name| {
            let (_, value) = segments.iter().find(|(key, _)| *key == name)?;
            Some(value.strip_suffix(".json").unwrap_or(value))
        };
        let sid = account_sid(&tenant);
        if segment("account") != Some(&sid) {
            let message = "the credentials are not those of the account in the path";
            return Err(TwilioError::new(StatusCode::FORBIDDEN, Code::Authentication, message));
        }
        let calls = Calls { dialect: Dialect::Twilio, ..calls };
        Ok(Self { tenant, sid, calls, call: segment("call").and_then(parse_call_sid) })
    }
}

impl Account {
    fn call(&self) -> Result<CallId, TwilioError> {
        self.call.ok_or_else(TwilioError::not_found)
    }

    /// Returns the path of the account, or of a resource below it.
    fn uri(&self, rest: &str) -> String {
        format!("/{API_VERSION}/Accounts/{}{rest}.json", self.sid)
    }
}

/// The auth token is left out, because the client has just sent it.
async fn show_account(account: Account) -> Result<Json<Value>, TwilioError> {
    let suspended = account.calls.options.api.tenants().is_suspended(&account.tenant).await;
    let is_suspended = suspended.map_err(holdline_api::Problem::from)?;
    Ok(Json(json!({
        "sid": account.sid,
        "owner_account_sid": account.sid,
        "friendly_name": account.tenant.as_str(),
        "status": if is_suspended { "suspended" } else { "active" },
        "type": "Full",
        "auth_token": null,
        "date_created": null,
        "date_updated": null,
        "uri": account.uri(""),
        "subresource_uris": {"calls": account.uri("/Calls")},
    })))
}
