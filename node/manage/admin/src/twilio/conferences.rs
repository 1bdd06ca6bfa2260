//! `Conferences` and their `Participants`.

use axum::Json;
use axum::body::Bytes;
use axum::extract::RawQuery;
use axum::http::StatusCode;
use holdline_api::{
    AnnouncementBody, ConferenceState, ParticipantBody, ParticipantChangeBody, time,
};
use holdline_model::conference::{Conference, ConferenceId, Participant};
use holdline_model::program::{CallError, Dialect};
use holdline_twiml::twilio::{API_VERSION, call_sid};
use serde_json::{Value, json};

use super::error::{Code, TwilioError};
use super::form::Form;
use super::list::{Paging, period};
use super::{Account, calls, recordings};
use crate::call_error::CallRequestError;
use crate::resource::conference::{ConferenceScan, member};

pub(super) async fn list(
    account: Account,
    RawQuery(query): RawQuery,
) -> Result<Json<Value>, TwilioError> {
    let mut form = Form::new(query.as_deref(), &[])?;
    let paging = Paging::new(&mut form)?;
    let (from, until) = period(&mut form, "DateCreated")?;
    let statuses = ConferenceState::ALL.map(|status| (status.as_str(), status));
    let scan = ConferenceScan {
        tenant: Some(account.tenant.clone()),
        name: form.text("FriendlyName")?,
        status: form.choice("Status", &statuses)?,
        from,
        until,
        cursor: paging.token.clone(),
        limit: paging.size,
    };
    form.finish()?;
    let page = account.handles.conferences.page(scan).await?;
    let items = page.items.iter().map(|conference| resource(&account, conference)).collect();
    Ok(Json(paging.page(account.path(), "conferences", items, page.next.as_deref())))
}

pub(super) async fn show(
    account: Account,
    RawQuery(query): RawQuery,
) -> Result<Json<Value>, TwilioError> {
    Form::new(query.as_deref(), &[])?.finish()?;
    Ok(Json(resource(&account, &account.conference().await?)))
}

pub(super) async fn update(
    account: Account,
    RawQuery(query): RawQuery,
    body: Bytes,
) -> Result<Json<Value>, TwilioError> {
    let conference = account.conference().await?;
    let mut form = Form::new(query.as_deref(), &body)?;
    let end = form.choice("Status", &[("completed", ())])?;
    let announcement = announcement(&mut form, None)?;
    form.finish()?;
    let conferences = &account.handles.conferences;
    let caller = &account.context.caller;
    let changed = match (end, announcement) {
        (Some(()), None) => conferences.end(caller, conference.id).await?,
        (None, Some(body)) => conferences.announce(caller, &conference, &body).await?,
        _ => {
            let message = "exactly one of Status and AnnounceUrl is required";
            return Err(TwilioError::invalid(Code::Parameter, message));
        }
    };
    Ok(Json(resource(&account, &changed)))
}

/// The cursor is a position in the list.
pub(super) async fn list_participants(
    account: Account,
    RawQuery(query): RawQuery,
) -> Result<Json<Value>, TwilioError> {
    let conference = account.conference().await?;
    let mut form = Form::new(query.as_deref(), &[])?;
    let paging = Paging::new(&mut form)?;
    let muted = form.flag("Muted")?;
    let hold = form.flag("Hold")?;
    let is_coaching = form.flag("Coaching")? == Some(true);
    form.finish()?;
    let first = paging.token.as_deref().map_or(Ok(0), str::parse::<usize>);
    let first = first.map_err(|_| TwilioError::invalid(Code::Parameter, "invalid PageToken"))?;
    let mut found = conference.participants.iter().enumerate().skip(first).filter(|(_, one)| {
        !is_coaching
            && muted.is_none_or(|muted| muted == one.is_muted)
            && hold.is_none_or(|hold| hold == one.is_held)
    });
    let page = found.by_ref().take(paging.size);
    let items = page.map(|(_, one)| participant(&account, conference.id, one, CONNECTED)).collect();
    let next = found.next().map(|(position, _)| position.to_string());
    Ok(Json(paging.page(account.path(), "participants", items, next.as_deref())))
}

/// Dials a party. The path has the SID of a conference, or the name of one that may not exist yet.
pub(super) async fn add_participant(
    account: Account,
    RawQuery(query): RawQuery,
    body: Bytes,
) -> Result<(StatusCode, Json<Value>), TwilioError> {
    let mut form = Form::new(query.as_deref(), &body)?;
    let call = calls::dialing(&mut form)?;
    let mut body = joining(&mut form)?;
    form.finish()?;
    body.name = account.segment("conference").unwrap_or_default().to_owned();
    if body.name.parse::<ConferenceId>().is_ok() {
        let conference = account.conference().await?;
        if conference.end.is_some() {
            let error = CallError::Conflict("the conference has ended".to_owned());
            return Err(CallRequestError::from(error).into());
        }
        body.name = conference.settings.name;
    }
    let conferences = &account.handles.conferences;
    let (id, placed) = conferences.dial(&account.context, &call, &body, Dialect::Twilio).await?;
    let dialed = Participant {
        call: placed.call.id,
        label: body.label,
        joined_at: account.handles.replica.clock.utc(),
        is_muted: body.muted,
        is_held: false,
        starts_on_enter: body.start_on_enter != Some(false),
        ends_on_exit: body.end_on_exit,
        beeps_on_exit: false,
    };
    Ok((StatusCode::CREATED, Json(participant(&account, id, &dialed, "queued"))))
}

