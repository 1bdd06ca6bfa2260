//! Charges API requests against the cluster's rate limits, if any apply to them.
//!
//! Probes, metrics, and the endpoints that change limits or revoke tokens are exempt, so that a
//! limit that is too strict cannot lock out the operator who has to fix it.
//!
//! A tenant's requests to the call API are also charged against the tenant's own rate.

use std::net::{IpAddr, Ipv4Addr};
use std::time::Duration;

use axum::extract::{Request, State};
use axum::http::{HeaderValue, StatusCode, header};
use axum::middleware::Next;
use axum::response::{IntoResponse, Response};
use holdline_api as api;
use holdline_api::Problem;
use holdline_api::kind::TooManyRequests;
use holdline_call::{Allowed, Throttled};
use holdline_model::Name;
use holdline_model::limit::Operation;

use super::AdminOptions;
use super::audience::{self, Audience};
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
    let allow = |again| options.api.protection().allow(source, again);
    match spend(allow, MAX_RETRIES).await {
        Ok(()) => next.run(request).await,
        Err(throttled) => {
            let (problem, retry_after) = reject(&throttled, "GET /v1/limits shows the limits");
            ([(header::RETRY_AFTER, retry_after)], problem).into_response()
        }
    }
}

/// Charges a request against the rate of its tenant. This precedes the audit log, so that a
/// rejected request costs no commit. A rejection comes with its `Retry-After`.
pub(super) async fn charge_tenant(
    options: &AdminOptions,
    tenant: Option<&Name>,
    route: &str,
) -> Result<(), (Problem, HeaderValue)> {
    // A flood with a leaked auth token must not prevent its rotation.
    let is_charged = route != api::rotate_auth_token::PATH
        && (options.audience == Audience::Customers || audience::is_call_api(route));
    let Some(tenant) = tenant.filter(|_| is_charged) else { return Ok(()) };
    let allow = |again| options.api.protection().allow_tenant(tenant, again);
    spend(allow, MAX_TENANT_RETRIES).await.map_err(|throttled| {
        holdline_metrics::admin_requests_rejected_total("tenant_rate").increment(1);
        reject(&throttled, "the operator can raise the tenant's api_requests_per_second")
    })
}

/// Spends a token, and waits for it while its lease is pending.
async fn spend(allow: impl Fn(bool) -> Allowed, retries: usize) -> Result<(), Throttled> {
    let mut allowed = allow(false);
    for _ in 0..retries {
        if !matches!(allowed, Allowed::Wait(_)) {
            break;
        }
        tokio::time::sleep(RETRY_INTERVAL).await;
        allowed = allow(true);
    }
    match allowed {
        Allowed::Pass => Ok(()),
        Allowed::Wait(throttled) | Allowed::Rejected(throttled) => Err(throttled),
    }
}

/// Returns 429 (RFC 6585), regardless of the status that the limit configures for SIP.
fn reject(throttled: &Throttled, hint: &str) -> (Problem, HeaderValue) {
    let status = StatusCode::TOO_MANY_REQUESTS;
    holdline_metrics::limit_requests_rejected_total(
        Operation::Api.as_str(),
        status.as_str().to_owned(),
    )
    .increment(1);
    let seconds = throttled.retry_after_ms.div_ceil(1_000).max(1);
    let detail = format!("rate limit \"{}\" exceeded", throttled.class);
    (TooManyRequests::problem(detail, format!("retry in {seconds} s; {hint}")), seconds.into())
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

/// Every tenant has a limit, so its requests wait long enough for a leader to be elected.
const MAX_TENANT_RETRIES: usize = 300;
