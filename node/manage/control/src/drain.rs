//! The first step of a graceful shutdown: moves this node's slots to the other nodes, so that they
//! need not detect a failure. If its addresses cannot follow, it keeps forwarding until the new
//! owners have moved the calls to their own addresses.

use std::collections::BTreeSet;
use std::fmt;
use std::net::SocketAddr;
use std::ops::ControlFlow;
use std::time::Duration;

use holdline_api::{StayingLegView, StayingReason};
use holdline_cluster::ownership::SlotTable;
use holdline_model::{CallRecord, Command, LegRecord, NodeId, Relocation, SetDraining};
use holdline_raft::RaftHandle;
use holdline_runtime::NodeRuntime;
use holdline_runtime::switch_handle::SwitchHandle;
use holdline_runtime::table::SharedTable;
use holdline_storage::{StateError, StateReader};
use tokio::time::{Instant, sleep, timeout};
use tracing::{info, warn};

/// Drains the slots, the addresses and then the connections. The drain is skipped in a single-node
/// cluster, and times out without a quorum.
pub async fn drain(
    runtime: &NodeRuntime,
    raft: &RaftHandle,
    table: &SharedTable,
    switch: &dyn SwitchHandle,
) {
    if raft.leadership().borrow().members.len() < 2 {
        return;
    }
    let mut calls = CallsAtAddress::default();
    let has_drained = tokio::select! {
        () = drain_slots(runtime, raft, table, switch) => true,
        () = wait_for_streams(runtime, raft) => false,
    };
    if !has_drained {
        warn!(
            event = "node.drain_timed_out",
            "drain timed out; the other nodes will take over the remaining slots"
        );
    } else if timeout(ADDRESS_TIMEOUT, drain_addresses(runtime, raft, &mut calls)).await.is_err() {
        warn!(
            event = "node.drain_timed_out", %calls,
            "drain timed out with calls that could not be moved; they may lose their audio or their \
             hang-up; next time, run `holdline node drain --wait` first"
        );
    }
    // Keep forwarding until the network has followed the virtual IPs.
    sleep(runtime.config.sip.virtual_ip.overlap()).await;
    switch.wind_down(RESPONSE_TIMEOUT).await;
}

async fn drain_slots(
    runtime: &NodeRuntime,
    raft: &RaftHandle,
    table: &SharedTable,
    switch: &dyn SwitchHandle,
) {
    let node = runtime.config.node.id;
    let at = runtime.clock.utc();
    let mut progress = switch.progress();
    if progress.borrow().slots == 0 && table.load().addresses_of(node).is_empty() {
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

/// Returns when the slots should have moved. The leader keeps them here while there are streams.
async fn wait_for_streams(runtime: &NodeRuntime, raft: &RaftHandle) {
    let began = Instant::now();
    let mut waited_at = began;
    while waited_at.elapsed() < DRAIN_TIMEOUT {
        sleep(STREAM_POLL_INTERVAL).await;
        // Without a leader, no stream stays open for long, and none is recorded as ended.
        if began.elapsed() < runtime.config.cluster.drain_timeout
            && raft.leadership().borrow().leader.is_some()
            && let Some(calls) = count_calls(runtime, raft).await.filter(|calls| calls.has_stream)
        {
            if waited_at == began {
                info!(event = "node.draining", %calls, "waiting for the calls with a stream to end");
            }
            waited_at = Instant::now();
        }
    }
}

async fn count_calls(runtime: &NodeRuntime, raft: &RaftHandle) -> Option<CallsAtAddress> {
    let state = raft.state();
    let me = runtime.config.node.id;
    holdline_raft::offload(&runtime.tasks, move || calls_at_address(&state, me)).await.ok()?.ok()
}

/// Waits until no call uses an address that stayed with this node. `last` receives the last calls that did.
async fn drain_addresses(runtime: &NodeRuntime, raft: &RaftHandle, last: &mut CallsAtAddress) {
    while let Some(calls) = count_calls(runtime, raft).await.filter(|calls| calls.count > 0) {
        *last = calls;
        sleep(POLL_INTERVAL).await;
    }
    if last.count > 0 {
        sleep(LINGER).await;
    }
}

/// The active calls, of any owner, that use an address of a draining node.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct CallsAtAddress {
    /// The number of calls.
    pub count: usize,
    /// Their first legs there, at most 20.
    pub legs: Vec<StayingLegView>,
    /// Whether these calls have streams, and keep the node's slots from moving.
    pub has_stream: bool,
}

impl fmt::Display for CallsAtAddress {
    /// Writes the number of calls, and their first few legs.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&holdline_model::counted(self.count, "call"))?;
        for (place, leg) in self.legs.iter().take(MAX_SHOWN_LEGS).enumerate() {
            let separator = if place == 0 { ':' } else { ',' };
            write!(f, "{separator} {leg}")?;
        }
        f.write_str(if self.legs.len() > MAX_SHOWN_LEGS { ", and more" } else { "" })
    }
}

