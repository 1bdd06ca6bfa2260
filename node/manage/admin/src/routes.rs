//! Assembles the routes of [`super::resource`] and the middleware into one service.

use std::sync::Arc;

use axum::Router;
use axum::extract::{DefaultBodyLimit, Request};
use axum::middleware::{from_fn, from_fn_with_state};
use holdline_api::kind::{MethodNotAllowed, NotFound};
use holdline_api::{Authentication, Consistency, Problem};

use super::auth::Gate;
use super::guard::Guard;
use super::idempotency::Attempts;
use super::metered::Meter;
use super::params::shortened;
use super::pool::Pools;
use super::{
    AdminOptions, audience, auth, consistency, dispatch, guard, idempotency, metered, request_span,
    resource, twilio, version,
};

/// Returns the admin API as a service. A request passes through the layers from the last to the
/// first.
pub fn router(options: AdminOptions) -> Router {
    let control = &*options.control;
    let config = &control.services.config;
    let pools = Pools::new(options.limits);
    let meter = Arc::new(Meter::new(control, options.audience));
    let gate = Arc::new(Gate::new(&options, Arc::clone(&meter), &pools));
    let guard = Guard { limits: options.limits, queries: pools.queries.clone() };
    let attempts = Arc::new(Attempts {
        access: control.access.clone(),
        replica: control.replica.clone(),
        max_body_bytes: options.limits.config_bytes,
    });
    let (probes, guarded): (Vec<_>, Vec<_>) = resource::routes(&options, &pools)
        .into_iter()
        .partition(|route| route.operation.authentication == Authentication::Probe);
    let (local, linearizable): (Vec<_>, Vec<_>) =
        guarded.into_iter().partition(|route| route.operation.consistency == Consistency::Local);
    let linearizable = dispatch::router(linearizable, config)
        .merge(twilio::router(control, options.limits, pools.downloads))
        .route_layer(from_fn_with_state(control.replica.clone(), consistency::check));
    // Probes are merged outside the request limits, so that they never wait behind a slow request.
    dispatch::router(local, config)
        .route_layer(from_fn(consistency::ignore))
        .merge(linearizable)
        .route_layer(from_fn_with_state(attempts, idempotency::check))
        .route_layer(from_fn_with_state(meter, metered::check))
        .route_layer(from_fn_with_state(guard, guard::check))
        .merge(dispatch::router(probes, config))
        .method_not_allowed_fallback(no_such_method)
        .fallback(no_such_path)
        .layer(DefaultBodyLimit::max(options.limits.config_bytes))
        .layer(from_fn(version::add_headers))
        .layer(from_fn_with_state(gate, auth::check))
        .layer(from_fn_with_state(options.audience, audience::restrict))
        .layer(from_fn(twilio::convert_problems))
        .layer(from_fn(request_span::run))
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
