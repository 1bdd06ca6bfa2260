//! Requests of this API spend tokens of the cluster's limits, where there are some for them.
//!
//! Not those by which an operator mends the limits or withdraws a token, nor probes and metrics: limits that are
//! too strict must not lock out those who could loosen them.

use std::net::{IpAddr, Ipv4Addr};
use std::time::Duration;

use axum::extract::{Request, State};
use axum::http::{HeaderValue, StatusCode, header};
use axum::middleware::Next;
use axum::response::{IntoResponse, Response};
use holdline_call::{Allowed, Throttled};
use holdline_model::limit::Operation;

use super::AdminOptions;
use super::problem::kind::TooManyRequests;

/// Where a request came from; a connection's server knows.
#[derive(Clone, Copy, Debug)]
pub(super) struct RequestSource(pub(super) IpAddr);

/// Lets a request through if there is a token for it, or one comes within a moment.
pub(super) async fn check(
    State(options): State<AdminOptions>,
    request: Request,
    next: Next,
) -> Response {
    if is_free(request.uri().path()) {
        return next.run(request).await;
    }
    let peer = request.extensions().get::<RequestSource>();
    let source = peer.map_or(IpAddr::V4(Ipv4Addr::UNSPECIFIED), |peer| peer.0.to_canonical());
    let mut allowed = options.api.allow(source, false);
    for _ in 0..PATIENCE {
        if !matches!(allowed, Allowed::Wait(_)) {
            break;
        }
        tokio::time::sleep(LOOK_EVERY).await;
        allowed = options.api.allow(source, true);
    }
    match allowed {
        Allowed::Pass => next.run(request).await,
        Allowed::Wait(throttled) | Allowed::Refused(throttled) => refuse(&throttled),
    }
}

/// To HTTP one status says it (RFC 6585), whatever is configured for SIP.
fn refuse(throttled: &Throttled) -> Response {
    let status = StatusCode::TOO_MANY_REQUESTS;
    holdline_metrics::limit_requests_rejected_total(Operation::Api.as_str(), status.as_str().to_owned()).increment(1);
    let seconds = throttled.retry_after_ms.div_ceil(1_000).max(1);
    let detail = format!("class \"{}\" of the limits has no token for it", throttled.class);
    let next_step = format!("ask again in {seconds} s; GET /v1/limits shows the limits");
    let mut response = TooManyRequests::problem(detail, next_step).into_response();
    response.headers_mut().insert(header::RETRY_AFTER, HeaderValue::from(seconds));
    response
}

/// Whether a path costs nothing.
pub(super) fn is_free(path: &str) -> bool {
    FREE.iter().any(|free| path.starts_with(free))
}

const FREE: [&str; 7] = [
    "/v1/whoami",
    "/metrics",
    "/v1/openapi.json",
    "/v1/limits",
    "/v1/config",
    "/v1/protection",
    "/v1/tokens",
];

/// How often it is looked for a token while it may come, and how many times.
const LOOK_EVERY: Duration = Duration::from_millis(10);
const PATIENCE: usize = 50;