pub(super) async fn show_participant(
    account: Account,
    RawQuery(query): RawQuery,
) -> Result<Json<Value>, TwilioError> {
    Form::new(query.as_deref(), &[])?.finish()?;
    let conference = account.conference().await?;
    let found = account.participant(&conference)?;
    Ok(Json(participant(&account, conference.id, found, CONNECTED)))
}

pub(super) async fn update_participant(
    account: Account,
    RawQuery(query): RawQuery,
    body: Bytes,
) -> Result<Json<Value>, TwilioError> {
    let mut conference = account.conference().await?;
    let id = conference.id;
    let call = account.participant(&conference)?.call;
    let mut form = Form::new(query.as_deref(), &body)?;
    let announcement = announcement(&mut form, Some(call.to_string()))?;
    let has_change = !form.0.is_empty();
    let change = ParticipantChangeBody {
        muted: form.flag("Muted")?,
        hold: form.flag("Hold")?,
        hold_url: form.list("HoldUrl").pop(),
        hold_method: form.text("HoldMethod")?,
        end_on_exit: form.flag("EndConferenceOnExit")?,
        beep_on_exit: form.flag("BeepOnExit")?,
    };
    form.finish()?;
    let conferences = &account.handles.conferences;
    let caller = &account.context.caller;
    if has_change {
        conference = conferences.change(caller, id, call, &change).await?;
    }
    if let Some(body) = announcement {
        conference = conferences.announce(caller, &conference, &body).await?;
    }
    Ok(Json(participant(&account, id, account.participant(&conference)?, CONNECTED)))
}

pub(super) async fn remove_participant(account: Account) -> Result<StatusCode, TwilioError> {
    let conference = account.conference().await?;
    let call = account.participant(&conference)?.call;
    account.handles.conferences.remove(&account.context.caller, conference.id, call).await?;
    Ok(StatusCode::NO_CONTENT)
}

impl Account {
    async fn conference(&self) -> Result<Conference, TwilioError> {
        let sid = self.segment("conference").unwrap_or_default();
        Ok(self.handles.conferences.find(&self.context.caller, sid).await?)
    }

    fn participant<'a>(&self, conference: &'a Conference) -> Result<&'a Participant, TwilioError> {
        Ok(member(conference, self.segment("participant").unwrap_or_default())?)
    }
}

/// Takes the parameters with which a dialed party joins.
fn joining(form: &mut Form) -> Result<ParticipantBody, TwilioError> {
    for without_effect in ["EarlyMedia", "Region", "JitterBufferSize"] {
        form.text(without_effect)?;
    }
    let words =
        [("true", true), ("record-from-start", true), ("false", false), ("do-not-record", false)];
    let is_recorded = form.choice("ConferenceRecord", &words)? == Some(true);
    let record = recordings::settings(form, "Conference")?;
    let status_callback = form.text("ConferenceStatusCallback")?;
    let method = form.text("ConferenceStatusCallbackMethod")?;
    let events = form.words("ConferenceStatusCallbackEvent");
    Ok(ParticipantBody {
        label: form.text("Label")?,
        muted: form.flag("Muted")? == Some(true),
        start_on_enter: form.flag("StartConferenceOnEnter")?,
        end_on_exit: form.flag("EndConferenceOnExit")? == Some(true),
        beep: form.text("Beep")?,
        // An empty value means silence.
        wait_url: form.list("WaitUrl").pop(),
        wait_method: form.text("WaitMethod")?,
        max_participants: form.number("MaxParticipants")?,
        record: is_recorded.then_some(record),
        status_callback_method: method.filter(|_| status_callback.is_some()),
        status_callback_events: status_callback.is_some().then_some(events),
        status_callback,
        ..ParticipantBody::default()
    })
}

fn announcement(
    form: &mut Form,
    participant: Option<String>,
) -> Result<Option<AnnouncementBody>, TwilioError> {
    let method = form.text("AnnounceMethod")?;
    let url = form.text("AnnounceUrl")?;
    Ok(url.is_some().then_some(AnnouncementBody { url, method, say: None, participant }))
}

fn resource(account: &Account, conference: &Conference) -> Value {
    let path = format!("/Conferences/{}", conference.id);
    let end = conference.end;
    let updated = end.map(|end| end.at).or(conference.started_at).unwrap_or(conference.created_at);
    json!({
        "sid": conference.id.to_string(),
        "account_sid": account.sid,
        "api_version": API_VERSION,
        "friendly_name": conference.settings.name,
        "status": ConferenceState::from(conference.status()),
        "date_created": time::rfc2822(conference.created_at),
        "date_updated": time::rfc2822(updated),
        "reason_conference_ended": end.map(|end| end.reason.as_str()),
        "call_sid_ending_conference": end.and_then(|end| end.by).map(call_sid),
        "region": null,
        "uri": account.uri(&path),
        "subresource_uris": {
            "participants": account.uri(&format!("{path}/Participants")),
            "recordings": account.uri(&format!("{path}/Recordings")),
        },
    })
}

fn participant(account: &Account, id: ConferenceId, one: &Participant, status: &str) -> Value {
    let sid = call_sid(one.call);
    let joined = time::rfc2822(one.joined_at);
    json!({
        "account_sid": account.sid,
        "conference_sid": id.to_string(),
        "call_sid": sid,
        "label": one.label,
        "status": status,
        "muted": one.is_muted,
        "hold": one.is_held,
        "start_conference_on_enter": one.starts_on_enter,
        "end_conference_on_exit": one.ends_on_exit,
        "coaching": false,
        "call_sid_to_coach": null,
        "queue_time": "0",
        "date_created": joined,
        "date_updated": joined,
        "uri": account.uri(&format!("/Conferences/{id}/Participants/{sid}")),
    })
}

/// The status of a participant that has joined.
const CONNECTED: &str = "connected";
