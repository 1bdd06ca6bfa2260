//! The `tracing` span of a request: `request`, with the fields `id`, `method`, `route` and
//! `principal`.
//!
//! The route is the template, such as `/v1/calls/{id}`, because a path can contain a phone number.
//! A task that is spawned for a request must run [`Instrument::in_current_span`].

use axum::extract::{MatchedPath, Request};
use axum::middleware::Next;
use axum::response::Response;
use tracing::field::{Empty, display};
use tracing::{Instrument, Span};

/// The random ID of a request, which its log lines and its audit entries share.
#[derive(Clone, Copy, Debug)]
pub(crate) struct RequestId(pub(crate) u64);

/// Middleware that runs a request in its span, and counts and logs its response.
pub(crate) async fn run(mut request: Request, next: Next) -> Response {
    let route = request.extensions().get::<MatchedPath>().map(|path| display(path.as_str()));
    let id = getrandom::u64().ok();
    // The span has the highest level, so that warnings keep their context at `log.level = "warn"`.
    let span = tracing::error_span!(
        "request",
        id = id.map(|id| display(format!("{id:016x}"))),
        method = %request.method(),
        route,
        principal = Empty,
    );
    if let Some(id) = id {
        request.extensions_mut().insert(RequestId(id));
    }
    let response = next.run(request).instrument(span.clone()).await;
    let status = response.status().as_u16();
    span.in_scope(|| tracing::debug!(status, "request completed"));
    holdline_metrics::admin_requests_total(format!("{}xx", status / 100)).increment(1);
    response
}

/// Adds the name of the authenticated token to the current request's span.
pub(crate) fn record_principal(name: &str) {
    Span::current().record("principal", display(name));
}
