//! Diagnostics: host checks for `holdline doctor`, support reports and test calls.
//!
//! Requests for another node travel over cluster RPC, so only one admin port has to be reachable.

mod checkup;
mod test_call;

use holdline_api::{NodeReportView, TestCallView};
use holdline_cluster::forward::Query;
use holdline_model::NodeId;
use holdline_telemetry::{process, recent_events};
use metrics_exporter_prometheus::PrometheusHandle;
use tokio::sync::Mutex;
use tokio::time::Instant;

use crate::admin_backend::api::NodeApi;
use crate::queries::{
    Checkup, DiagnosticsError, GetSupportReport, RunCheckup, TestCall, TestCallOrder,
};
use test_call::TestCalls;

/// The state of this node's diagnostics.
#[derive(Debug)]
pub(crate) struct Diagnostics {
    pub(crate) metrics: PrometheusHandle,
    pub(crate) test_calls: TestCalls,
    /// The last checkup and when it finished. Requests within the next second reuse it.
    checkup: Mutex<Option<(Instant, Checkup)>>,
}

impl Diagnostics {
    pub(crate) fn new(metrics: PrometheusHandle) -> Self {
        Self { metrics, test_calls: TestCalls::default(), checkup: Mutex::default() }
    }

    pub(crate) async fn checkup(&self, api: &NodeApi) -> Checkup {
        let mut last = self.checkup.lock().await;
        if let Some((_, fresh)) = last.as_ref().filter(|(at, _)| at.elapsed().as_secs() < 1) {
            return fresh.clone();
        }
        let found = checkup::run(api).await;
        last.insert((Instant::now(), found)).1.clone()
    }
}

impl NodeApi {
    /// Returns this node's metrics in the Prometheus text format.
    pub fn metrics(&self) -> String {
        render(&self.diagnostics.metrics)
    }

    /// Runs the doctor's checks on a node.
    pub async fn checkup(&self, node: NodeId) -> Result<Checkup, DiagnosticsError> {
        query(self, node, RunCheckup()).await
    }

    /// Returns a node's metrics and recent log events.
    pub async fn report(&self, node: NodeId) -> Result<NodeReportView, DiagnosticsError> {
        query(self, node, GetSupportReport()).await
    }

    /// Returns the status of a node's test call. With `order`, places the call first unless it
    /// already exists.
    pub async fn test_call(
        &self,
        node: NodeId,
        name: String,
        order: Option<TestCallOrder>,
    ) -> Result<TestCallView, DiagnosticsError> {
        query(self, node, TestCall(name, order)).await?
    }
}

/// Sends a query to a member, which may be this node.
async fn query<Q: Query>(
    api: &NodeApi,
    node: NodeId,
    query: Q,
) -> Result<Q::Response, DiagnosticsError> {
    if node != api.me && !api.raft.status().members.contains_key(&node) {
        return Err(DiagnosticsError::UnknownNode(node));
    }
    api.forwarder
        .query(node, &query)
        .await
        .map_err(|error| DiagnosticsError::Silent(error.to_string()))
}

fn render(metrics: &PrometheusHandle) -> String {
    metrics.render() + &process::render()
}

/// Returns this node's part of a support report.
pub(crate) fn report(metrics: &PrometheusHandle) -> NodeReportView {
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
    let text = render(metrics);
    let samples = text.lines().filter(|line| !line.is_empty() && !line.starts_with('#'));
    // A destination prefix can be a complete phone number, which is personal data.
    let samples = samples.filter(|line| !line.contains("dimension=\"destination\""));
    NodeReportView {
        host: host.into_iter().filter_map(|(key, value)| Some((key.to_owned(), value?))).collect(),
        metrics: samples.map(str::to_owned).collect(),
        events: recent_events(),
    }
}
