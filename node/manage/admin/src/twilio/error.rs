//! Twilio's error responses (<https://www.twilio.com/docs/api/errors>).

use axum::Json;
use axum::body::to_bytes;
use axum::extract::Request;
use axum::http::{HeaderValue, StatusCode, header};
use axum::middleware::Next;
use axum::response::{IntoResponse, Response};
use holdline_api::{MEDIA_TYPE, Problem};
use holdline_model::program::CallError;
use serde_json::json;

use crate::audience;
use crate::call_error::CallRequestError;

/// The error codes that Holdline uses.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Code {
    AccountNotActive = 10_001,
    Document = 12_100,
    Parameter = 20_001,
    Authentication = 20_003,
    MethodNotAllowed = 20_004,
    PageSize = 20_007,
    Forbidden = 20_403,
    NotFound = 20_404,
    Conflict = 20_409,
    TooManyRequests = 20_429,
    Internal = 20_500,
    Unavailable = 20_503,
    NoTo = 21_201,
    Url = 21_205,
    FromNotOwned = 21_210,
    InvalidTo = 21_211,
    InvalidFrom = 21_212,
    NoFrom = 21_213,
    Unreachable = 21_214,
    Barred = 21_215,
    Application = 21_218,
    CallState = 21_220,
    CallbackUrl = 21_609,
    CallbackEvent = 21_626,
}

/// An error response in Twilio's form.
#[derive(Debug)]
pub(super) struct TwilioError {
    status: StatusCode,
    code: Code,
    pub(super) message: String,
    retry_after_s: u64,
}

impl TwilioError {
    pub(super) fn new(status: StatusCode, code: Code, message: impl Into<String>) -> Self {
        Self { status, code, message: message.into(), retry_after_s: 1 }
    }

    pub(super) fn invalid(code: Code, message: impl Into<String>) -> Self {
        Self::new(StatusCode::BAD_REQUEST, code, message)
    }

    pub(super) fn not_found() -> Self {
        let message = "the resource does not exist, or is not supported (docs/reference/twilio.md)";
        Self::new(StatusCode::NOT_FOUND, Code::NotFound, message)
    }

    pub(super) fn with_hint(self, hint: &str) -> Self {
        Self { message: format!("{} {hint}", self.message), ..self }
    }
}

impl From<Problem> for TwilioError {
    fn from(problem: Problem) -> Self {
        let code = match problem.status {
            401 => Code::Authentication,
            403 => Code::Forbidden,
            404 => return Self::not_found(),
            405 => Code::MethodNotAllowed,
            409 => Code::Conflict,
            429 => Code::TooManyRequests,
            503 => Code::Unavailable,
            500.. => Code::Internal,
            _ => Code::Parameter,
        };
        let status = StatusCode::from_u16(problem.status).unwrap_or(StatusCode::BAD_REQUEST);
        Self::new(status, code, problem.detail)
    }
}

impl From<CallRequestError> for TwilioError {
    fn from(error: CallRequestError) -> Self {
        let mut status = StatusCode::BAD_REQUEST;
        let mut retry_after_s = 1;
        let code = match &error {
            CallRequestError::Invalid { field, detail } => {
                let (name, code) = parameter(field);
                return Self::invalid(code, format!("{name}: {detail}"));
            }
            CallRequestError::Call(CallError::CallerId(_)) => Code::FromNotOwned,
            CallRequestError::Call(CallError::Unroutable(cause)) => match cause.status {
                403 | 603 => Code::Barred,
                _ => Code::Unreachable,
            },
            CallRequestError::Call(CallError::Limited { cause, retry_after_ms }) => {
                retry_after_s = retry_after_ms.unwrap_or(0).div_ceil(1_000).max(1);
                // A lack of funds and a suspension do not pass with time.
                let is_lasting = matches!((cause.status, retry_after_ms), (402, _) | (403, None));
                status =
                    if is_lasting { StatusCode::FORBIDDEN } else { StatusCode::TOO_MANY_REQUESTS };
                if is_lasting { Code::AccountNotActive } else { Code::TooManyRequests }
            }
            CallRequestError::Call(CallError::Conflict(_)) => Code::CallState,
            CallRequestError::Call(
                CallError::KeyReused | CallError::NotFound | CallError::Unavailable,
            )
            | CallRequestError::Other(_) => return Problem::from(error).into(),
        };
        Self { status, code, message: Problem::from(error).detail, retry_after_s }
    }
}

