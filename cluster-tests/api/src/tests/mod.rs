//! Tests of the API and the console on real nodes: status codes, problems, authentication, paging
//! and the OpenAPI document. Requests go to a router of the test's own, without a socket.

mod access;
mod alarms;
mod call_control;
mod cdr_retention;
mod config;
mod consistency;
mod console;
mod document;
mod erasure;
mod events;
mod export;
mod golden;
mod idempotency;
mod leases;
mod limits;
mod numbers;
mod plan;
mod privacy;
mod prompts;
mod protection;
mod quotas;
mod reads;
mod recordings;
mod reference;
mod removals;
mod roles;
mod rows;
mod sinks;
mod slips;
mod tenants;
mod twilio;
mod webhooks;
mod writes;

use std::time::Duration;

use axum::body::{Body, to_bytes};
use axum::http::{HeaderMap, Method, Request, StatusCode};
use futures::future::join_all;
use holdline_admin::{AdminLimits, AdminOptions, router};
use holdline_api::Problem;
use serde_json::{Value, json};
use tower::ServiceExt;

use crate::records::{self, DAY_MS, MINUTE_MS, START};
use crate::{CONFIG, Setup, TOKEN, TestCluster, wait_until};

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

/// Sends a request with the token.
async fn send(options: AdminOptions, request: Request<Body>) -> TestResponse {
    send_without_token(options, with_token(request)).await
}

fn with_token(request: Request<Body>) -> Request<Body> {
    with_headers(request, &[("authorization", &format!("Bearer {TOKEN}"))])
}

async fn send_without_token(options: AdminOptions, request: Request<Body>) -> TestResponse {
    let method = request.method().clone();
    let path = request.uri().path().to_owned();
    let response = exchange(options, request).await;
    document::assert_documented(&method, &path, &response);
    response
}

/// Sends a request as it is, without checking the response against the OpenAPI document.
async fn exchange(options: AdminOptions, request: Request<Body>) -> TestResponse {
    let response = router(options).oneshot(request).await.unwrap();
    let status = response.status();
    let headers = response.headers().clone();
    let body = to_bytes(response.into_body(), 1 << 20).await.unwrap();
    TestResponse { status, headers, body: String::from_utf8_lossy(&body).into_owned() }
}

/// Builds a request from `METHOD PATH [BODY]`.
fn request(line: &str) -> Request<Body> {
    let mut words = line.splitn(3, ' ');
    let request = Request::builder().method(words.next().unwrap()).uri(words.next().unwrap());
    request.body(Body::from(words.next().unwrap_or_default().to_owned())).unwrap()
}

fn with_headers(mut request: Request<Body>, headers: &[(&'static str, &str)]) -> Request<Body> {
    for (name, value) in headers {
        request.headers_mut().insert(*name, value.parse().unwrap());
    }
    request
}

async fn send_as(cluster: &TestCluster, secret: &str, request: Request<Body>) -> TestResponse {
    let request = with_headers(request, &[("authorization", &format!("Bearer {secret}"))]);
    send_without_token(cluster.options(), request).await
}

/// Sends `METHOD PATH [BODY]` as an admin.
async fn run(cluster: &TestCluster, line: &str) -> TestResponse {
    send_as(cluster, TOKEN, request(line)).await
}

async fn put(cluster: &TestCluster, path: &str, body: &str) -> TestResponse {
    run(cluster, &format!("PUT {path} {body}")).await
}

async fn get(cluster: &TestCluster, path: &str) -> TestResponse {
    run(cluster, &format!("GET {path}")).await
}

/// Repeats a request until its response meets a condition.
async fn eventually(
    mut request: impl AsyncFnMut() -> TestResponse,
    holds: impl Fn(&TestResponse) -> bool,
) -> TestResponse {
    let deadline = tokio::time::Instant::now() + Duration::from_secs(20);
    loop {
        let response = request().await;
        if holds(&response) {
            return response;
        }
        assert!(tokio::time::Instant::now() < deadline, "{}: {}", response.status, response.body);
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
}

/// Returns the audit entries that match a query, including those of the latest request.
async fn audit_entries(cluster: &TestCluster, query: &str) -> Vec<Value> {
    cluster.control.audit.committed().await.unwrap();
    get(cluster, &format!("/v1/audit?{query}")).await.json()["items"].as_array().unwrap().clone()
}

fn is_draining(cluster: &TestCluster, node: u64) -> bool {
    cluster.raft.state().node(holdline_model::NodeId(node)).unwrap().draining
}
