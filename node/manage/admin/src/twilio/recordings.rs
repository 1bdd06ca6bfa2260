//! `Recordings` of an account, a call or a conference, and their `Transcriptions`.

use axum::Json;
use axum::body::Bytes;
use axum::extract::RawQuery;
use axum::http::StatusCode;
use axum::response::{IntoResponse as _, Response};
use holdline_api::{RecordBody, RecordingChannels, RecordingView, time};
use holdline_model::conference::ConferenceId;
use holdline_model::program::{CallError, Dialect};
use holdline_model::recording::{Channels, Manifest, RecordingOrder, Subject};
use holdline_twiml::twilio::{
    API_VERSION, call_sid, parse_call_sid, recording_url, transcription_sid,
};
use serde_json::{Value, json};

use super::Account;
use super::error::{Code, TwilioError};
use super::form::Form;
use super::list::{Paging, period};
use crate::call_error::CallRequestError;
use crate::resource::recording::RecordingScan;

/// Stands for the recordings of a call or a conference that are in progress.
const CURRENT: &str = "Twilio.CURRENT";

pub(super) async fn list(
    account: Account,
    RawQuery(query): RawQuery,
) -> Result<Json<Value>, TwilioError> {
    let mut form = Form::new(query.as_deref(), &[])?;
    let paging = Paging::new(&mut form)?;
    let (from, until) = period(&mut form, "DateCreated")?;
    let mut subject = account.subject()?;
    if subject.is_none() {
        let call = form.parsed("CallSid", Code::Parameter, "a Call SID", parse_call_sid)?;
        subject = call.map(Subject::Call);
    }
    if subject.is_none() {
        let parse = |text: &str| text.parse::<ConferenceId>().ok();
        let id = form.parsed("ConferenceSid", Code::Parameter, "a Conference SID", parse)?;
        subject = id.map(Subject::Conference);
    }
    // A deleted recording is gone at once.
    form.flag("IncludeSoftDeleted")?;
    form.finish()?;
    let tenant = Some(account.tenant.clone());
    let cursor = paging.token.clone();
    let scan = RecordingScan { tenant, subject, from, until, cursor, limit: paging.size };
    let page = account.handles.recordings.page(scan).await?;
    let items = page.items.iter().map(|manifest| resource(&account, manifest)).collect();
    Ok(Json(paging.page(account.path(), "recordings", items, page.next.as_deref())))
}

pub(super) async fn create(
    account: Account,
    RawQuery(query): RawQuery,
    body: Bytes,
) -> Result<(StatusCode, Json<Value>), TwilioError> {
    let subject = account.subject()?.ok_or_else(TwilioError::not_found)?;
    let mut form = Form::new(query.as_deref(), &body)?;
    let body = settings(&mut form, "")?;
    form.finish()?;
    let recordings = &account.handles.recordings;
    let started = recordings.start(&account.context, subject, &body, Dialect::Twilio).await?;
    Ok((StatusCode::CREATED, Json(resource(&account, &started))))
}

/// Returns a recording, or its audio unless the path ends with `.json`.
pub(super) async fn show(
    account: Account,
    RawQuery(query): RawQuery,
) -> Result<Response, TwilioError> {
    let mut form = Form::new(query.as_deref(), &[])?;
    form.flag("IncludeSoftDeleted")?;
    form.finish()?;
    if account.path().ends_with(".json") {
        return Ok(Json(resource(&account, &account.recording().await?)).into_response());
    }
    let file = account.segment("recording").unwrap_or_default();
    if file.ends_with(".mp3") {
        let message = "the format .mp3 is not supported: request .wav";
        return Err(TwilioError::invalid(Code::Parameter, message));
    }
    let sid = file.trim_suffix(".wav");
    Ok(account.handles.recordings.audio(&account.context, sid).await?)
}

