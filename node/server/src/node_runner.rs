//! The interface between the command line and the node. `holdline node` prepares the process, and
//! the composition root runs a node in it.

use std::error::Error;

use async_trait::async_trait;
use holdline_switch::context::NodeContext;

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
