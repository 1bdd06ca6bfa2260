//! `POST /v1/calls`, and the orders for an active call.

use axum::Json;
use axum::http::{HeaderMap, HeaderName, StatusCode, header};
use holdline_api as api;
use holdline_api::kind::{
    BadRequest, CallConflict, CallLimited, CallRejected, CallerIdRejected, InsufficientFunds,
    NotFound,
};
use holdline_api::{CallBody, CallDetailView, CallTransferBody, DigitsBody, Problem, RedirectBody};
use holdline_model::CallId;
use serde::de::DeserializeOwned;

use super::call_service::{CallRequestError, Calls};
use crate::idempotency;
use crate::params::{CallPath, PathParams, RequestBody};

type Accepted = Result<(StatusCode, Json<CallDetailView>), CallRequestError>;

/// Place a call, and connect it to a second party or hand it to an application
///
/// The response is sent once a quorum has the call. The `Idempotency-Key` is committed with it, so a
/// retry at any node returns the same call. See docs/how-to/control-calls-by-api.md.
#[utoipa::path(
    post, path = api::create_call::PATH, operation_id = "createCall", tag = "calls",
    request_body(content = CallBody, example = json!({
        "tenant": "acme", "from": "+4930555100", "to": "+4930555101", "connect_to": "+4930555102",
        "metadata": {"order": "A-17"},
    })),
    responses(
        (status = 201, description = "The call", body = CallDetailView,
            headers(("location" = String, description = "The call's path"))),
        BadRequest, CallerIdRejected, CallRejected, InsufficientFunds, CallLimited,
    ),
)]
pub(crate) async fn create(
    calls: Calls,
    headers: HeaderMap,
    RequestBody(body): RequestBody,
) -> Result<(StatusCode, [(HeaderName, String); 1], Json<CallDetailView>), CallRequestError> {
    let example = r#"{"from": "+4930555100", "to": "+4930555101", "connect_to": "+4930555102"}"#;
    let call = calls.create(&parse(&body, example)?, idempotency::key(&headers)?).await?;
    let location = format!("{}/{}", api::create_call::PATH, call.call.id);
    Ok((StatusCode::CREATED, [(header::LOCATION, location)], Json(call)))
}

/// Put both parties of an answered call on hold
#[utoipa::path(
    post, path = api::hold_call::PATH, operation_id = "holdCall", tag = "calls", params(CallPath),
    responses(
        (status = 202, description = "The order is committed", body = CallDetailView),
        BadRequest, NotFound, CallConflict, CallLimited,
    ),
)]
pub(crate) async fn hold(calls: Calls, PathParams(path): PathParams<CallPath>) -> Accepted {
    let call = path.call()?;
    calls.hold(call, true).await?;
    accepted(&calls, call).await
}

/// Resume a call that the API has put on hold
#[utoipa::path(
    post, path = api::resume_call::PATH, operation_id = "resumeCall", tag = "calls", params(CallPath),
    responses(
        (status = 202, description = "The order is committed", body = CallDetailView),
        BadRequest, NotFound, CallConflict, CallLimited,
    ),
)]
pub(crate) async fn resume(calls: Calls, PathParams(path): PathParams<CallPath>) -> Accepted {
    let call = path.call()?;
    calls.hold(call, false).await?;
    accepted(&calls, call).await
}

/// Replace one party of an answered call; the new party gets a CDR of its own
#[utoipa::path(
    post, path = api::transfer_call::PATH, operation_id = "transferCall", tag = "calls", params(CallPath),
    request_body(content = CallTransferBody, example = json!({"to": "+4930555103", "side": "callee"})),
    responses(
        (status = 202, description = "The new party is being dialed", body = CallDetailView),
        BadRequest, NotFound, CallConflict, CallerIdRejected, CallRejected, InsufficientFunds,
        CallLimited,
    ),
)]
pub(crate) async fn transfer(
    calls: Calls,
    PathParams(path): PathParams<CallPath>,
    RequestBody(body): RequestBody,
) -> Accepted {
    let call = path.call()?;
    calls.transfer(call, &parse(&body, r#"{"to": "+4930555103"}"#)?).await?;
    accepted(&calls, call).await
}

/// Hand a call to another application, or give it new verbs
///
/// The caller of an inbound call stays, and so does the `to` of a call that the API has placed. The
/// other party is hung up.
#[utoipa::path(
    post, path = api::redirect_call::PATH, operation_id = "redirectCall", tag = "calls", params(CallPath),
    request_body(content = RedirectBody,
        example = json!({"instructions": [{"verb": "dial", "to": "+4930555103"}]})),
    responses(
        (status = 202, description = "The order is committed", body = CallDetailView),
        BadRequest, NotFound, CallConflict, CallLimited,
    ),
)]
pub(crate) async fn redirect(
    calls: Calls,
    PathParams(path): PathParams<CallPath>,
    RequestBody(body): RequestBody,
) -> Accepted {
    let call = path.call()?;
    calls.redirect(call, &parse(&body, r#"{"url": "https://app.example.com/next"}"#)?).await?;
    accepted(&calls, call).await
}

/// Send DTMF digits to one party of an answered call
#[utoipa::path(
    post, path = api::send_digits::PATH, operation_id = "sendDigits", tag = "calls", params(CallPath),
    request_body(content = DigitsBody, example = json!({"digits": "12w3#", "side": "callee"})),
    responses(
        (status = 202, description = "The order is committed", body = CallDetailView),
        BadRequest, NotFound, CallConflict, CallLimited,
    ),
)]
pub(crate) async fn digits(
    calls: Calls,
    PathParams(path): PathParams<CallPath>,
    RequestBody(body): RequestBody,
) -> Accepted {
    let call = path.call()?;
    calls.send_digits(call, &parse(&body, r#"{"digits": "123#"}"#)?).await?;
    accepted(&calls, call).await
}

async fn accepted(calls: &Calls, call: CallId) -> Accepted {
    Ok((StatusCode::ACCEPTED, Json(calls.show(call).await?)))
}

fn parse<T: DeserializeOwned>(body: &[u8], example: &str) -> Result<T, Problem> {
    serde_json::from_slice(body).map_err(|error| {
        let detail = format!("invalid request body: {error}");
        BadRequest::problem(detail, format!("send, for example, {example}"))
    })
}
