//! Keeps web pages away from the API (cross-site request forgery and DNS rebinding).
//!
//! A browser adds some credentials to any page's request: a client certificate, its place on the
//! node's own host, or a token that a proxy inserts. No page needs the API, because the console
//! calls it in-process.
//!
//! Invariant: a request that a foreign page caused has no effect and returns no data.

use axum::body::HttpBody as _;
use axum::extract::Request;
use axum::http::{HeaderMap, header};
use holdline_api::Problem;
use holdline_api::kind::{CrossOrigin, UnsupportedMediaType};

use crate::audience;

/// Rejects a request from a web page. Browsers mark those with Origin or Sec-Fetch-Site, which a
/// page can neither set nor remove. A URL that the user typed has `Sec-Fetch-Site: none`.
pub(super) fn check_origin(headers: &HeaderMap) -> Result<(), Problem> {
    let is_allowed = match headers.get("sec-fetch-site").map(|site| site.as_bytes()) {
        None | Some(b"none") => !headers.contains_key(header::ORIGIN),
        // After DNS rebinding a foreign page has the same origin, but it has no token.
        Some(b"same-origin") => headers.contains_key(header::AUTHORIZATION),
        Some(_) => false,
    };
    if is_allowed {
        return Ok(());
    }
    Err(cross_origin(
        "the admin API does not accept requests from web pages",
        "use the console or the CLI, or send the request without Origin and Sec-Fetch-Site",
    ))
}

/// Rejects a request without credentials that may come from DNS rebinding. Over plain HTTP, only
/// the name in Host reveals such a request.
pub(super) fn check_host(headers: &HeaderMap) -> Result<(), Problem> {
    let host = headers.get(header::HOST).and_then(|value| value.to_str().ok()).unwrap_or_default();
    if is_address_or_localhost(host) {
        return Ok(());
    }
    Err(cross_origin(
        "unauthenticated requests with a host name in Host are rejected",
        "use the IP address, or send a token",
    ))
}

/// Requires the endpoint's media type, which a page cannot send without a CORS preflight. This
/// stops a form in a browser that sends no Origin, even a form without fields. A request with a
/// token need not declare a type.
pub(super) fn check_content_type(request: &Request) -> Result<(), Problem> {
    let headers = request.headers();
    let path = request.uri().path();
    let tables = [
        holdline_api::import_tenants::PATH,
        holdline_api::import_numbers::PATH,
        holdline_api::import_users::PATH,
        holdline_api::compare_cdrs::PATH,
    ];
    let is_file = tables.contains(&path) || crate::guard::is_deck(path);
    let is_prompt = crate::guard::is_prompt(path);
    let expected = match is_file {
        true => "text/csv",
        false if is_prompt || path == holdline_api::load_cdrs::PATH => "application/octet-stream",
        // A page can send a form, but cannot set the Authorization header that these paths require.
        false if audience::is_twilio(path) => "application/x-www-form-urlencoded",
        false => "application/json",
    };
    let has_token = headers.contains_key(header::AUTHORIZATION);
    let has_body = request.body().size_hint().exact() != Some(0);
    let is_allowed = match headers.get(header::CONTENT_TYPE) {
        None => has_token || !has_body,
        Some(declared) => {
            let essence = declared.to_str().unwrap_or_default().split(';').next();
            let essence = essence.unwrap_or_default().trim().to_ascii_lowercase();
            essence == expected
                || (is_prompt && essence.starts_with("audio/"))
                || (path == holdline_api::import_tenants::PATH && essence == "application/toml")
                || essence == "application/merge-patch+json"
                || (has_token && !has_body)
        }
    };
    if is_allowed {
        return Ok(());
    }
    holdline_metrics::admin_requests_rejected_total("content_type").increment(1);
    Err(UnsupportedMediaType::problem(
        format!("the request's Content-Type is not {expected}"),
        format!("send \"Content-Type: {expected}\""),
    ))
}

/// Returns whether an authority, such as `[::1]:8060`, names its host in a way that DNS rebinding
/// cannot redirect.
pub(crate) fn is_address_or_localhost(authority: &str) -> bool {
    let name = match authority.strip_prefix('[') {
        Some(v6) => v6.split(']').next().unwrap_or_default(),
        None => authority.split(':').next().unwrap_or_default(),
    };
    name.is_empty() || name == "localhost" || name.parse::<std::net::IpAddr>().is_ok()
}

fn cross_origin(detail: &str, next_step: &str) -> Problem {
    holdline_metrics::admin_requests_rejected_total("cross_origin").increment(1);
    CrossOrigin::problem(detail, next_step)
}
