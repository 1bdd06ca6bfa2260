//! Assembles the endpoints of [`super::handler`] and the middleware into one service.

use std::sync::LazyLock;

use axum::extract::{DefaultBodyLimit, Request};
use axum::middleware::{from_fn, from_fn_with_state};
use axum::{Extension, Router};
use holdline_api::Problem;
use holdline_api::kind::{MethodNotAllowed, NotFound};

use super::document::{DOCUMENT, OPENAPI};
use super::guard;
use super::params::shortened;
use super::pool::Pools;
use super::{
    AdminOptions, audience, auth, consistency, handler, idempotency, metered, request_span, twilio,
    version, view,
};

/// Returns the admin API as a service.
pub fn router(options: AdminOptions) -> Router {
    // Built once, because generating each endpoint's OpenAPI description is slow.
    static ENDPOINTS: LazyLock<[Router<AdminOptions>; 2]> = LazyLock::new(|| {
        [handler::local_endpoints().into(), handler::linearizable_endpoints().into()]
    });
    let [local_endpoints, linearizable_endpoints] = ENDPOINTS.clone();
    let largest = DefaultBodyLimit::max(options.limits.config_bytes);
    let linearizable_endpoints = linearizable_endpoints
        .merge(twilio::router())
        .route_layer(from_fn_with_state(options.clone(), consistency::check));
    // Probes are merged outside the request limits, so that they never wait behind a slow request.
    local_endpoints
        .route_layer(from_fn(consistency::ignore))
        .merge(linearizable_endpoints)
        .route_layer(from_fn_with_state(options.clone(), idempotency::check))
        .route_layer(from_fn_with_state((options.clone(), &OPENAPI), view::check))
        .route_layer(from_fn_with_state(options.clone(), metered::check))
        .route_layer(from_fn_with_state(options.limits, guard::check))
        .merge(Router::from(handler::probes()))
        .method_not_allowed_fallback(no_such_method)
        .fallback(no_such_path)
        .layer(largest)
        .layer(Extension(&DOCUMENT))
        .layer(Extension(handler::deck_import::FileImports::default()))
        .layer(from_fn_with_state(version::DEPRECATED, version::add_headers))
        .layer(from_fn_with_state(options.clone(), auth::check))
        .layer(from_fn_with_state(options.audience, audience::restrict))
        .layer(from_fn(twilio::convert_problems))
        .layer(Extension(auth::account::Accounts::default()))
        .layer(Extension(Pools::new(options.limits)))
        .layer(from_fn(request_span::run))
        .with_state(options)
}

async fn no_such_path(request: Request) -> Problem {
    NotFound::problem(
        format!("there is no endpoint at {}", shortened(request.uri().path())),
        "GET /v1/openapi.json lists the endpoints",
    )
}

async fn no_such_method(request: Request) -> Problem {
    MethodNotAllowed::problem(
        format!("{} is not supported on {}", request.method(), shortened(request.uri().path())),
        "see the Allow header, or GET /v1/openapi.json",
    )
}
