//! Limits on the concurrency, duration and body size of requests.

use std::sync::Arc;
use std::time::Duration;

use axum::extract::{Request, State};
use axum::http::header;
use axum::middleware::Next;
use axum::response::{IntoResponse, Response};
use holdline_api::Problem;
use holdline_api::kind::{BodyTooLarge, Timeout, Unavailable};
use tokio::sync::Semaphore;

use super::AdminLimits;

/// The limits, and a semaphore for the requests in progress.
#[derive(Clone, Debug)]
pub(super) struct AdminGuard {
    limits: AdminLimits,
    requests: Arc<Semaphore>,
}

impl AdminGuard {
    pub(super) fn new(limits: AdminLimits) -> Self {
        Self { limits, requests: Arc::new(Semaphore::new(limits.requests)) }
    }
}

/// Middleware that enforces the limits.
pub(super) async fn check(
    State(guard): State<AdminGuard>,
    request: Request,
    next: Next,
) -> Response {
    let path = request.uri().path();
    let limit = match ["/v1/limits", "/v1/config"].iter().any(|it| path.starts_with(it)) {
        true => guard.limits.config_bytes,
        false => guard.limits.body_bytes,
    };
    let (limit, timeout) = match request.method().as_str() {
        "PUT" if path.starts_with("/v1/decks/") => (holdline_deck::MAX_FILE_BYTES, IMPORT_TIMEOUT),
        "PATCH" if path == "/v1/numbers" => {
            (holdline_control::MAX_NUMBER_FILE_BYTES, IMPORT_TIMEOUT)
        }
        _ => (limit, guard.limits.request_timeout),
    };
    if announced_too_large(&request, limit) {
        return too_large(limit).into_response();
    }
    let Ok(_permit) = guard.requests.try_acquire() else {
        holdline_metrics::admin_requests_rejected_total("busy").increment(1);
        let detail =
            format!("the node is at its limit of {} concurrent requests", guard.limits.requests);
        return Unavailable::problem(detail, "retry in a second").into_response();
    };
    let response = tokio::time::timeout(timeout, next.run(request)).await;
    response.unwrap_or_else(|_| {
        Timeout::problem(
            format!("the request timed out after {} s", timeout.as_secs()),
            "a change may still take effect, so check before you retry; GET /v1/members \
             shows the outcome of membership changes",
        )
        .into_response()
    })
}

/// Returns whether Content-Length exceeds the limit. A body of unknown length is bounded by the
/// handler that reads it.
fn announced_too_large(request: &Request, limit: usize) -> bool {
    let Some(length) = request.headers().get(header::CONTENT_LENGTH) else { return false };
    let length = length.to_str().ok().and_then(|length| length.parse::<usize>().ok());
    length.is_none_or(|length| length > limit)
}

pub(super) fn too_large(limit: usize) -> Problem {
    BodyTooLarge::problem(
        format!("the request body exceeds the limit of {limit} bytes"),
        "send a smaller body; GET /v1/openapi.json shows which requests take one",
    )
}

/// The timeout for a whole import of rates or numbers, from the first byte to activation.
const IMPORT_TIMEOUT: Duration = Duration::from_secs(30 * 60);
