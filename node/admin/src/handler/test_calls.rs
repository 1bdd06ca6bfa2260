//! `/v1/nodes/{id}/test-calls/{name}`: a node places a real call and hangs up.
//!
//! The client names the call, so a retried request does not place a second one.

use axum::Json;
use axum::extract::State;
use axum::http::{HeaderMap, StatusCode};
use holdline_api as api;
use holdline_api::kind::{BadRequest, ChangeRejected, NotFound};
use holdline_api::{Problem, TestCallBody, TestCallView};
use holdline_control::TestCallOrder;
use holdline_model::NodeId;
use serde::Deserialize;
use utoipa::IntoParams;

use crate::params::{PathParams, RequestBody};
use crate::{AdminOptions, Caller};

#[derive(Debug, Deserialize, IntoParams)]
#[into_params(parameter_in = Path)]
pub(crate) struct TestCallPath {
    /// The node that places the call
    #[param(minimum = 1, example = 2)]
    id: u64,
    /// A name chosen by the client: up to 64 letters, digits and hyphens
    #[param(example = "monday")]
    name: String,
}

/// Place a test call from a node; a `traceparent` header adds `trace_id` to its log lines
#[utoipa::path(
    put, path = api::place_test_call::PATH, operation_id = "placeTestCall", tag = "node",
    params(TestCallPath), request_body(content = TestCallBody, example = json!({})),
    responses(
        (status = 202, description = "The call has started; GET returns the outcome", body = TestCallView),
        BadRequest, NotFound, ChangeRejected,
    ),
)]
pub(crate) async fn place(
    State(options): State<AdminOptions>,
    caller: Caller,
    PathParams(TestCallPath { id, name }): PathParams<TestCallPath>,
    headers: HeaderMap,
    RequestBody(body): RequestBody,
) -> Result<(StatusCode, Json<TestCallView>), Problem> {
    let example = "send {}, or {\"to\": \"+4969123\", \"group\": \"carriers\"}";
    let call: TestCallBody = serde_json::from_slice(&body)
        .map_err(|error| BadRequest::problem(format!("invalid request body: {error}"), example))?;
    if !is_made_of(&name, |byte| byte.is_ascii_alphanumeric() || byte == b'-') {
        let next_step = "use up to 64 letters, digits and hyphens";
        return Err(BadRequest::problem("invalid name for a test call", next_step));
    }
    let is_number = |text: &String| {
        is_made_of(text.strip_prefix('+').unwrap_or(text), |byte| byte.is_ascii_digit())
    };
    if !call.to.iter().chain(&call.from).all(is_number) {
        return Err(BadRequest::problem(
            "invalid number in to or from",
            "use digits with an optional +, as in +4969123",
        ));
    }
    if call.group.is_some() && call.to.is_none() {
        return Err(BadRequest::problem("group requires to", example));
    }
    // Audited first, because the call may be placed even if the node's response is lost.
    caller.changed("test_call", &(), &serde_json::json!({ "node": id, "call": call }));
    let traceparent = headers.get("traceparent").and_then(|value| value.to_str().ok());
    let order = TestCallOrder { call, trace_id: traceparent.and_then(trace_id) };
    let view = options.api.test_call(NodeId(id), name, Some(order)).await?;
    Ok((StatusCode::ACCEPTED, Json(view)))
}

/// Show a test call's outcome; a node retains its last 256
#[utoipa::path(
    get, path = api::show_test_call::PATH, operation_id = "showTestCall", tag = "node",
    params(TestCallPath),
    responses((status = 200, description = "The test call", body = TestCallView), BadRequest, NotFound),
)]
pub(crate) async fn show(
    State(options): State<AdminOptions>,
    PathParams(TestCallPath { id, name }): PathParams<TestCallPath>,
) -> Result<Json<TestCallView>, Problem> {
    Ok(Json(options.api.test_call(NodeId(id), name, None).await?))
}

fn is_made_of(text: &str, allowed: impl Fn(u8) -> bool) -> bool {
    (1..=64).contains(&text.len()) && text.bytes().all(allowed)
}

/// Returns the trace id of a `traceparent` header. A malformed header is ignored (W3C Trace
/// Context, section 3.2).
fn trace_id(traceparent: &str) -> Option<String> {
    let mut parts = traceparent.split('-');
    let mut hex = |digits| {
        let is_hex =
            |part: &str| is_made_of(part, |byte| matches!(byte, b'0'..=b'9' | b'a'..=b'f'));
        parts.next().filter(|part| part.len() == digits && is_hex(part))
    };
    let (version, trace, parent, _flags) = (hex(2)?, hex(32)?, hex(16)?, hex(2)?);
    let is_whole = version != "ff" && (version != "00" || parts.next().is_none());
    let are_set = [trace, parent].iter().all(|id| id.bytes().any(|digit| digit != b'0'));
    (is_whole && are_set).then(|| trace.to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_valid_traceparent_yields_a_trace_id() {
        let (trace, parent) = ("ab".repeat(16), "cd".repeat(8));
        for valid in [format!("00-{trace}-{parent}-01"), format!("01-{trace}-{parent}-00-more")] {
            assert_eq!(trace_id(&valid).as_ref(), Some(&trace));
        }
        for invalid in [
            format!("ff-{trace}-{parent}-01"),
            format!("00-{trace}-{parent}-01-more"),
            format!("00-{trace}-{parent}"),
            format!("00-{}-{parent}-01", trace.to_uppercase()),
            format!("00-{:032}-{parent}-01", 0),
        ] {
            assert_eq!(trace_id(&invalid), None, "{invalid}");
        }
    }
}
