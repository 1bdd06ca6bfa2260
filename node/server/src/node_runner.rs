//! The interface between the command line and the node. `holdline node` prepares the process, and
//! the composition root runs a node in it.

use std::error::Error;

use async_trait::async_trait;
use holdline_config::Config;
use holdline_switch::clock::Clock;
use metrics_exporter_prometheus::PrometheusHandle;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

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

/// Runs a node.
#[async_trait]
pub trait NodeRunner: Send + Sync {
    /// Starts a node and runs it until `context.stop` is cancelled. On return, all tasks started
    /// through `context.tasks` have been cancelled, and the caller waits for them.
    ///
    /// # Errors
    /// Fails if the node cannot start or keep running. The message is the last output that an
    /// operator sees, so it states what failed, where, and what to do.
    async fn run(&self, context: NodeContext) -> Result<(), Box<dyn Error + Send + Sync>>;
}
