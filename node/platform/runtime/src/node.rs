//! What every component of a running node needs: the node file, the clock, and a way to run tasks.

use std::sync::Arc;

use holdline_config::Config;
use tokio::sync::mpsc;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use crate::clock::Clock;

/// The environment of a node's components. Clones share it.
#[derive(Clone, Debug)]
pub struct NodeRuntime {
    /// The node file, completed with the node's identity and its tuned timeouts.
    pub config: Arc<Config>,
    pub clock: Clock,
    pub tasks: TaskTracker,
    /// Cancelled in the last step of a shutdown, after the slots have been drained.
    pub halt: CancellationToken,
    /// Receives the reason why the node must stop. Only the first one is kept.
    pub failed: mpsc::Sender<String>,
}

impl NodeRuntime {
    /// Runs `task` until it ends or the node halts, which cancels it at any await point.
    pub fn spawn(&self, task: impl Future<Output = ()> + Send + 'static) {
        self.tasks.spawn(self.halt.clone().run_until_cancelled_owned(Box::pin(task)));
    }

    /// Stops the node with an error message.
    pub fn fail(&self, reason: String) {
        // A full channel means that the node is already stopping for another reason.
        let _stopping = self.failed.try_send(reason);
    }
}
