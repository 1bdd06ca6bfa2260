//! This node's own endpoints: the probes, metrics and the OpenAPI document.
//!
//! Invariant: a probe reads only this node's status. It awaits nothing, so it needs no quorum.

use std::sync::Arc;

use axum::http::StatusCode;
use axum::http::header::CONTENT_TYPE;
use holdline_api::kind::Unavailable;
use holdline_api::{LocalNodeApi, Problem, Raw, ReadyQuery, Reply};
use holdline_control::health::rules::readiness::{ReadinessCheck, cdr_check, checks};
use holdline_control::{Control, Diagnostics, NodeMonitor};

use crate::DOCUMENT;
use crate::dispatch::Context;

pub(super) struct LocalNode {
    monitor: Arc<NodeMonitor>,
    diagnostics: Arc<Diagnostics>,
}

impl LocalNodeApi<Context> for LocalNode {
    async fn livez(&self, _: &Context) -> Result<Reply<Raw>, Problem> {
        match self.monitor.stalled() {
            None => Ok(Reply::raw("alive\n")),
            Some(task) => {
                Err(Unavailable::problem(format!("{task} has stalled"), "restart the node"))
            }
        }
    }

    async fn readyz(&self, _: &Context, query: ReadyQuery) -> Result<Reply<Raw>, Problem> {
        let local = self.monitor.status();
        let mut checks = checks(&local);
        let cdrs = query.cdrs.is_some().then(|| cdr_check(&local));
        let is_ready = local.is_ready && cdrs.iter().all(|check| check.failure.is_none());
        checks.extend(cdrs);
        if query.verbose.is_some() {
            let status = if is_ready { StatusCode::OK } else { StatusCode::SERVICE_UNAVAILABLE };
            return Ok(Reply::raw((status, listing(&checks, is_ready))));
        }
        if is_ready {
            return Ok(Reply::raw("ready\n"));
        }
        let failures: Vec<_> = checks.iter().filter_map(|check| check.failure.as_deref()).collect();
        Err(Unavailable::problem(
            failures.join("; "),
            "see /readyz?verbose and GET /v1/cluster/health",
        ))
    }

    async fn metrics(&self, _: &Context) -> Result<Reply<Raw>, Problem> {
        let headers = [(CONTENT_TYPE, "text/plain; version=0.0.4; charset=utf-8")];
        Ok(Reply::raw((headers, self.diagnostics.metrics())))
    }

    async fn openapi(&self, _: &Context) -> Result<Reply<Raw>, Problem> {
        Ok(Reply::raw(([(CONTENT_TYPE, "application/json")], DOCUMENT.as_str())))
    }
}

impl LocalNode {
    pub(super) fn new(control: &Control) -> Self {
        Self { monitor: Arc::clone(&control.node), diagnostics: Arc::clone(&control.diagnostics) }
    }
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
