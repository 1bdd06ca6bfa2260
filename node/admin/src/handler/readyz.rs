//! `GET /readyz`: the readiness probe. `?verbose` lists each check.

use axum::extract::State;
use axum::http::StatusCode;
use axum::response::{IntoResponse, Response};
use holdline_api as api;
use holdline_api::ReadyQuery;
use holdline_api::kind::{BadRequest, Unavailable};
use holdline_control::health::readiness::{ReadinessCheck, checks};

use crate::AdminOptions;
use crate::params::QueryParams;

/// Readiness probe
#[utoipa::path(
    get, path = api::readyz::PATH, operation_id = "readyz", tag = "node", security(()), params(ReadyQuery),
    responses(
        (status = 200, description = "The node is ready", body = String),
        (status = 503, description = "The node is not ready", body = String),
        BadRequest, Unavailable,
    ),
)]
pub(crate) async fn readyz(
    State(options): State<AdminOptions>,
    QueryParams(query): QueryParams<ReadyQuery>,
) -> Response {
    let checks = checks(&options.api.local());
    let ready = checks.iter().all(|check| check.failure.is_none());
    if query.verbose.is_some() {
        let status = if ready { StatusCode::OK } else { StatusCode::SERVICE_UNAVAILABLE };
        return (status, listing(&checks, ready)).into_response();
    }
    if ready {
        return "ready\n".into_response();
    }
    let failures: Vec<_> = checks.iter().filter_map(|check| check.failure.as_deref()).collect();
    Unavailable::problem(failures.join("; "), "see /readyz?verbose and GET /v1/cluster/health")
        .into_response()
}

fn listing(checks: &[ReadinessCheck], ready: bool) -> String {
    let mut text = String::new();
    for ReadinessCheck { name, failure } in checks {
        let line = match failure {
            None => format!("[+] {name}: ok\n"),
            Some(failure) => format!("[-] {name}: {failure}\n"),
        };
        text.push_str(&line);
    }
    text.push_str(if ready { "ready\n" } else { "not ready\n" });
    text
}
