//! The interface between the command line and the node. `holdline node` prepares the process, and
//! the composition root runs a node in it.

use std::error::Error;
use std::sync::Arc;

use async_trait::async_trait;
use holdline_cluster::gossip::ExitNotice;
use holdline_config::Config;
use holdline_control::NodeMonitor;
use holdline_control::health::rules::readiness::checks;
use holdline_runtime::clock::Clock;
use holdline_supervisor::Relay;
use holdline_transport::{Tls, TlsFiles};
use metrics_exporter_prometheus::PrometheusHandle;
use tokio::runtime::Handle;
use tokio::sync::watch;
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
    /// Receives the progress of the startup.
    pub phase: watch::Sender<NodePhase>,
    /// The media relay. Without one, no call is relayed.
    pub relay: Option<Arc<dyn Relay>>,
    /// The runtime for Raft, the lease and the liveness probes. If it is not the caller's own, no SIP
    /// message or API request can delay them.
    pub raft_threads: Handle,
}

/// How far a node has started.
#[derive(Clone, Debug, Default)]
pub enum NodePhase {
    #[default]
    Starting,
    /// The node is waiting for a cluster to admit it, which can take any time.
    Joining,
    /// All ports are open. The node may still lack a quorum.
    Running(NodeHandle),
}

/// The operations that a process performs on its running node.
#[derive(Clone, Debug)]
pub struct NodeHandle {
    pub(crate) node: Arc<NodeMonitor>,
    /// The certificates that the node file names.
    pub(crate) certificates: Vec<(Tls, TlsFiles)>,
    pub(crate) exit_notice: watch::Receiver<Option<ExitNotice>>,
}

impl NodeHandle {
    /// Returns the name of a loop that has stopped running, if there is one.
    #[must_use]
    pub fn stalled(&self) -> Option<&'static str> {
        self.node.stalled()
    }

    /// Returns one line that says whether the node is ready, and if not, why.
    #[must_use]
    pub fn status(&self) -> String {
        let local = self.node.status();
        let failed =
            checks(&local).into_iter().filter_map(|check| Some((check.name, check.failure?)));
        // That check names the next step for a node that is not part of a cluster.
        match failed.min_by_key(|(name, _)| *name != "admitted") {
            Some((_, why)) => format!("node {} is not ready: {why}", local.node),
            None => format!("node {} is ready", local.node),
        }
    }

    /// Returns the notice that another process should send once this one has exited. It is `None`
    /// until the node is in a cluster.
    #[must_use]
    pub fn exit_notice(&self) -> watch::Receiver<Option<ExitNotice>> {
        self.exit_notice.clone()
    }

    /// Loads the certificates again, whether or not their files seem changed. Blocks on the disk.
    pub fn reload_certificates(&self) {
        for (tls, files) in &self.certificates {
            tls.reload(files);
        }
    }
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
