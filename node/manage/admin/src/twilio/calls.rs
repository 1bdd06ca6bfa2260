//! Creates, shows and updates one call.

use axum::Json;
use axum::body::Bytes;
use axum::extract::RawQuery;
use axum::http::StatusCode;
use holdline_api::{CallBody, CallView, RedirectBody};
use holdline_model::CallId;
use holdline_model::program::{CallError, Dialect};
use holdline_twiml::twilio::call_sid;
use serde_json::Value;

use super::error::{Code, TwilioError};
use super::form::Form;
use super::{Account, children, recordings, resource};
use crate::call_error::CallRequestError;
use crate::params::shortened;

/// The events that a status callback can ask for.
const EVENTS: [&str; 4] = ["initiated", "ringing", "answered", "completed"];

pub(super) async fn create(
    account: Account,
    RawQuery(query): RawQuery,
    body: Bytes,
) -> Result<(StatusCode, Json<Value>), TwilioError> {
    let form = Form::new(query.as_deref(), &body)?;
    let from = form.peek("From").trim().to_owned();
    let to = form.peek("To").trim().to_owned();
    let control = &account.handles.call_control;
    let body = call_body(form).inspect_err(|error| {
        control.trace_invalid(account.tenant.clone(), &from, &to, &error.message);
    })?;
    let call = control.place(&account.context, &body, Dialect::Twilio).await?.call;
    Ok((StatusCode::CREATED, Json(resource::call(&account, &call))))
}

pub(super) async fn show(
    account: Account,
    RawQuery(query): RawQuery,
) -> Result<Json<Value>, TwilioError> {
    Form::new(query.as_deref(), &[])?.finish()?;
    match account.child {
        Some((call, number)) => {
            let child = child(&account, call, number).await?;
            Ok(Json(children::resource(&account, number, &child)))
        }
        None => respond(&account, account.call()?).await,
    }
}

pub(super) async fn update(
    account: Account,
    RawQuery(query): RawQuery,
    body: Bytes,
) -> Result<Json<Value>, TwilioError> {
    let mut form = Form::new(query.as_deref(), &body)?;
    if let Some((call, number)) = account.child {
        return update_child(&account, call, number, &form).await;
    }
    let call = account.call()?;
    let read_status = |status: &str| match status {
        "completed" => Some(true),
        "canceled" => Some(false),
        _ => None,
    };
    let expected = "completed or canceled";
    if let Some(ends_answered) = form.parsed("Status", Code::Parameter, expected, read_status)? {
        form.finish().map_err(|error| error.with_hint("together with Status"))?;
        if ends_answered || view(&account, call).await?.answered_at.is_none() {
            account.handles.calls.hang_up(&account.context.caller, call).await?;
        }
        return respond(&account, call).await;
    }
    let body = instructions(&mut form)?;
    form.finish()?;
    if body.url.is_none() && body.instructions.is_none() {
        return Err(TwilioError::invalid(Code::Url, "Status, Url or Twiml is required"));
    }
    let control = &account.handles.call_control;
    let redirected = control.redirect(&account.context, call, &body, Dialect::Twilio).await?;
    Ok(Json(resource::call(&account, &redirected.call)))
}

/// A child call cannot be changed, but ending one that has ended is no error.
async fn update_child(
    account: &Account,
    call: CallId,
    number: u8,
    form: &Form,
) -> Result<Json<Value>, TwilioError> {
    let child = child(account, call, number).await?;
    let is_hangup = form.0.len() == 1 && matches!(form.peek("Status"), "completed" | "canceled");
    if is_hangup && child.ended_at.is_some() {
        return Ok(Json(children::resource(account, number, &child)));
    }
    let detail = format!(
        "a child call cannot be updated: redirect its parent {}, which hangs up the child call",
        call_sid(call)
    );
    Err(CallRequestError::from(CallError::Conflict(detail)).into())
}

async fn child(account: &Account, call: CallId, number: u8) -> Result<CallView, TwilioError> {
    account.children(call).await?.remove(&number).ok_or_else(TwilioError::not_found)
}