pub(super) async fn update(
    account: Account,
    RawQuery(query): RawQuery,
    body: Bytes,
) -> Result<Json<Value>, TwilioError> {
    let mut form = Form::new(query.as_deref(), &body)?;
    let status = form.text("Status")?;
    let is_skipped = form.choice("PauseBehavior", &[("silence", false), ("skip", true)])?;
    form.finish()?;
    let is_current = account.segment("recording") == Some(CURRENT);
    let manifest =
        if is_current { account.current_recording().await? } else { account.recording().await? };
    let number = (!is_current).then_some(manifest.id.number);
    let order = match status.as_deref() {
        Some("paused") => RecordingOrder::Pause { number, is_skipped: is_skipped == Some(true) },
        Some("in-progress") => RecordingOrder::Resume { number },
        Some("stopped") => RecordingOrder::Stop { number },
        _ => {
            let message = "Status must be paused, in-progress or stopped";
            return Err(TwilioError::invalid(Code::Parameter, message));
        }
    };
    let changed = account.handles.recordings.change(&account.context, manifest, order).await?;
    Ok(Json(resource(&account, &changed)))
}

pub(super) async fn delete(account: Account) -> Result<StatusCode, TwilioError> {
    let manifest = account.recording().await?;
    account.handles.recordings.delete(&account.context.caller, &manifest).await?;
    Ok(StatusCode::NO_CONTENT)
}

pub(super) async fn list_transcriptions(
    account: Account,
    RawQuery(query): RawQuery,
) -> Result<Json<Value>, TwilioError> {
    let mut form = Form::new(query.as_deref(), &[])?;
    let paging = Paging::new(&mut form)?;
    form.finish()?;
    let items = Vec::from_iter(transcription(&account, &account.recording().await?));
    Ok(Json(paging.page(account.path(), "transcriptions", items, None)))
}

pub(super) async fn show_transcription(account: Account) -> Result<Json<Value>, TwilioError> {
    let manifest = account.transcribed().await?;
    transcription(&account, &manifest).map(Json).ok_or_else(TwilioError::not_found)
}

pub(super) async fn delete_transcription(account: Account) -> Result<StatusCode, TwilioError> {
    let manifest = account.transcribed().await?;
    transcription(&account, &manifest).ok_or_else(TwilioError::not_found)?;
    account.handles.recordings.delete_transcript(&account.context.caller, manifest.id).await?;
    Ok(StatusCode::NO_CONTENT)
}

/// Takes the parameters of a recording, whose names start with `prefix`.
pub(super) fn settings(form: &mut Form, prefix: &str) -> Result<RecordBody, TwilioError> {
    use RecordingChannels::{Dual, Inbound, Mono, Outbound};
    let name = |rest: &str| format!("{prefix}{rest}");
    let channels = form.choice(&name("RecordingChannels"), &[("mono", Mono), ("dual", Dual)])?;
    let tracks = [("both", None), ("inbound", Some(Inbound)), ("outbound", Some(Outbound))];
    let track = form.choice(&name("RecordingTrack"), &tracks)?.flatten();
    form.choice(&name("Trim"), &[("trim-silence", ()), ("do-not-trim", ())])?;
    let status_callback = form.text(&name("RecordingStatusCallback"))?;
    let method = form.text(&name("RecordingStatusCallbackMethod"))?;
    let events = form.words(&name("RecordingStatusCallbackEvent"));
    Ok(RecordBody {
        channels: track.or(channels).unwrap_or_default(),
        announcement: None,
        status_callback_method: method.filter(|_| status_callback.is_some()),
        status_callback_events: status_callback.is_some().then_some(events),
        status_callback,
    })
}

impl Account {
    /// Returns the call or the conference in the path, if it has either.
    fn subject(&self) -> Result<Option<Subject>, TwilioError> {
        if self.segment("call").is_some() {
            return Ok(Some(Subject::Call(self.call()?)));
        }
        let id = self.segment("conference").map(str::parse::<ConferenceId>).transpose();
        Ok(id.map_err(|_| TwilioError::not_found())?.map(Subject::Conference))
    }

