//! Routes against a cluster of maps: status codes, problems, authentication, pages, the document.

mod access;
mod alarms;
mod cdr_keeping;
mod config;
mod consistency;
mod document;
mod export;
mod idempotency;
mod limits;
mod protection;
mod reads;
mod roles;
mod writes;

use std::sync::Arc;

use axum::body::{Body, to_bytes};
use axum::http::{HeaderMap, Method, Request, StatusCode};
use holdline_config::AdminToken;
use metrics_exporter_prometheus::PrometheusBuilder;
use serde_json::Value;
use tower::ServiceExt;

use super::fake::Fake;
use super::{AdminLimits, AdminOptions, Problem, router};

/// An answer, read to the end.
struct Answer {
    status: StatusCode,
    headers: HeaderMap,
    body: String,
}

impl Answer {
    fn json(&self) -> Value {
        serde_json::from_str(&self.body).expect(&self.body)
    }

    /// The problem in it; checks what every problem has.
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
async fn send(options: AdminOptions, mut request: Request<Body>) -> Answer {
    let shown = format!("Bearer {TOKEN}").parse().unwrap();
    request.headers_mut().insert("authorization", shown);
    send_as_it_is(options, request).await
}

async fn send_as_it_is(options: AdminOptions, request: Request<Body>) -> Answer {
    let (method, path) = (request.method().clone(), request.uri().path().to_owned());
    let response = router(options).oneshot(request).await.unwrap();
    let (status, headers) = (response.status(), response.headers().clone());
    let body = to_bytes(response.into_body(), 1 << 20).await.unwrap();
    let answer = Answer { status, headers, body: String::from_utf8_lossy(&body).into_owned() };
    document::knows(&method, &path, &answer);
    answer
}

async fn ask(fake: &Arc<Fake>, method: Method, path: &str) -> Answer {
    let request = Request::builder().method(method).uri(path).body(Body::empty()).unwrap();
    send(options(fake), request).await
}

async fn put(fake: &Arc<Fake>, path: &str, body: &str) -> Answer {
    let request = Request::builder().method(Method::PUT).uri(path);
    send(options(fake), request.body(Body::from(body.to_owned())).unwrap()).await
}

async fn get(fake: &Arc<Fake>, path: &str) -> Answer {
    ask(fake, Method::GET, path).await
}
