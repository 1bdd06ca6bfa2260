//! Diagnostics: host checks for `holdline doctor`, support reports and test calls.
//!
//! Requests for another node travel over cluster RPC, so only one admin port has to be reachable.

mod checkup;
mod test_call;

use holdline_api::{NodeReportView, TestCallView};
use holdline_cluster::forward::{Forwarder, Query};
use holdline_model::NodeId;
use holdline_raft::RaftHandle;
use holdline_telemetry::{process, recent_events};
use metrics_exporter_prometheus::PrometheusHandle;

pub(crate) use self::checkup::HostChecks;
pub(crate) use self::test_call::TestCalls;
use crate::queries::{
    Checkup, DiagnosticsError, GetSupportReport, RunCheckup, TestCall, TestCallOrder,
};

/// Runs diagnostics on any node, and serves the requests for this one.
#[derive(Debug)]
pub struct Diagnostics {
    pub(crate) me: NodeId,
    pub(crate) raft: RaftHandle,
    pub(crate) forwarder: Forwarder,
    pub(crate) metrics: PrometheusHandle,
    pub(crate) host_checks: HostChecks,
    pub(crate) test_calls: TestCalls,
}

impl Diagnostics {
    /// Returns this node's metrics in the Prometheus text format.
    pub fn metrics(&self) -> String {
        self.metrics.render() + &process::render()
    }

    /// Runs the doctor's checks on a node.
    pub async fn checkup(&self, node: NodeId) -> Result<Checkup, DiagnosticsError> {
        self.query(node, RunCheckup()).await
    }

    /// Returns a node's metrics and recent log events.
    pub async fn report(&self, node: NodeId) -> Result<NodeReportView, DiagnosticsError> {
        self.query(node, GetSupportReport()).await
    }

    /// Returns the status of a node's test call. With `order`, places the call first unless it
    /// already exists.
    pub async fn test_call(
        &self,
        node: NodeId,
        name: String,
        order: Option<TestCallOrder>,
    ) -> Result<TestCallView, DiagnosticsError> {
        self.query(node, TestCall(name, order)).await?
    }

    /// Sends a query to a member, which may be this node.
    async fn query<Q: Query>(
        &self,
        node: NodeId,
        query: Q,
    ) -> Result<Q::Response, DiagnosticsError> {
        if node != self.me && !self.raft.status().members.contains_key(&node) {
            return Err(DiagnosticsError::UnknownNode(node));
        }
        let response = self.forwarder.query(node, &query).await;
        response.map_err(|error| DiagnosticsError::Silent(error.to_string()))
    }

    /// Serves [`GetSupportReport`].
    pub(crate) fn own_report(&self) -> NodeReportView {
        let first_line = |file| {
            let text = std::fs::read_to_string(format!("/proc/{file}")).ok()?;
            Some(text.lines().next()?.to_owned())
        };
        let host = [
            ("kernel", first_line("sys/kernel/osrelease")),
            ("memory", first_line("meminfo")),
            ("load", first_line("loadavg")),
            ("rmem_max", first_line("sys/net/core/rmem_max")),
            (
                "processors",
                std::thread::available_parallelism().ok().map(|count| count.to_string()),
            ),
        ];
        let text = self.metrics();
        let samples = text.lines().filter(|line| !line.is_empty() && !line.starts_with('#'));
        // A destination prefix can be a complete phone number, which is personal data.
        let samples = samples.filter(|line| !line.contains("dimension=\"destination\""));
        NodeReportView {
            host: host
                .into_iter()
                .filter_map(|(key, value)| Some((key.to_owned(), value?)))
                .collect(),
            metrics: samples.map(str::to_owned).collect(),
            events: recent_events(),
        }
    }
}
