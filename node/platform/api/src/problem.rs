//! API errors: RFC 9457 problem details, extended with a next step.

use axum::Json;
use axum::http::{HeaderValue, StatusCode, header};
use axum::response::{IntoResponse, Response};
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

pub mod kind;

/// An error response, in the format `application/problem+json` (RFC 9457).
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct Problem {
    /// A stable URI that identifies the problem type.
    #[serde(rename = "type")]
    pub kind: String,
    /// A short summary of the problem type.
    pub title: String,
    /// The HTTP status.
    pub status: u16,
    /// What failed, and why.
    pub detail: String,
    /// How to fix it.
    pub next_step: String,
    /// If a configuration change needs confirmation, the version that it was planned against.
    pub version: Option<u64>,
    /// The `Retry-After` of a 429 or 503, in seconds. At least 1 is sent.
    #[serde(skip)]
    pub retry_after_s: u32,
}

impl Problem {
    fn new(status: StatusCode, slug: &str, title: &str, detail: String, next_step: String) -> Self {
        let kind = format!("{KIND}{slug}");
        let title = title.to_owned();
        let status = status.as_u16();
        Self { kind, title, status, detail, next_step, version: None, retry_after_s: 0 }
    }

    /// Returns whether the request was rejected only for lack of confirmation. `detail` then lists
    /// its destructive effects, one per line.
    #[must_use]
    pub fn needs_confirmation(&self) -> bool {
        self.kind.ends_with(kind::ConfirmationRequired::SLUG)
    }

    /// Returns whether the request failed because the configuration has changed meanwhile.
    #[must_use]
    pub fn is_version_conflict(&self) -> bool {
        self.kind.ends_with(kind::ConfigChanged::SLUG)
    }

    /// Returns whether the problem means that a CDR consumer has missed records.
    #[must_use]
    pub fn is_of_missed_records(&self) -> bool {
        self.kind.ends_with(kind::RecordsGone::SLUG)
    }
}

/// A detail of several lines, such as a list of errors, gets lines of its own.
impl std::fmt::Display for Problem {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let Self { title, detail, next_step, .. } = self;
        match detail.contains('\n') {
            true => write!(f, "{title}:\n{detail}\n{next_step}"),
            false => write!(f, "{title}: {detail}; {next_step}"),
        }
    }
}

impl IntoResponse for Problem {
    fn into_response(self) -> Response {
        let status = StatusCode::from_u16(self.status).unwrap_or(StatusCode::INTERNAL_SERVER_ERROR);
        let retry_after_s = self.retry_after_s.max(1);
        let mut response = (status, Json(self)).into_response();
        let headers = response.headers_mut();
        headers.insert(header::CONTENT_TYPE, HeaderValue::from_static(MEDIA_TYPE));
        match status {
            StatusCode::SERVICE_UNAVAILABLE | StatusCode::TOO_MANY_REQUESTS => {
                headers.insert(header::RETRY_AFTER, retry_after_s.into());
            }
            StatusCode::UNAUTHORIZED => {
                headers.insert(header::WWW_AUTHENTICATE, HeaderValue::from_static("Bearer"));
            }
            _ => {}
        }
        response
    }
}

/// The prefix of every problem's `type`.
pub const KIND: &str = "urn:holdline:problem:";

/// The media type of RFC 9457.
pub const MEDIA_TYPE: &str = "application/problem+json";
