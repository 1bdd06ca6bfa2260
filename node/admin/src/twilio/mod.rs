//! The Twilio-compatible API: `/2010-04-01/Accounts/{sid}/…` (docs/reference/twilio.md).
//!
//! It only translates. [`Calls`] and [`CallControl`] validate and act, as they do for `/v1/calls`, and
//! the middleware of the router authenticates, audits and limits the requests.
//!
//! Invariant: a parameter is either honored or rejected by name, never ignored.

mod calls;
mod children;
mod error;
mod form;
mod history;
mod list;
mod numbers;
mod resource;

use std::sync::Arc;

use axum::extract::{FromRequestParts, RawPathParams};
use axum::http::StatusCode;
use axum::http::request::Parts;
use axum::routing::get;
use axum::{Json, Router};
use holdline_api::Problem;
use holdline_config::ConfigSection;
use holdline_control::{Control, Tenants};
use holdline_model::limit::Customer;
use holdline_model::{CallId, Name};
use holdline_replica::Replica;
use holdline_switch::active_config::ActiveConfig;
use holdline_twiml::twilio::{API_VERSION, account_sid, parse_call_sid, parse_child_sid};
use serde_json::{Value, json};
use tokio::sync::watch;

pub(crate) use self::error::convert_problems;
use self::error::{Code, TwilioError};
use crate::dispatch::Context;
use crate::file_import::FileImports;
use crate::resource::call::Calls;
use crate::resource::call_control::CallControl;
use crate::resource::config_resource::Resources;
use crate::resource::number::Numbers;
use crate::view::View;
use crate::{AdminLimits, Caller};

/// Returns the routes. A parameter must be a whole segment, so the last one includes `.json`.
pub(crate) fn router(control: &Control, limits: AdminLimits) -> Router {
    let handles = Handles {
        calls: Calls::new(control),
        call_control: CallControl::new(control),
        numbers: Numbers::new(control, FileImports::new(limits.head_timeout)),
        applications: Resources::new(control, ConfigSection::Application),
        tenants: Arc::clone(&control.tenants),
        replica: control.replica.clone(),
        config: control.switch.config.clone(),
    };
    let path = |rest| format!("/{API_VERSION}/Accounts/{{account}}{rest}");
    Router::new()
        .route(&path(""), get(show_account))
        .route(&path("/Calls.json"), get(list::list).post(calls::create))
        .route(&path("/Calls/{call}"), get(calls::show).post(calls::update).delete(calls::delete))
        .route(&path("/IncomingPhoneNumbers.json"), get(numbers::list))
        .route(&path("/IncomingPhoneNumbers/{number}"), get(numbers::show).post(numbers::update))
        .with_state(Arc::new(handles))
}

struct Handles {
    calls: Calls,
    call_control: CallControl,
    numbers: Numbers,
    applications: Resources,
    tenants: Arc<Tenants>,
    replica: Replica,
    config: watch::Receiver<Arc<ActiveConfig>>,
}

/// The account that a request has authenticated as, and has named in its path.
struct Account {
    tenant: Name,
    sid: String,
    /// The call in the path, if it has a valid one.
    call: Option<CallId>,
    /// The parent and the number, if the path has a child call instead.
    child: Option<(CallId, u8)>,
    context: Context,
    handles: Arc<Handles>,
}

impl FromRequestParts<Arc<Handles>> for Account {
    type Rejection = TwilioError;

    async fn from_request_parts(
        parts: &mut Parts,
        handles: &Arc<Handles>,
    ) -> Result<Self, TwilioError> {
        let caller = Caller::from_request_parts(parts, handles).await?;
        let segments = RawPathParams::from_request_parts(parts, handles).await;
        let segments = segments.ok().filter(|_| parts.uri.path().ends_with(".json"));
        let (Some(segments), Some(tenant)) = (segments, caller.tenant.clone()) else {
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
        let call = segment("call").and_then(parse_call_sid);
        let child = segment("call").and_then(parse_child_sid);
        let view = View::new(&caller, &handles.config);
        let context = Context { caller, view, head: parts.clone() };
        Ok(Self { tenant, sid, call, child, context, handles: Arc::clone(handles) })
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
    let customer = Customer::of_tenant(&account.tenant);
    let replica = &account.handles.replica;
    let is_suspended =
        replica.read(move |state| state.limits(|table| table.suspension(&customer).is_some()));
    let is_suspended = is_suspended.await.map_err(Problem::from)?;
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
        "subresource_uris": {
            "calls": account.uri("/Calls"),
            "incoming_phone_numbers": account.uri("/IncomingPhoneNumbers"),
        },
    })))
}