pub(super) async fn delete(_account: Account) -> TwilioError {
    let message = "a call's record cannot be deleted, because it is billed; to end the call, \
                   update it with Status=completed";
    TwilioError::new(StatusCode::METHOD_NOT_ALLOWED, Code::MethodNotAllowed, message)
}

async fn view(account: &Account, call: CallId) -> Result<CallView, TwilioError> {
    Ok(account.handles.calls.details(&account.context, call).await?.call)
}

async fn respond(account: &Account, call: CallId) -> Result<Json<Value>, TwilioError> {
    Ok(Json(resource::call(account, &view(account, call).await?)))
}

fn call_body(mut form: Form) -> Result<CallBody, TwilioError> {
    let dialing = dialing(&mut form)?;
    let RedirectBody { url, method, fallback_url, fallback_method, instructions, .. } =
        instructions(&mut form)?;
    let body = CallBody {
        url,
        method,
        fallback_url,
        fallback_method,
        instructions,
        application: form.text("ApplicationSid")?,
        // Twilio's `W` waits for a second.
        send_digits: form.text("SendDigits")?.map(|digits| digits.replace('W', "ww")),
        ..dialing
    };
    form.finish()?;
    let sources = [body.url.is_some(), body.instructions.is_some(), body.application.is_some()];
    if sources.into_iter().filter(|is_set| *is_set).count() != 1 {
        return Err(missing(Code::Url, "exactly one of Url, Twiml and ApplicationSid"));
    }
    Ok(body)
}

/// Takes the parameters that a call shares with a party that is dialed into a conference.
pub(super) fn dialing(form: &mut Form) -> Result<CallBody, TwilioError> {
    let to = form.party_with_headers("To", Code::InvalidTo)?;
    let (to, headers) = to.ok_or_else(|| missing(Code::NoTo, "To"))?;
    let from = form.party("From", Code::InvalidFrom)?;
    let from = from.ok_or_else(|| missing(Code::NoFrom, "From"))?;
    let status_callback = form.text("StatusCallback")?;
    let events = events(&form.list("StatusCallbackEvent"))?;
    let only_completed = || status_callback.as_ref().map(|_| vec!["completed".to_owned()]);
    let is_recorded = form.flag("Record")? == Some(true);
    let record = recordings::settings(form, "")?;
    Ok(CallBody {
        to,
        from,
        status_callback_events: Some(events)
            .filter(|named| !named.is_empty())
            .or_else(only_completed),
        status_callback,
        status_callback_method: form.text("StatusCallbackMethod")?,
        timeout_s: form.number("Timeout")?,
        max_duration_s: form.number("TimeLimit")?,
        record: is_recorded.then_some(record),
        headers,
        ..CallBody::default()
    })
}

fn missing(code: Code, name: &str) -> TwilioError {
    TwilioError::invalid(code, format!("{name} is required"))
}

/// Takes the parameters that tell a call what to do.
fn instructions(form: &mut Form) -> Result<RedirectBody, TwilioError> {
    Ok(RedirectBody {
        url: form.text("Url")?,
        method: form.text("Method")?,
        fallback_url: form.text("FallbackUrl")?,
        fallback_method: form.text("FallbackMethod")?,
        instructions: form.text("Twiml")?.map(Value::String),
        ..RedirectBody::default()
    })
}

/// Clients repeat the parameter, or separate the events by spaces as in TwiML.
fn events(values: &[String]) -> Result<Vec<String>, TwilioError> {
    let check = |event: &str| {
        EVENTS.contains(&event).then(|| event.to_owned()).ok_or_else(|| {
            let event = shortened(event);
            let all = EVENTS.join(", ");
            let message = format!("invalid StatusCallbackEvent \"{event}\": expected {all}");
            TwilioError::invalid(Code::CallbackEvent, message)
        })
    };
    values.iter().flat_map(|value| value.split_whitespace()).map(check).collect()
}
