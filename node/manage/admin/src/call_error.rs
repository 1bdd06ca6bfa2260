//! Why a request about a call has failed, and its problem in `/v1`. The Twilio-compatible API derives
//! its own error codes from the same values.

use std::fmt::Display;

use holdline_api::Problem;
use holdline_api::kind::{
    BadRequest, CallConflict, CallLimited, CallRejected, CallerIdRejected, InsufficientFunds,
    KeyReused, NotFound, Unavailable,
};
use holdline_control::ClusterApiError;
use holdline_model::program::CallError;
use holdline_runtime::ReplicaError;

use crate::params::shortened;

#[derive(Debug)]
pub(crate) enum CallRequestError {
    /// A field of the request is invalid. `field` is its name in `/v1`.
    Invalid {
        field: &'static str,
        detail: String,
    },
    Call(CallError),
    Other(Problem),
}

impl CallRequestError {
    /// Returns the problem for a resource that has a guide of its own.
    pub(crate) fn citing(self, guide: &str) -> Problem {
        match self {
            Self::Invalid { detail, .. } => BadRequest::problem(detail, format!("see {guide}")),
            Self::Call(CallError::Conflict(detail)) => {
                CallConflict::problem(detail, format!("see {guide}"))
            }
            other @ (Self::Call(_) | Self::Other(_)) => other.into(),
        }
    }
}

impl From<CallError> for CallRequestError {
    fn from(error: CallError) -> Self {
        Self::Call(error)
    }
}

impl From<Problem> for CallRequestError {
    fn from(problem: Problem) -> Self {
        Self::Other(problem)
    }
}

impl From<ReplicaError> for CallRequestError {
    fn from(error: ReplicaError) -> Self {
        Self::Other(error.into())
    }
}

impl From<ClusterApiError> for CallRequestError {
    fn from(error: ClusterApiError) -> Self {
        match error {
            ClusterApiError::UnknownCall(_) => Self::Call(CallError::NotFound),
            other => Self::Other(other.into()),
        }
    }
}

impl From<CallRequestError> for Problem {
    fn from(error: CallRequestError) -> Self {
        match error {
            CallRequestError::Invalid { detail, .. } => {
                BadRequest::problem(detail, format!("see {GUIDE}"))
            }
            CallRequestError::Call(error) => problem(&error),
            CallRequestError::Other(problem) => problem,
        }
    }
}

/// Returns the one of `all` that has this name.
pub(crate) fn one_of<T: Copy>(
    field: &'static str,
    name: &str,
    all: &[T],
    name_of: fn(T) -> &'static str,
) -> Result<T, CallRequestError> {
    all.iter().copied().find(|known| name_of(*known) == name).ok_or_else(|| {
        let names: Vec<_> = all.iter().copied().map(name_of).collect();
        invalid_value(field, name, format!("expected one of {}", names.join(", ")))
    })
}

pub(crate) fn invalid(field: &'static str, cause: impl Display) -> CallRequestError {
    CallRequestError::Invalid { field, detail: format!("{field} is invalid: {cause}") }
}

pub(crate) fn invalid_value(
    field: &'static str,
    value: &str,
    cause: impl Display,
) -> CallRequestError {
    let detail = format!("{field} \"{}\" is invalid: {cause}", shortened(value));
    CallRequestError::Invalid { field, detail }
}

fn problem(error: &CallError) -> Problem {
    let detail = error.to_string();
    match error {
        CallError::CallerId(text) => {
            // The text is the cause, followed by the next step.
            let fallback = (text.as_str(), "use a number or a user of the tenant");
            let (cause, next_step) = text.split_once(": ").unwrap_or(fallback);
            CallerIdRejected::problem(cause.to_owned(), next_step.to_owned())
        }
        CallError::Unroutable(cause) => CallRejected::problem(
            format!("the party cannot be called: {detail} ({})", cause.status),
            "check the number; an operator can explain its routing with holdline route test",
        ),
        CallError::Limited { cause, retry_after_ms } => match (cause.status, retry_after_ms) {
            (402, _) => InsufficientFunds::problem(
                detail,
                "check the balance and the daily limit: holdline tenant balance NAME",
            ),
            (403, None) => CallRejected::problem(
                format!("the party cannot be called: {detail} (403)"),
                "check whether the tenant is suspended: holdline tenant show NAME",
            ),
            _ => {
                let seconds = retry_after_ms.unwrap_or(0).div_ceil(1_000);
                Problem {
                    retry_after_s: u32::try_from(seconds).unwrap_or(u32::MAX),
                    ..CallLimited::problem(detail, "retry after the time in Retry-After")
                }
            }
        },
        CallError::KeyReused => KeyReused::problem(detail, "use a new key for each call"),
        CallError::NotFound => NotFound::problem(
            "the call does not exist",
            "GET /v1/calls lists active calls, and GET /v1/cdrs lists ended ones",
        ),
        CallError::Conflict(_) => {
            CallConflict::problem(detail, "GET /v1/calls/{id} shows the call's status")
        }
        CallError::Unavailable => Unavailable::problem(detail, "retry the same request"),
    }
}

const GUIDE: &str = "docs/how-to/control-calls-by-api.md";

#[cfg(test)]
mod tests {
    use axum::http::header;
    use axum::response::IntoResponse as _;
    use holdline_model::EndReason;

    use super::*;

    #[test]
    fn only_a_limit_that_passes_with_time_is_429() {
        for (status, retry_after_ms, expected) in [
            (503, Some(2_001), (429, Some("3"))),
            (403, Some(0), (429, Some("1"))),
            (486, None, (429, Some("1"))),
            (402, None, (402, None)),
            (403, None, (422, None)),
        ] {
            let cause = EndReason::LimitReached.cause_with(status, "a");
            let error = CallRequestError::from(CallError::Limited { cause, retry_after_ms });
            let response = Problem::from(error).into_response();
            let delay =
                response.headers().get(header::RETRY_AFTER).map(|value| value.to_str().unwrap());
            assert_eq!((response.status().as_u16(), delay), expected, "{status}");
        }
    }
}
