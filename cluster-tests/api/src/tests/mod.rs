//! Tests of the API against the in-memory cluster: status codes, problems, authentication, paging
//! and the OpenAPI document.

mod access;
mod alarms;
mod cdr_retention;
mod config;
mod consistency;
mod document;
mod export;
mod idempotency;
mod limits;
mod plan;
mod protection;
mod reads;
mod reference;
mod roles;
mod slips;
mod writes;

use std::sync::Arc;

use axum::body::{Body, to_bytes};
use axum::http::{HeaderMap, Method, Request, StatusCode};
use holdline_api::Problem;
use holdline_config::AdminToken;
use metrics_exporter_prometheus::PrometheusBuilder;
use serde_json::Value;
use tower::ServiceExt;

use super::fake::Fake;
use super::{AdminLimits, AdminOptions, router};

/// A fully buffered response.
struct TestResponse {
    status: StatusCode,
    headers: HeaderMap,
    body: String,
}

impl TestResponse {
    fn json(&self) -> Value {
        serde_json::from_str(&self.body).expect(&self.body)
    }

    /// Parses the body as a problem, and checks the invariants of all problems.
    fn problem(&self) -> Problem {
        assert_eq!(self.headers["content-type"], "application/problem+json", "{}", self.body);
        let problem: Problem = serde_json::from_str(&self.body).expect(&self.body);
        assert_eq!(problem.status, self.status.as_u16());
        assert!(problem.kind.starts_with("urn:holdline:problem:"), "{}", problem.kind);
        for text in [&problem.title, &problem.detail, &problem.next_step] {
            assert!(!text.is_empty(), "{problem:?}");
        }
        problem
    }
}

fn options(fake: &Arc<Fake>) -> AdminOptions {
    AdminOptions {
        api: Arc::clone(fake) as _,
        metrics: PrometheusBuilder::new().build_recorder().handle(),
        token: AdminToken::try_from(TOKEN).unwrap(),
        metrics_are_open: false,
        tls: Default::default(),
        limits: AdminLimits::default(),
    }
}

const TOKEN: &str = "0123456789abcdef";

/// Sends a request with the token.
async fn send(options: AdminOptions, mut request: Request<Body>) -> TestResponse {
    let authorization = format!("Bearer {TOKEN}").parse().unwrap();
    request.headers_mut().insert("authorization", authorization);
    send_without_token(options, request).await
}

async fn send_without_token(options: AdminOptions, request: Request<Body>) -> TestResponse {
    let (method, path) = (request.method().clone(), request.uri().path().to_owned());
    let response = router(options).oneshot(request).await.unwrap();
    let (status, headers) = (response.status(), response.headers().clone());
    let body = to_bytes(response.into_body(), 1 << 20).await.unwrap();
    let response =
        TestResponse { status, headers, body: String::from_utf8_lossy(&body).into_owned() };
    document::assert_documented(&method, &path, &response);
    response
}

async fn send_empty(fake: &Arc<Fake>, method: Method, path: &str) -> TestResponse {
    let request = Request::builder().method(method).uri(path).body(Body::empty()).unwrap();
    send(options(fake), request).await
}

async fn put(fake: &Arc<Fake>, path: &str, body: &str) -> TestResponse {
    let request = Request::builder().method(Method::PUT).uri(path);
    send(options(fake), request.body(Body::from(body.to_owned())).unwrap()).await
}

async fn get(fake: &Arc<Fake>, path: &str) -> TestResponse {
    send_empty(fake, Method::GET, path).await
}