/// Finds the calls that use an address that `node` holds: while it has slots, only those with a stream.
/// Reads all calls, unless it holds none.
pub(crate) fn calls_at_address(
    state: &StateReader,
    node: NodeId,
) -> Result<CallsAtAddress, StateError> {
    let slots = state.slots();
    let addresses = SlotTable::new(&slots, &state.nodes()).addresses_of(node);
    let mut found = CallsAtAddress::default();
    let has_slots = slots.iter().any(|record| record.owner == node);
    for record in slots.iter().filter(|_| !addresses.is_empty()) {
        state.for_each_call(record.slot, |call| {
            let staying = staying_legs(&call, &addresses, has_slots);
            found.has_stream |= has_slots && !staying.is_empty();
            found.count += usize::from(!staying.is_empty());
            let room = MAX_NAMED_LEGS - found.legs.len();
            found.legs.extend(staying.into_iter().take(room));
            ControlFlow::Continue(())
        })?;
    }
    Ok(found)
}

/// Returns whether a call has a stream that runs on the node that holds one of `addresses`.
pub(crate) fn has_stream_at(call: &CallRecord, addresses: &BTreeSet<SocketAddr>) -> bool {
    call.end.is_none()
        && call.media.as_deref().is_some_and(|media| addresses.contains(&media.anchor))
        && !call.streams().is_empty()
}

/// Returns the legs of a call that use one of `addresses` for signaling or, if none does, for media.
fn staying_legs(
    call: &CallRecord,
    addresses: &BTreeSet<SocketAddr>,
    is_only_for_streams: bool,
) -> Vec<StayingLegView> {
    let legs = || call.legs.iter().filter(|leg| call.end.is_none() && !leg.is_leaving());
    let flow = |leg: &LegRecord| match (&leg.dialog, call.target(leg.id)) {
        (Some(dialog), _) => dialog.flow,
        (None, Some(target)) => target.flow,
        (None, None) => call.admission.flow,
    };
    let describe = |leg: &LegRecord, reason: StayingReason| {
        let user = call.user_of(leg.id).map(|user| user.as_str().to_owned());
        let party = user.or_else(|| call.trunk_of(leg.id).map(ToString::to_string));
        StayingLegView {
            call: call.call,
            party: party.unwrap_or_default(),
            peer: flow(leg).peer,
            reason,
        }
    };
    if is_only_for_streams {
        let streams = if has_stream_at(call, addresses) { call.streams() } else { Vec::new() };
        let streamed = legs().filter(|leg| streams.iter().any(|stream| stream.leg == leg.id));
        return streamed.map(|leg| describe(leg, StayingReason::Stream)).collect();
    }
    let is_there = |leg: &&LegRecord| {
        leg.local_addresses().chain([flow(leg).local]).any(|local| addresses.contains(&local))
    };
    let staying: Vec<_> = legs().filter(is_there).map(|leg| describe(leg, reason(leg))).collect();
    let media = call.media.as_deref();
    let is_relayed_there =
        media.is_some_and(|media| media.anchors().any(|anchor| addresses.contains(&anchor)));
    if staying.is_empty() && is_relayed_there {
        return legs().map(|leg| describe(leg, StayingReason::Media)).collect();
    }
    staying
}

/// Returns why a leg's signaling has not left.
fn reason(leg: &LegRecord) -> StayingReason {
    match leg.relocation {
        _ if leg.dialog.is_none() => StayingReason::Ringing,
        Relocation::Pending => StayingReason::Moving,
        Relocation::Rejected => StayingReason::Rejected,
        Relocation::None | Relocation::Moved | Relocation::Announced | Relocation::Unreachable => {
            StayingReason::Unreachable
        }
    }
}

/// How many of those legs are named.
const MAX_NAMED_LEGS: usize = 20;

/// How many of them fit in a message.
const MAX_SHOWN_LEGS: usize = 4;

/// How long a stopping node without streams waits for its slots to move. A move may itself wait for
/// calls that are being set up.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(7);

/// How long it then waits for calls to leave its addresses.
const ADDRESS_TIMEOUT: Duration = Duration::from_secs(15);

/// The interval between counts of those calls.
const POLL_INTERVAL: Duration = Duration::from_millis(250);
const STREAM_POLL_INTERVAL: Duration = Duration::from_secs(1);

/// How long it keeps forwarding after the last call has left or ended. The last ACK or BYE follows the
/// commit, and may have to be retransmitted.
const LINGER: Duration = Duration::from_secs(1);

/// How long it then waits for peers to close their connections and for their pending requests to
/// get responses.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(2);
