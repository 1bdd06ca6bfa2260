//! The first step of a graceful shutdown: moves this node's slots to the other nodes, so that they
//! need not detect a failure. If its addresses cannot follow, it keeps forwarding until the new
//! owners have moved the calls to their own addresses.

use std::ops::ControlFlow;
use std::time::Duration;

use holdline_cluster::ownership::SlotTable;
use holdline_model::{CallRecord, Command, Flow, NodeId, SetDraining};
use holdline_raft::RaftHandle;
use holdline_storage::{StateError, StateReader};
use holdline_switch::Switch;
use holdline_switch::runtime::NodeRuntime;
use tokio::time::{sleep, timeout};
use tracing::{info, warn};

/// Drains the slots, the addresses and then the connections. The drain is skipped in a single-node
/// cluster, and times out without a quorum.
pub async fn drain(runtime: &NodeRuntime, raft: &RaftHandle, switch: &Switch) {
    if raft.leadership().borrow().members.len() < 2 {
        return;
    }
    if timeout(DRAIN_TIMEOUT, drain_slots(runtime, raft, switch)).await.is_err() {
        warn!(
            event = "node.drain_timed_out",
            "drain timed out; the other nodes will take over the remaining slots"
        );
    } else if timeout(ADDRESS_TIMEOUT, drain_addresses(runtime, raft)).await.is_err() {
        warn!(
            event = "node.drain_timed_out",
            "drain timed out; the other nodes will move the remaining calls off this node's addresses"
        );
    }
    // Keep forwarding until the network has followed the virtual IPs.
    sleep(runtime.config.sip.virtual_ip.overlap()).await;
    // No other node can redeliver requests that arrived on this node's connections.
    let _late = timeout(RESPONSE_TIMEOUT, switch.connections_drained()).await;
}

async fn drain_slots(runtime: &NodeRuntime, raft: &RaftHandle, switch: &Switch) {
    let (node, at) = (runtime.config.node.id, runtime.clock.utc());
    let mut progress = switch.progress.clone();
    if progress.borrow().slots == 0 && switch.table().load().addresses_of(node).is_empty() {
        return;
    }
    info!(event = "node.draining", "draining slots before shutdown");
    let drain = Command::SetDraining(SetDraining { node, draining: true, at });
    if let Err(error) = raft.propose(&drain).await {
        warn!(event = "node.drain_failed", %error, "cannot commit the drain request");
        return;
    }
    // This fails only if the publishing task has ended.
    let _ended = progress.wait_for(|progress| progress.slots == 0).await;
}

/// Waits until no call uses an address that stayed with this node.
async fn drain_addresses(runtime: &NodeRuntime, raft: &RaftHandle) {
    let mut had_calls = false;
    loop {
        let (state, me) = (raft.state(), runtime.config.node.id);
        let count = holdline_raft::offload(&runtime.tasks, move || calls_at_address(&state, me));
        if !matches!(count.await, Ok(Ok(1..))) {
            break;
        }
        had_calls = true;
        sleep(POLL_INTERVAL).await;
    }
    if had_calls {
        sleep(LINGER).await;
    }
}

/// Counts the active calls, of any owner, that have a leg on an address that `node` holds. Reads all
/// calls, unless the node holds no address.
pub(crate) fn calls_at_address(state: &StateReader, node: NodeId) -> Result<usize, StateError> {
    let slots = state.slots();
    let addresses = SlotTable::new(&slots, &state.nodes()).addresses_of(node);
    let mut count = 0;
    for record in slots.iter().filter(|_| !addresses.is_empty()) {
        state.for_each_call(record.slot, |call| {
            count += usize::from(flows(&call).any(|flow| addresses.contains(&flow.local)));
            ControlFlow::Continue(())
        })?;
    }
    Ok(count)
}

/// Returns the flows that a call still uses.
fn flows(call: &CallRecord) -> impl Iterator<Item = Flow> {
    let legs = call.legs.iter().filter(|leg| call.end.is_none() && !leg.is_leaving());
    legs.map(|leg| match (&leg.dialog, call.target(leg.id)) {
        (Some(dialog), _) => dialog.flow,
        (None, Some(target)) => target.flow,
        (None, None) => call.admission.flow,
    })
}

/// How long a stopping node waits for its slots to move. A move may itself wait for calls that are
/// being set up.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(7);

/// How long it then waits for calls to leave its addresses.
const ADDRESS_TIMEOUT: Duration = Duration::from_secs(15);

/// The interval between counts of those calls.
const POLL_INTERVAL: Duration = Duration::from_millis(250);

/// How long it keeps forwarding after the last call has left. A leg's new address is committed before
/// the re-INVITE announces it, so the peer uses the old one for a little longer.
const LINGER: Duration = Duration::from_secs(1);

/// How long it then waits for peers to close their connections and for their pending requests to
/// get responses.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(2);