    /// Returns the recording in the path, which must be of the path's call or conference.
    async fn recording(&self) -> Result<Manifest, TwilioError> {
        let sid = self.segment("recording").unwrap_or_default();
        let manifest = self.handles.recordings.find(&self.context.caller, sid).await?;
        let fits = self.subject()?.is_none_or(|subject| subject == manifest.id.subject);
        fits.then_some(manifest).ok_or_else(TwilioError::not_found)
    }

    /// Returns the latest recording in progress of the path's call or conference.
    async fn current_recording(&self) -> Result<Manifest, TwilioError> {
        let scan = RecordingScan {
            tenant: Some(self.tenant.clone()),
            subject: Some(self.subject()?.ok_or_else(TwilioError::not_found)?),
            limit: usize::MAX,
            ..RecordingScan::default()
        };
        let all = self.handles.recordings.page(scan).await?.items;
        all.into_iter().find(|manifest| manifest.stopped_at.is_none()).ok_or_else(|| {
            let error = CallError::Conflict("no recording is in progress".to_owned());
            TwilioError::from(CallRequestError::from(error))
        })
    }

    /// Returns the recording of the transcription in the path. Their SIDs have the same digits.
    async fn transcribed(&self) -> Result<Manifest, TwilioError> {
        let digits = self.segment("transcription").and_then(|sid| sid.strip_prefix("TR"));
        let sid = format!("RE{}", digits.ok_or_else(TwilioError::not_found)?);
        if self.segment("recording").is_some_and(|named| named != sid) {
            return Err(TwilioError::not_found());
        }
        Ok(self.handles.recordings.find(&self.context.caller, &sid).await?)
    }
}

/// Returns a recording with all of Twilio's fields.
fn resource(account: &Account, manifest: &Manifest) -> Value {
    let view = RecordingView::from(manifest);
    let path = format!("/Recordings/{}", view.id);
    let created = time::rfc2822(manifest.created_at);
    let channels = manifest.recording.settings.channels;
    let track = match channels {
        Channels::Mono | Channels::Dual => "both",
        Channels::Inbound => "inbound",
        Channels::Outbound => "outbound",
    };
    let base = account.handles.config.borrow().call_api.url.clone();
    json!({
        "sid": view.id,
        "account_sid": account.sid,
        "api_version": API_VERSION,
        "call_sid": view.call.map(call_sid),
        "conference_sid": view.conference,
        "status": view.status,
        "source": manifest.recording.source.twilio_name(),
        "channels": channels.count(),
        "track": track,
        "date_created": created,
        "start_time": created,
        "date_updated": time::rfc2822(manifest.created_at.plus_ms(view.duration_ms)),
        "duration": seconds(&view),
        "price": null,
        "price_unit": null,
        "error_code": null,
        "encryption_details": null,
        "media_url": recording_url(&base, &account.tenant, manifest.id),
        "uri": account.uri(&path),
        "subresource_uris": {"transcriptions": account.uri(&format!("{path}/Transcriptions"))},
    })
}

/// Returns a recording's transcription, if one was requested.
fn transcription(account: &Account, manifest: &Manifest) -> Option<Value> {
    let view = RecordingView::from(manifest);
    let status = view.transcription?;
    let sid = transcription_sid(manifest.id);
    let ended = time::rfc2822(manifest.created_at.plus_ms(view.duration_ms));
    Some(json!({
        "sid": sid,
        "account_sid": account.sid,
        "api_version": API_VERSION,
        "recording_sid": view.id,
        "status": status,
        "transcription_text": view.transcript,
        "type": "fast",
        "date_created": ended,
        "date_updated": ended,
        "duration": seconds(&view),
        "price": null,
        "price_unit": null,
        "uri": account.uri(&format!("/Recordings/{}/Transcriptions/{sid}", view.id)),
    }))
}

/// Twilio's duration is -1 until it is known.
fn seconds(view: &RecordingView) -> String {
    match view.status.has_stopped() {
        true => view.duration_ms.div_ceil(1_000).to_string(),
        false => "-1".to_owned(),
    }
}
