//! One node's own endpoints: the probes, metrics, the OpenAPI document, listeners and certificates.

use std::sync::LazyLock;

use axum::extract::State;
use axum::http::{StatusCode, header};
use axum::response::{IntoResponse, Response};
use axum::{Extension, Json};
use holdline_api as api;
use holdline_api::kind::{BadRequest, Unavailable};
use holdline_api::{CertificateView, ListenerView, PageView, Problem, ReadyQuery, time};
use holdline_control::NodeCertificate;
use holdline_control::health::readiness::{ReadinessCheck, checks};
use holdline_model::Millis;

use crate::AdminOptions;
use crate::params::QueryParams;

/// Liveness probe
#[utoipa::path(
    get, path = api::livez::PATH, operation_id = "livez", tag = "node", security(()),
    responses(
        (status = 200, description = "The node's loops are running, with or without a quorum", body = String),
        Unavailable,
    ),
)]
pub(crate) async fn livez(State(options): State<AdminOptions>) -> Response {
    match options.api.stalled() {
        None => "alive\n".into_response(),
        Some(task) => {
            Unavailable::problem(format!("{task} has stalled"), "restart the node").into_response()
        }
    }
}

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
    let local = options.api.local();
    let (checks, ready) = (checks(&local), local.is_ready);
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

/// Export metrics in the Prometheus text format
#[utoipa::path(
    get, path = api::metrics::PATH, operation_id = "metrics", tag = "node", security((), ("token" = [])),
    responses((status = 200, description = "All metrics", body = String)),
)]
pub(crate) async fn metrics(State(options): State<AdminOptions>) -> impl IntoResponse {
    let text = options.api.metrics();
    ([(header::CONTENT_TYPE, "text/plain; version=0.0.4; charset=utf-8")], text)
}

/// Download the OpenAPI document
#[utoipa::path(
    get, path = api::openapi::PATH, operation_id = "openapi", tag = "node",
    responses((status = 200, description = "The OpenAPI document", body = Object)),
)]
pub(crate) async fn openapi(
    Extension(document): Extension<&'static LazyLock<String>>,
) -> impl IntoResponse {
    ([(header::CONTENT_TYPE, "application/json")], document.as_str())
}

/// List the SIP listeners of all nodes, with their current owners
#[utoipa::path(
    get, path = api::list_listeners::PATH, operation_id = "listListeners", tag = "node",
    responses((status = 200, description = "All listeners, on one page", body = PageView<ListenerView>)),
)]
pub(crate) async fn listeners(
    State(options): State<AdminOptions>,
) -> Result<Json<PageView<ListenerView>>, Problem> {
    let items = options.api.listeners().iter().map(ListenerView::from).collect();
    Ok(Json(PageView { items, next: None }))
}

/// List this node's certificates, including their chains
#[utoipa::path(
    get, path = api::list_certificates::PATH, operation_id = "listCertificates", tag = "node",
    responses(
        (status = 200, description = "All certificates, on one page", body = PageView<CertificateView>),
    ),
)]
pub(crate) async fn certificates(
    State(options): State<AdminOptions>,
) -> Result<Json<PageView<CertificateView>>, Problem> {
    let now = options.api.now();
    let all = options.api.certificates();
    let items = all.iter().map(|each| certificate_view(each, now)).collect();
    Ok(Json(PageView { items, next: None }))
}

/// Returns the view of a certificate at time `now`.
fn certificate_view(certificate: &NodeCertificate, now: Millis) -> CertificateView {
    let NodeCertificate { path, trunk, contents } = certificate;
    let not_after = Millis::from(contents.not_after);
    CertificateView {
        file: path.display().to_string(),
        trunk: trunk.clone(),
        subject: contents.subject.clone(),
        issuer: contents.issuer.clone(),
        names: contents.names.clone(),
        sip_domains: contents.sip_domains.clone(),
        not_after: time::format(not_after),
        days_left: days_left(certificate, now),
    }
}

/// Returns the days until a certificate expires, rounded down.
fn days_left(certificate: &NodeCertificate, now: Millis) -> i64 {
    let end = i64::try_from(certificate.contents.not_after.as_millis()).unwrap_or(i64::MAX);
    end.saturating_sub(i64::try_from(now.0).unwrap_or(i64::MAX)).div_euclid(DAY_MS)
}

const DAY_MS: i64 = 86_400_000;
