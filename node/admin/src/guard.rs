//! Limits on the concurrency, duration and body size of requests.

use std::sync::Arc;

use axum::body::Body;
use axum::extract::{Request, State};
use axum::http::header;
use axum::middleware::Next;
use axum::response::{IntoResponse, Response};
use futures::StreamExt as _;
use holdline_api::Problem;
use holdline_api::kind::{BodyTooLarge, Timeout, Unavailable};
use tokio::sync::Semaphore;

use super::AdminLimits;
use super::handler::deck_import::IMPORT_TIMEOUT;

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
    let (limit, timeout) = match request.method() == "PUT" && path.starts_with("/v1/decks/") {
        true => (holdline_deck::MAX_FILE_BYTES, IMPORT_TIMEOUT),
        false => (limit, guard.limits.request_timeout),
    };
    if announced_too_large(&request, limit) {
        let drained = drain_body(request.into_body());
        // The response is 413 whether or not the body was drained in time.
        let _outcome = tokio::time::timeout(guard.limits.head_timeout, drained).await;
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
/// handler that reads it; if no handler does, the connection is closed after the response.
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

/// Reads and discards the body, because a client that is still sending would not see the response.
async fn drain_body(body: Body) {
    let mut data = body.into_data_stream();
    let mut left = MAX_DRAINED_BYTES;
    while let Some(Ok(chunk)) = data.next().await {
        left = left.saturating_sub(chunk.len());
        if left == 0 {
            return;
        }
    }
}

/// How much of an oversized body is drained.
const MAX_DRAINED_BYTES: usize = 16 << 20;
