//! The first step of a graceful shutdown: moves this node's slots to the other nodes, so that they
//! need not detect a failure.

use std::time::Duration;

use holdline_model::{Command, SetDraining};
use holdline_raft::RaftHandle;
use holdline_switch::Switch;
use holdline_switch::runtime::NodeRuntime;
use tokio::time::timeout;
use tracing::{info, warn};

/// Drains the slots and then the connections. The drain is skipped in a single-node cluster, and
/// times out without a quorum.
pub async fn drain(runtime: &NodeRuntime, raft: &RaftHandle, switch: &Switch) {
    if raft.leadership().borrow().members.len() < 2 {
        return;
    }
    if timeout(DRAIN_TIMEOUT, drain_slots(runtime, raft, switch)).await.is_err() {
        warn!(
            event = "node.drain_timed_out",
            "drain timed out; the other nodes will take over the remaining slots"
        );
    }
    // No other node can redeliver requests that arrived on this node's connections.
    let _late = timeout(RESPONSE_TIMEOUT, switch.connections_drained()).await;
}

async fn drain_slots(runtime: &NodeRuntime, raft: &RaftHandle, switch: &Switch) {
    let mut progress = switch.progress.clone();
    if progress.borrow().slots == 0 {
        return;
    }
    info!(event = "node.draining", "draining slots before shutdown");
    let (node, at) = (runtime.config.node.id, runtime.clock.utc());
    let drain = Command::SetDraining(SetDraining { node, draining: true, at });
    if let Err(error) = raft.propose(&drain).await {
        warn!(event = "node.drain_failed", %error, "cannot commit the drain request");
        return;
    }
    // This fails only if the publishing task has ended.
    let _ended = progress.wait_for(|progress| progress.slots == 0).await;
}

/// How long a stopping node waits for its slots to move. A move may itself wait for calls that are
/// being set up.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(7);

/// How long it then waits for peers to close their connections and for their pending requests to
/// get responses.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(2);
