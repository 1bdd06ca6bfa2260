//! The console's own errors.

use axum::http::StatusCode;
use holdline_api::Problem;

/// Returns a console error in the API's problem format.
pub(crate) fn problem(
    status: StatusCode,
    detail: impl std::fmt::Display,
    next_step: &str,
) -> Problem {
    Problem {
        kind: "urn:holdline:problem:console".to_owned(),
        title: status.canonical_reason().unwrap_or_default().to_owned(),
        status: status.as_u16(),
        detail: detail.to_string(),
        next_step: next_step.to_owned(),
        version: None,
    }
}

pub(crate) fn malformed(cause: impl std::fmt::Display) -> Problem {
    problem(StatusCode::BAD_REQUEST, cause, "reload the console")
}
