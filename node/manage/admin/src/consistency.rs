//! Read consistency: `?consistency=linearizable` (the default) or `stale`, on every GET of
//! replicated state.
//!
//! A linearizable response reflects everything committed before the request, on any node, and is
//! 503 without a quorum. A stale response is the node's local state, with its age in a header.

use axum::extract::{Request, State};
use axum::http::{HeaderName, HeaderValue, Method, Uri};
use axum::middleware::Next;
use axum::response::{IntoResponse, Response};
use holdline_api::Problem;
use holdline_api::kind::{BadRequest, Unavailable};
use holdline_model::Millis;
use holdline_runtime::Replica;

/// The request extension that marks a stale read.
#[derive(Clone, Copy, Debug)]
pub(crate) struct StaleRead;

/// Middleware that enforces the requested consistency.
pub(super) async fn check(
    State(replica): State<Replica>,
    mut request: Request,
    next: Next,
) -> Response {
    if request.method() != Method::GET {
        // Most changes read the current state first, and must not act on a stale copy.
        return match catch_up(&replica).await {
            Ok(()) => next.run(request).await,
            Err(problem) => problem.into_response(),
        };
    }
    let is_stale = match take(request.uri_mut()) {
        Ok(is_stale) => is_stale,
        Err(problem) => return problem.into_response(),
    };
    if !is_stale {
        return match replica.linearize().await {
            Ok(()) => next.run(request).await,
            Err(error) => Problem::from(error).into_response(),
        };
    }
    // Read before the handler runs, so that it is an upper bound on the age of the response.
    let age = replica.raft.state_age();
    request.extensions_mut().insert(StaleRead);
    let mut response = next.run(request).await;
    let age = age.map_or_else(|| "unknown".to_owned(), |age| Millis::from(age).0.to_string());
    if let Ok(age) = HeaderValue::from_str(&age) {
        response.headers_mut().insert(STATE_AGE, age);
    }
    response
}

/// Waits until this node has applied everything committed so far.
pub(super) async fn catch_up(replica: &Replica) -> Result<(), Problem> {
    let next_step = "check GET /v1/cluster/health for members that are down, and restore quorum";
    let current = replica.linearize().await;
    current.map_err(|error| Unavailable::problem(error.to_string(), next_step))
}

/// Middleware that accepts and ignores the parameter, so that clients can pass it to every
/// endpoint.
pub(super) async fn ignore(mut request: Request, next: Next) -> Response {
    match take(request.uri_mut()) {
        Ok(_) => next.run(request).await,
        Err(problem) => problem.into_response(),
    }
}

/// Removes the parameter from the URI, because handlers reject unknown parameters. Returns whether
/// it was `stale`.
fn take(uri: &mut Uri) -> Result<bool, Problem> {
    let Some(query) = uri.query() else { return Ok(false) };
    let (ours, others): (Vec<_>, Vec<_>) =
        query.split('&').partition(|pair| pair.split('=').next() == Some(NAME));
    let is_stale = match ours.as_slice() {
        [] => return Ok(false),
        ["consistency=stale"] => true,
        ["consistency=linearizable"] => false,
        _ => {
            return Err(BadRequest::problem(
                "consistency must be linearizable or stale",
                "pass it once, as in consistency=stale; the default is linearizable",
            ));
        }
    };
    let text = match others.is_empty() {
        true => uri.path().to_owned(),
        false => format!("{}?{}", uri.path(), others.join("&")),
    };
    *uri = text
        .parse()
        .map_err(|_| BadRequest::problem("invalid query string", "see GET /v1/openapi.json"))?;
    Ok(is_stale)
}

const NAME: &str = "consistency";

/// The maximum age of a stale response in milliseconds, or `unknown` if the node has never caught
/// up.
pub(super) const STATE_AGE: HeaderName = HeaderName::from_static("holdline-state-age-ms");
