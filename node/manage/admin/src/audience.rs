//! The clients that a listener is for, and the routes that it serves to them.
//!
//! Invariant: the customer listener serves only the routes listed here, so a new endpoint is not
//! exposed to customers by accident.

use axum::extract::{MatchedPath, Request, State};
use axum::middleware::Next;
use axum::response::{IntoResponse, Response};
use holdline_api as api;
use holdline_api::kind::NotFound;

/// The clients that a listener is for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Audience {
    /// Everything is served, to all credentials.
    Operators,
    /// The call API and a tenant's own records are served, to the credentials of a tenant.
    Customers,
}

impl Audience {
    /// Returns the listener's section in the node file.
    pub(crate) const fn section(self) -> &'static str {
        match self {
            Self::Operators => "admin",
            Self::Customers => "customer_api",
        }
    }
}

/// Middleware that hides from customers all routes but theirs.
pub(crate) async fn restrict(
    State(audience): State<Audience>,
    request: Request,
    next: Next,
) -> Response {
    let route = request.extensions().get::<MatchedPath>().map_or("", MatchedPath::as_str);
    let path = request.uri().path();
    let is_listed = is_twilio(path) || is_call_api(route) || OWN_RECORDS.contains(&route);
    if audience == Audience::Operators || is_listed {
        return next.run(request).await;
    }
    if PROBES.contains(&route) {
        // A load balancer needs only the status. The body describes the cluster.
        return next.run(request).await.status().into_response();
    }
    NotFound::problem(
        "there is no endpoint at this path",
        "this listener serves only the call API (docs/how-to/remote-api-access.md)",
    )
    .into_response()
}

/// Returns whether a path or a route belongs to the Twilio-compatible API.
pub(crate) fn is_twilio(path: &str) -> bool {
    path.split('/').nth(1) == Some(holdline_twiml::twilio::API_VERSION)
}

/// Returns whether a POST to a path or a route places a call, in either dialect.
pub(crate) fn places_call(path: &str) -> bool {
    let ends = ["/Calls.json", "/Participants.json"];
    [api::create_call::PATH, api::add_participant::PATH].contains(&path)
        || (is_twilio(path) && ends.iter().any(|end| path.ends_with(end)))
}

/// Returns whether a route belongs to the call API, in either dialect.
pub(crate) fn is_call_api(route: &str) -> bool {
    let is_under = |root| {
        route.strip_prefix(root).is_some_and(|rest| rest.is_empty() || rest.starts_with('/'))
    };
    is_twilio(route) || CALL_API.into_iter().any(is_under)
}

/// The paths of the probes, which need no token.
pub(crate) const PROBES: [&str; 2] = [api::livez::PATH, api::readyz::PATH];

/// The collections of the call API.
const CALL_API: [&str; 5] = [
    api::list_calls::PATH,
    api::list_recordings::PATH,
    api::list_conferences::PATH,
    api::stream_events::PATH,
    api::list_dead_letters::PATH,
];

/// The other routes of the customer listener.
const OWN_RECORDS: [&str; 16] = [
    api::whoami::PATH,
    api::list_alerts::PATH,
    api::list_cdrs::PATH,
    api::export_cdrs::PATH,
    api::get_balance::PATH,
    api::get_auth_token::PATH,
    api::show_trace::PATH,
    api::list_numbers::PATH,
    api::export_numbers::PATH,
    api::show_number::PATH,
    api::list_prompts::PATH,
    api::get_prompt::PATH,
    "/v1/applications",
    "/v1/applications/{name}",
    api::list_webhooks::PATH,
    "/v1/webhooks/{name}",
];
