//! The Twilio-compatible API: `/2010-04-01/Accounts/{sid}/…` (docs/reference/twilio.md).
//!
//! It only translates. [`Calls`] and [`CallControl`] validate and act, as they do for `/v1/calls`, and
//! the middleware of the router authenticates, audits and limits the requests.
//!
//! Invariant: a parameter is honored, is rejected by name, or is listed in the reference as having no
//! effect.

mod calls;
mod children;
mod conferences;
mod error;
mod form;
mod history;
mod list;
mod numbers;
mod recordings;
mod resource;

use std::sync::Arc;

use axum::extract::{FromRequestParts, MatchedPath, RawPathParams};
use axum::http::StatusCode;
use axum::http::request::Parts;
use axum::routing::get;
use axum::{Json, Router};
use holdline_api::Problem;
use holdline_config::ConfigSection;
use holdline_control::{Control, Tenants};
use holdline_model::limit::Customer;
use holdline_model::{CallId, Name};
use holdline_runtime::Replica;
use holdline_runtime::active_config::ActiveConfig;
use holdline_twiml::twilio::{API_VERSION, account_sid, parse_call_sid, parse_child_sid};
use serde_json::{Value, json};
use tokio::sync::watch;

pub(crate) use self::error::convert_problems;
use self::error::{Code, TwilioError};
use crate::dispatch::Context;
use crate::file_import::FileImports;
use crate::pool::Pool;
use crate::resource::call::Calls;
use crate::resource::call_control::CallControl;
use crate::resource::conference::Conferences;
use crate::resource::config_resource::Resources;
use crate::resource::number::Numbers;
use crate::resource::recording::Recordings;
use crate::view::View;
use crate::{AdminLimits, Caller};

/// Returns the routes. A parameter must be a whole segment, so the last one includes `.json`.
pub(crate) fn router(control: &Control, limits: AdminLimits, downloads: Pool) -> Router {
    let handles = Handles {
        calls: Calls::new(control),
        call_control: CallControl::new(control),
        recordings: Recordings::new(control, downloads),
        conferences: Conferences::new(control),
        numbers: Numbers::new(
            control,
            FileImports::new(limits.head_timeout, control.replica.progress.clone()),
        ),
        applications: Resources::new(control, ConfigSection::Application),
        tenants: Arc::clone(&control.tenants),
        replica: control.replica.clone(),
        config: control.services.config.clone(),
    };
    let path = |rest| format!("/{API_VERSION}/Accounts/{{account}}{rest}");
    let all_recordings = get(recordings::list).post(recordings::create);
    let recording = get(recordings::show).post(recordings::update).delete(recordings::delete);
    let transcription =
        get(recordings::show_transcription).delete(recordings::delete_transcription);
    let participants = get(conferences::list_participants).post(conferences::add_participant);
    let participant = get(conferences::show_participant)
        .post(conferences::update_participant)
        .delete(conferences::remove_participant);
    Router::new()
        .route(&path(""), get(show_account))
        .route(&path("/Calls.json"), get(list::list).post(calls::create))
        .route(&path("/Calls/{call}"), get(calls::show).post(calls::update).delete(calls::delete))
        .route(&path("/IncomingPhoneNumbers.json"), get(numbers::list))
        .route(&path("/IncomingPhoneNumbers/{number}"), get(numbers::show).post(numbers::update))
        .route(&path("/Recordings.json"), get(recordings::list))
        .route(&path(MEDIA), get(recordings::show).delete(recordings::delete))
        .route(&path("/Calls/{call}/Recordings.json"), all_recordings.clone())
        .route(&path("/Calls/{call}/Recordings/{recording}"), recording.clone())
        .route(&path("/Conferences/{conference}/Recordings.json"), all_recordings)
        .route(&path("/Conferences/{conference}/Recordings/{recording}"), recording)
        .route(
            &path("/Recordings/{recording}/Transcriptions.json"),
            get(recordings::list_transcriptions),
        )
        .route(
            &path("/Recordings/{recording}/Transcriptions/{transcription}"),
            transcription.clone(),
        )
        .route(&path("/Transcriptions/{transcription}"), transcription)
        .route(&path("/Conferences.json"), get(conferences::list))
        .route(&path("/Conferences/{conference}"), get(conferences::show).post(conferences::update))
        .route(&path("/Conferences/{conference}/Participants.json"), participants)
        .route(&path("/Conferences/{conference}/Participants/{participant}"), participant)
        .with_state(Arc::new(handles))
}

/// The only route whose path need not end with `.json`.
const MEDIA: &str = "/Recordings/{recording}";

struct Handles {
    calls: Calls,
    call_control: CallControl,
    recordings: Recordings,
    conferences: Conferences,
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
    /// The parameters of the path by name, decoded and without `.json`.
    segments: Vec<(String, String)>,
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
        let route = parts.extensions.get::<MatchedPath>().map_or("", MatchedPath::as_str);
        let is_media = route.strip_suffix(MEDIA).is_some_and(|rest| rest.ends_with("{account}"));
        let segments = segments.ok().filter(|_| is_media || parts.uri.path().ends_with(".json"));
        let (Some(segments), Some(tenant)) = (segments, caller.tenant.clone()) else {
            return Err(TwilioError::not_found());
        };
        let segments: Vec<(String, String)> = (segments.iter())
            .map(|(name, value)| (name.into(), value.trim_suffix(".json").into()))
            .collect();
        let segment = |name: &str| find(&segments, name);
        let sid = account_sid(&tenant);
        if segment("account") != Some(sid.as_str()) {
            let message = "the credentials are not those of the account in the path";
            return Err(TwilioError::new(StatusCode::FORBIDDEN, Code::Authentication, message));
        }
        let call = segment("call").and_then(parse_call_sid);
        let child = segment("call").and_then(parse_child_sid);
        let view = View::new(&caller, &handles.config);
        let context = Context { caller, view, head: parts.clone() };
        Ok(Self { tenant, sid, call, child, segments, context, handles: Arc::clone(handles) })
    }
}

impl Account {
    fn call(&self) -> Result<CallId, TwilioError> {
        self.call.ok_or_else(TwilioError::not_found)
    }

    fn segment(&self, name: &str) -> Option<&str> {
        find(&self.segments, name)
    }

    /// Returns the path of the request.
    fn path(&self) -> &str {
        self.context.head.uri.path()
    }

    /// Returns the path of the account, or of a resource below it.
    fn uri(&self, rest: &str) -> String {
        format!("/{API_VERSION}/Accounts/{}{rest}.json", self.sid)
    }
}

fn find<'a>(segments: &'a [(String, String)], name: &str) -> Option<&'a str> {
    segments.iter().find(|(key, _)| key == name).map(|(_, value)| value.as_str())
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
            "conferences": account.uri("/Conferences"),
            "recordings": account.uri("/Recordings"),
            "incoming_phone_numbers": account.uri("/IncomingPhoneNumbers"),
        },
    })))
}
