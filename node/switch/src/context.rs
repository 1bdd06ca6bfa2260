//! The resources that a process provides to its node.

use holdline_config::Config;
use metrics_exporter_prometheus::PrometheusHandle;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use crate::clock::Clock;

/// The resources that a process provides to its node. Logging, metrics and the panic hook are
/// already set up.
#[derive(Debug)]
pub struct NodeContext {
    /// The node file.
    pub config: Config,
    pub clock: Clock,
    /// Tracks every task of the node.
    pub tasks: TaskTracker,
    /// Cancelled on SIGTERM or SIGINT. A second signal kills the process.
    pub stop: CancellationToken,
    /// Renders the metrics for the admin API.
    pub metrics: PrometheusHandle,
}
