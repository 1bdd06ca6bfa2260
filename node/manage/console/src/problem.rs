//! The console's own errors.

use axum::http::StatusCode;
use holdline_api::Problem;
pub(crate) use holdline_api::console::{malformed, problem};

pub(crate) fn unreadable(cause: impl std::fmt::Display) -> Problem {
    let detail = format!("cannot parse the admin API's response: {cause}");
    problem(StatusCode::INTERNAL_SERVER_ERROR, detail, "use the command line")
}