/// Returns the parameter for a field of `/v1`, and the code of an invalid value.
fn parameter(field: &'static str) -> (&'static str, Code) {
    match field {
        "to" => ("To", Code::InvalidTo),
        "from" => ("From", Code::InvalidFrom),
        "url" => ("Url", Code::Url),
        "method" => ("Method", Code::Parameter),
        "fallback_url" => ("FallbackUrl", Code::Url),
        "fallback_method" => ("FallbackMethod", Code::Parameter),
        "instructions" => ("Twiml", Code::Document),
        "application" => ("ApplicationSid", Code::Application),
        "status_callback" => ("StatusCallback", Code::CallbackUrl),
        "status_callback_method" => ("StatusCallbackMethod", Code::Parameter),
        "status_callback_events" => ("StatusCallbackEvent", Code::CallbackEvent),
        "send_digits" => ("SendDigits", Code::Parameter),
        "timeout_s" => ("Timeout", Code::Parameter),
        "max_duration_s" => ("TimeLimit", Code::Parameter),
        "the recording's status_callback" => ("RecordingStatusCallback", Code::CallbackUrl),
        "the conference's status_callback" => ("ConferenceStatusCallback", Code::CallbackUrl),
        "wait_url" => ("WaitUrl", Code::Url),
        "hold_url" => ("HoldUrl", Code::Url),
        "announcement" => ("AnnounceUrl", Code::Url),
        "cursor" => ("PageToken", Code::Parameter),
        other => (other, Code::Parameter),
    }
}

impl IntoResponse for TwilioError {
    fn into_response(self) -> Response {
        let Self { status, code, message, retry_after_s } = self;
        let code = code as u16;
        let more_info = format!("https://www.twilio.com/docs/errors/{code}");
        let body = json!({
            "code": code, "message": message, "more_info": more_info, "status": status.as_u16(),
        });
        let mut response = (status, Json(body)).into_response();
        let headers = response.headers_mut();
        if status == StatusCode::UNAUTHORIZED {
            let challenge = HeaderValue::from_static("Basic realm=\"Holdline\"");
            headers.insert(header::WWW_AUTHENTICATE, challenge);
        } else if matches!(status, StatusCode::TOO_MANY_REQUESTS | StatusCode::SERVICE_UNAVAILABLE)
        {
            headers.insert(header::RETRY_AFTER, retry_after_s.into());
        }
        response
    }
}

/// Middleware that rewrites the problems with which the other middleware and the router respond on
/// the Twilio-compatible paths.
pub(crate) async fn convert_problems(request: Request, next: Next) -> Response {
    let is_twilio = audience::is_twilio(request.uri().path());
    let response = next.run(request).await;
    let media_type = response.headers().get(header::CONTENT_TYPE);
    if !is_twilio || media_type.is_none_or(|media_type| media_type != MEDIA_TYPE) {
        return response;
    }
    let (head, body) = response.into_parts();
    let body = to_bytes(body, MAX_PROBLEM_BYTES).await.unwrap_or_default();
    // The response to a HEAD has no body.
    let Ok(problem) = serde_json::from_slice::<Problem>(&body) else {
        return head.status.into_response();
    };
    let mut response = TwilioError::from(problem).into_response();
    for name in [header::RETRY_AFTER, header::ALLOW, header::CONNECTION] {
        if let Some(value) = head.headers.get(&name) {
            response.headers_mut().insert(name, value.clone());
        }
    }
    response
}

const MAX_PROBLEM_BYTES: usize = 64 << 10;
