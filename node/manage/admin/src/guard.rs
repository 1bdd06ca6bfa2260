//! Limits on the duration and body size of requests, and the queue of heavy queries.

use std::time::Duration;

use axum::body::{Body, HttpBody as _, to_bytes};
use axum::extract::{MatchedPath, Request, State};
use axum::http::header;
use axum::middleware::Next;
use axum::response::{IntoResponse, Response};
use holdline_api::kind::{BodyTimeout, BodyTooLarge, Timeout};
use holdline_api::{AuditRule, Problem, Right, WIDE_CHANGE_TIMEOUT, may_affect_all_tenants};
use holdline_model::access::Holder;
use tokio::time::{Instant, timeout_at};

use super::AdminLimits;
use super::pool::Pool;

/// The state of [`check`].
#[derive(Clone)]
pub(super) struct Guard {
    pub(super) limits: AdminLimits,
    pub(super) queries: Pool,
}

/// Middleware that enforces the limits.
pub(super) async fn check(
    State(Guard { limits, queries }): State<Guard>,
    mut request: Request,
    next: Next,
) -> Response {
    let path = request.uri().path();
    let large = ["/v1/limits", "/v1/config", holdline_api::remove_tenants::PATH];
    let limit = match large.iter().any(|prefix| path.starts_with(prefix)) {
        true => limits.config_bytes,
        false if is_prompt(path) => holdline_api::MAX_PROMPT_BYTES,
        false => limits.body_bytes,
    };
    let import = import_limit(&request);
    let limit = import.unwrap_or(limit);
    let is_bulk = import.is_some()
        || [holdline_api::remove_tenants::PATH, holdline_api::rerate_cdrs::PATH].contains(&path);
    let receiving = match is_bulk {
        true => IMPORT_TIMEOUT,
        false if is_prompt(path) => WIDE_CHANGE_TIMEOUT,
        false => limits.request_timeout,
    };
    let timeout = match may_affect_all_tenants(request.method(), path) {
        true => receiving.max(WIDE_CHANGE_TIMEOUT),
        false => receiving,
    };
    if announced_too_large(&request, limit) {
        return too_large(limit).into_response();
    }
    let began = Instant::now();
    // A body that never arrives must not look like a change whose outcome is unknown.
    if import.is_none() && !request.body().is_end_stream() {
        let body = to_bytes(std::mem::take(request.body_mut()), limit);
        match timeout_at(began + receiving, body).await {
            Ok(Ok(body)) => *request.body_mut() = Body::from(body),
            Ok(Err(_)) => return too_large(limit).into_response(),
            Err(_) => return body_timeout().into_response(),
        }
    }
    let querier = request.extensions().get::<Holder>().filter(|_| is_query(&request)).cloned();
    let response = timeout_at(began + timeout, async {
        let _turn = match &querier {
            Some(holder) => Some(queries.wait(holder).await),
            None => None,
        };
        next.run(request).await
    });
    let response = response.await;
    response.unwrap_or_else(|_| {
        Timeout::problem(
            format!("the request timed out after {} s", timeout.as_secs()),
            "a change may still take effect, so check before you retry; GET /v1/members \
             shows the outcome of membership changes",
        )
        .into_response()
    })
}

/// Returns the maximum size of the body if the request uploads a file, which its handler receives.
pub(super) fn import_limit(request: &Request) -> Option<usize> {
    let path = request.uri().path();
    match request.method().as_str() {
        "PUT" if is_deck(path) => Some(holdline_deck::MAX_FILE_BYTES),
        "PUT" if path == holdline_api::load_cdrs::PATH => Some(holdline_api::MAX_CDR_UPLOAD_BYTES),
        "PATCH" if path == "/v1/numbers" => Some(holdline_routing::numbers::MAX_FILE_BYTES),
        "PATCH" if path == holdline_api::import_users::PATH => {
            Some(holdline_api::MAX_USER_FILE_BYTES)
        }
        "POST" if path == holdline_api::compare_cdrs::PATH => {
            Some(holdline_api::MAX_CDR_FILE_BYTES)
        }
        "PATCH" if path == holdline_api::import_tenants::PATH => {
            Some(holdline_api::MAX_TENANT_FILE_BYTES)
        }
        _ => None,
    }
}

/// Returns whether a path is that of a rate deck, to which its file is sent.
pub(super) fn is_deck(path: &str) -> bool {
    path.strip_prefix("/v1/decks/").is_some_and(|name| !name.contains('/'))
}

/// Returns whether a path is that of a prompt, to which its file is sent.
pub(super) fn is_prompt(path: &str) -> bool {
    path.starts_with("/v1/prompts/")
}

/// Returns whether the request may scan many records.
fn is_query(request: &Request) -> bool {
    let Some(path) = request.extensions().get::<MatchedPath>() else { return false };
    Right::of(request.method(), path.as_str()).audit == AuditRule::Read
        || ["/v1/stats", "/v1/cdrs/summary", "/v1/privacy"]
            .iter()
            .any(|prefix| path.as_str().starts_with(prefix))
}

pub(super) fn body_timeout() -> Problem {
    holdline_metrics::admin_requests_rejected_total("body_timeout").increment(1);
    BodyTimeout::problem("the request body did not arrive in time", "send the request again")
}

/// Returns whether Content-Length exceeds the limit.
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

/// The timeout for a whole import of rates, numbers or tenants, from the first byte to activation.
const IMPORT_TIMEOUT: Duration = Duration::from_secs(30 * 60);
