//! Charges API requests against the cluster's rate limits, if any apply to them.
//!
//! Probes, metrics, and the endpoints that change limits or revoke tokens are exempt, so that a
//! limit that is too strict cannot lock out the operator who has to fix it.

use std::net::{IpAddr, Ipv4Addr};
use std::time::Duration;

use axum::extract::{Request, State};
use axum::http::{HeaderValue, StatusCode, header};
use axum::middleware::Next;
use axum::response::{IntoResponse, Response};
use holdline_api as api;
use holdline_api::kind::TooManyRequests;
use holdline_call::{Allowed, Throttled};
use holdline_model::limit::Operation;

use super::AdminOptions;
use super::connection::RequestSource;

/// Middleware that admits a request if a rate-limit token is available, or can be leased within
/// half a second.
pub(super) async fn check(
    State(options): State<AdminOptions>,
    request: Request,
    next: Next,
) -> Response {
    if is_exempt(request.uri().path()) {
        return next.run(request).await;
    }
    let peer = request.extensions().get::<RequestSource>();
    let source = peer.map_or(IpAddr::V4(Ipv4Addr::UNSPECIFIED), |peer| peer.0.to_canonical());
    let mut allowed = options.api.protection().allow(source, false);
    for _ in 0..MAX_RETRIES {
        if !matches!(allowed, Allowed::Wait(_)) {
            break;
        }
        tokio::time::sleep(RETRY_INTERVAL).await;
        allowed = options.api.protection().allow(source, true);
    }
    match allowed {
        Allowed::Pass => next.run(request).await,
        Allowed::Wait(throttled) | Allowed::Rejected(throttled) => reject(&throttled),
    }
}

/// Returns 429 (RFC 6585), regardless of the status that the limit configures for SIP.
fn reject(throttled: &Throttled) -> Response {
    let status = StatusCode::TOO_MANY_REQUESTS;
    holdline_metrics::limit_requests_rejected_total(
        Operation::Api.as_str(),
        status.as_str().to_owned(),
    )
    .increment(1);
    let seconds = throttled.retry_after_ms.div_ceil(1_000).max(1);
    let detail = format!("rate limit \"{}\" exceeded", throttled.class);
    let next_step = format!("retry in {seconds} s; GET /v1/limits shows the limits");
    let mut response = TooManyRequests::problem(detail, next_step).into_response();
    response.headers_mut().insert(header::RETRY_AFTER, HeaderValue::from(seconds));
    response
}

/// Returns whether a path is exempt from rate limits.
pub(super) fn is_exempt(path: &str) -> bool {
    EXEMPT.iter().any(|free| path.starts_with(free))
}

const EXEMPT: [&str; 7] = [
    api::whoami::PATH,
    api::metrics::PATH,
    api::openapi::PATH,
    api::get_limits::PATH,
    api::get_config::PATH,
    api::show_protection::PATH,
    api::list_tokens::PATH,
];

/// The interval and the maximum number of retries while a token lease is pending.
const RETRY_INTERVAL: Duration = Duration::from_millis(10);
const MAX_RETRIES: usize = 50;
