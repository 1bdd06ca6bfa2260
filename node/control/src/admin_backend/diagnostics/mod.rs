//! Diagnostics: host checks for `holdline doctor`, support reports and test calls.
//!
//! Requests for another node travel over cluster RPC, so only one admin port has to be reachable.

mod checkup;
mod test_call;
mod user_agent;

use std::sync::{Arc, OnceLock, Weak};

use async_trait::async_trait;
use bytes::Bytes;
use futures::future::BoxFuture;
use holdline_admin::cluster_api::{
    AlarmApi as _, Checkup, ClusterApi as _, DiagnosticsApi, DiagnosticsError, TestCallOrder,
};
use holdline_admin::view::{NodeReportView, TestCallView};
use holdline_model::{Name, NodeId};
use holdline_telemetry::{process, recent_events};
use metrics_exporter_prometheus::PrometheusHandle;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use tokio::sync::Mutex;
use tokio::time::Instant;

use crate::admin_backend::api::NodeApi;
use crate::admin_backend::health;
use test_call::TestCalls;

/// Serves diagnostic requests once the node has started. Clones share their state.
#[derive(Clone, Debug, Default)]
pub struct Diagnostics {
    node: Arc<OnceLock<(Weak<NodeApi>, PrometheusHandle)>>,
    test_calls: TestCalls,
    /// The last checkup and when it finished. Requests within the next second reuse it.
    checkup: Arc<Mutex<Option<(Instant, Checkup)>>>,
}

/// A diagnostic request to a node, encoded as JSON.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) enum DiagnosticRequest {
    Checkup,
    SupportReport,
    /// The node's alarm report, with its readiness at this moment.
    AlarmReport,
    /// The leader's health verdict.
    Health,
    TestCall {
        name: String,
        order: Option<TestCallOrder>,
    },
    /// Validates the stored form of a configuration against this node.
    Validate {
        text: String,
    },
    /// Waits until this node has enabled or disabled a trunk.
    AwaitTrunk {
        trunk: Name,
        enabled: bool,
    },
}

impl Diagnostics {
    /// Wraps `api` in an `Arc` and starts serving requests with it.
    pub fn attach(api: NodeApi, metrics: &PrometheusHandle) -> Arc<NodeApi> {
        let api = Arc::new(api);
        api.peer_service.diagnostics.node.get_or_init(|| (Arc::downgrade(&api), metrics.clone()));
        api
    }

    async fn checkup(&self, api: &NodeApi) -> Checkup {
        let mut last = self.checkup.lock().await;
        if let Some((_, fresh)) = last.as_ref().filter(|(at, _)| at.elapsed().as_secs() < 1) {
            return fresh.clone();
        }
        let found = checkup::run(api).await;
        last.insert((Instant::now(), found)).1.clone()
    }

    /// Returns a JSON-encoded `Result` whose error is a [`DiagnosticsError`].
    pub async fn handle(&self, me: NodeId, request: DiagnosticRequest) -> Bytes {
        fn json<T: Serialize>(result: &Result<T, DiagnosticsError>) -> Bytes {
            serde_json::to_vec(result).unwrap_or_default().into()
        }
        let node = self.node.get().and_then(|(api, metrics)| Some((api.upgrade()?, metrics)));
        let Some((api, metrics)) = node else {
            return json::<()>(&Err(DiagnosticsError::Silent(format!(
                "node {me} is starting or stopping"
            ))));
        };
        match request {
            DiagnosticRequest::Checkup => json(&Ok(self.checkup(&api).await)),
            DiagnosticRequest::AlarmReport => {
                json(&Ok(api.alarm_report().unwrap_or_default().with_readiness(&api.local())))
            }
            DiagnosticRequest::Health => json(&Ok(health::as_leader(&api).await)),
            DiagnosticRequest::SupportReport => json(&Ok(report(metrics))),
            DiagnosticRequest::Validate { text } => json(&api.validate_here(text).await),
            DiagnosticRequest::AwaitTrunk { trunk, enabled } => {
                json(&Ok(api.await_trunk(&trunk, enabled).await))
            }
            DiagnosticRequest::TestCall { name, order } => {
                json(&self.test_calls.find_or_place(&api, &name, order))
            }
        }
    }
}

#[async_trait]
impl DiagnosticsApi for NodeApi {
    async fn checkup(&self, node: NodeId) -> Result<Checkup, DiagnosticsError> {
        query(self, node, DiagnosticRequest::Checkup).await
    }

    async fn report(&self, node: NodeId) -> Result<NodeReportView, DiagnosticsError> {
        query(self, node, DiagnosticRequest::SupportReport).await
    }

    async fn test_call(
        &self,
        node: NodeId,
        name: String,
        order: Option<TestCallOrder>,
    ) -> Result<TestCallView, DiagnosticsError> {
        query(self, node, DiagnosticRequest::TestCall { name, order }).await
    }
}

/// Sends a request to a member, which may be this node.
pub(crate) async fn query<T: DeserializeOwned>(
    api: &NodeApi,
    node: NodeId,
    request: DiagnosticRequest,
) -> Result<T, DiagnosticsError> {
    let silent = DiagnosticsError::Silent;
    let response = if node == api.me {
        handle_here(api, request).await
    } else if api.raft.status().members.contains_key(&node) {
        let request = serde_json::to_vec(&request).unwrap_or_default();
        api.forwarder
            .query(node, request.into())
            .await
            .map_err(|error| silent(error.to_string()))?
    } else {
        return Err(DiagnosticsError::UnknownNode(node));
    };
    serde_json::from_slice(&response)
        .map_err(|error| silent(format!("invalid response from node {node}: {error}")))?
}

/// Boxed, because the leader handles a request for its verdict by sending further requests.
fn handle_here(api: &NodeApi, request: DiagnosticRequest) -> BoxFuture<'_, Bytes> {
    Box::pin(api.peer_service.diagnostics.handle(api.me, request))
}

fn report(metrics: &PrometheusHandle) -> NodeReportView {
    let first_line = |file| {
        let text = std::fs::read_to_string(format!("/proc/{file}")).ok()?;
        Some(text.lines().next()?.to_owned())
    };
    let host = [
        ("kernel", first_line("sys/kernel/osrelease")),
        ("memory", first_line("meminfo")),
        ("load", first_line("loadavg")),
        ("rmem_max", first_line("sys/net/core/rmem_max")),
        ("processors", std::thread::available_parallelism().ok().map(|count| count.to_string())),
    ];
    let text = metrics.render() + &process::render();
    let samples = text.lines().filter(|line| !line.is_empty() && !line.starts_with('#'));
    // A destination prefix can be a complete phone number, which is personal data.
    let samples = samples.filter(|line| !line.contains("dimension=\"destination\""));
    NodeReportView {
        host: host.into_iter().filter_map(|(key, value)| Some((key.to_owned(), value?))).collect(),
        metrics: samples.map(str::to_owned).collect(),
        events: recent_events(),
    }
}
