//! Probes the other members for `reachability`, and acts on the result: it publishes detours,
//! extends the hold on this node's addresses, and moves leadership off a broken path.

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use bytes::Bytes;
use futures::StreamExt;
use futures::stream::FuturesUnordered;
use holdline_model::{NodeAddress, NodeId, mutant};
use tokio::sync::watch;
use tokio::time::{sleep, timeout};
use tracing::{info, warn};

use crate::clock;
use crate::handle::{RaftHandle, RaftShared};
use crate::lease::Liveness;
use crate::membership::CAUGHT_UP;
use crate::network::peers::Lane;
use crate::reachability::{Detours, UNREACHABLE_AFTER};
use crate::wire::PeerReport;

impl RaftHandle {
    /// Returns a watch of the members that have not responded to this node for 1.5 s.
    #[must_use]
    pub fn detours(&self) -> watch::Receiver<Detours> {
        self.shared.detours.subscribe()
    }

    /// Returns whether this node has no lease and has reached no quorum for 1.5 s, or no leader for
    /// longer than an election takes. The time in which this node has just been stalled does not count.
    #[must_use]
    pub fn is_cut_off(&self) -> bool {
        let now = clock::now();
        if self.shared.lease.is_valid(now) {
            return false;
        }
        let stalled = self.shared.evidence().stalls_within(UNREACHABLE_AFTER, now).total;
        self.shared.peers.reachability().is_cut_off(now.checked_sub(stalled).unwrap_or(now))
    }

    /// Returns whether `node` has steadily reached as many voters as this node. A mere preference
    /// must not move leadership to any other node, because it would be moved back.
    #[must_use]
    pub fn is_well_connected(&self, node: NodeId) -> bool {
        self.shared.peers.reachability().is_well_connected(node, clock::now())
    }

    /// Returns the duration of a full lease. The leader's setting applies, once it has granted one.
    #[must_use]
    pub fn lease_duration(&self) -> Duration {
        let granted = self.shared.peers.reachability().full_lease();
        granted.unwrap_or(self.shared.peers.tuning().lease)
    }

    /// Returns for how long no member has reached `node`, as far as this node knows. The time in which
    /// this node was stalled does not count.
    #[must_use]
    pub fn unreachable_for(&self, node: NodeId) -> Duration {
        let now = clock::now();
        let since = self.shared.peers.reachability().unreachable_since(node, now).unwrap_or(now);
        let stalls = self.shared.evidence().stalls(since, now);
        now.saturating_duration_since(since).saturating_sub(stalls.total)
    }

    /// Returns when `node` last responded to a probe, and for how long this node was stalled since. For
    /// this node, it is the last contact with any other.
    #[must_use]
    pub fn heard_at(&self, node: NodeId) -> Option<(Instant, Duration)> {
        let now = clock::now();
        let at = self.shared.peers.reachability().heard_at(node, now)?;
        Some((at, self.shared.evidence().stalls(at, now).total))
    }

    /// Returns this node's response to a probe.
    pub(crate) fn peer_report(&self, now: Instant) -> PeerReport {
        let (term, is_leader) = {
            let seen = self.shared.leadership.borrow();
            (seen.term, seen.is_me)
        };
        self.shared.peers.reachability().report(term, is_leader, now)
    }
}

/// Probes each member until Raft stops or the future is dropped.
pub(crate) async fn probe_members(handle: RaftHandle) {
    let RaftShared { peers, leadership, .. } = &*handle.shared;
    let mut leadership = leadership.clone();
    // Each member has one probe in flight, so that a silent member does not delay the others.
    let mut probes = FuturesUnordered::new();
    let mut in_flight = BTreeSet::from([peers.node()]);
    let mut was_cut_off = false;
    loop {
        let seen = leadership.borrow_and_update().clone();
        let members = seen.members.keys().copied().collect();
        peers.reachability().set_members(&members, &seen.voters, clock::now());
        for (node, address) in seen.members {
            if in_flight.insert(node) {
                probes.push(probe(&handle, node, address));
            }
        }
        publish_detours(&handle.shared);
        let is_member = handle.cluster_id().get().is_some();
        was_cut_off = report_cut_off(is_member && handle.is_cut_off(), was_cut_off);
        tokio::select! {
            Some(node) = probes.next() => {
                in_flight.remove(&node);
            }
            changed = leadership.changed() => if changed.is_err() { return },
            () = sleep(PROBE_INTERVAL) => {}
        }
    }
}

/// Probes one member, and returns `node` when the next probe is due.
async fn probe(handle: &RaftHandle, node: NodeId, address: NodeAddress) -> NodeId {
    let RaftShared { peers, lease, .. } = &*handle.shared;
    let mut client = peers.client(&address, Lane::Control);
    let sent = clock::now();
    let response = timeout(PROBE_TIMEOUT, client.path_probe(peers.envelope(node, Bytes::new())));
    let response = if peers.is_cut(node) { None } else { response.await.ok() };
    if mutant::is("trusts-reset")
        && matches!(response, Some(Err(_)))
        && clock::now() < sent + peers.tuning().heartbeat
        && lease.is_valid(sent)
        && let Some(record) = handle.shared.reader.node(node)
    {
        handle.record_exit(node, record.incarnation);
    }
    if let Some(Ok(report)) = response {
        let now = clock::now();
        peers.reachability().responded(node, report.into_inner(), sent, now);
        let own = handle.peer_report(now);
        let until = peers.reachability().hold_until(&own, now);
        if let Some(until) = until {
            lease.hold_addresses(until, now);
        }
        publish_detours(&handle.shared);
    }
    // Once the lease is about to expire, probe rapidly for as long as the addresses depend on it.
    let renew = peers.tuning().lease_renew;
    let routine = sent + PROBE_INTERVAL;
    sleep((renew / 4).min(PROBE_INTERVAL)).await;
    loop {
        let now = clock::now();
        let overdue = peers.reachability().leader_contact() + (peers.tuning().lease - renew * 2);
        let due = if lease.may_hold_addresses(now) { overdue.min(routine) } else { routine };
        if now >= due {
            return node;
        }
        sleep(due.saturating_duration_since(now)).await;
    }
}

fn publish_detours(shared: &RaftShared) {
    let detours = shared.peers.reachability().detours(clock::now());
    holdline_metrics::members_unreachable().set(u32::try_from(detours.len()).unwrap_or(u32::MAX));
    shared.detours.send_if_modified(|known| {
        for (node, relay) in detours.iter().filter(|(node, relay)| known.get(node) != Some(relay)) {
            let relay = relay.map(|relay| relay.0);
            warn!(event = "peer.unreachable", %node, relay, "this node cannot reach a member");
        }
        for node in known.keys().filter(|node| !detours.contains_key(node)) {
            info!(event = "peer.reachable", %node, "a member is no longer unreachable");
        }
        std::mem::replace(known, detours) != *known
    });
}

/// Logs a change, and returns `is_cut_off`.
fn report_cut_off(is_cut_off: bool, was_cut_off: bool) -> bool {
    match (was_cut_off, is_cut_off) {
        (false, true) => warn!(
            event = "node.cut_off",
            "this node reaches no leader with a quorum and cannot serve calls: check the other \
             nodes and the network between them"
        ),
        (true, false) => info!(event = "node.reconnected", "this node reaches a quorum again"),
        (false, false) | (true, true) => {}
    }
    is_cut_off
}

/// Transfers leadership to a voter that reaches more voters than this leader does, because a node
/// that cannot reach the leader gets no lease. Runs until it is dropped.
pub(crate) async fn avoid_broken_paths(handle: RaftHandle) {
    let mut worse_since = None;
    loop {
        sleep(PROBE_INTERVAL).await;
        let now = clock::now();
        let Some(node) = better_connected(&handle, now) else {
            worse_since = None;
            continue;
        };
        if now < *worse_since.get_or_insert(now) + CONFIRM_AFTER {
            continue;
        }
        worse_since = None;
        info!(
            event = "leader.transferring", %node,
            "transferring leadership to a node that reaches more voters"
        );
        if let Err(error) = handle.transfer_leader(node).await {
            warn!(event = "leader.transfer_failed", %node, %error, "failed to transfer leadership");
        }
    }
}

fn better_connected(handle: &RaftHandle, now: Instant) -> Option<NodeId> {
    if !handle.shared.leadership.borrow().is_me || handle.shared.detours.borrow().is_empty() {
        return None;
    }
    let contacts = handle.contacts();
    let impairments = handle.impairments();
    let status = handle.status();
    let is_eligible = |node| {
        contacts.nodes.get(&node).is_some_and(|contact| contact.verdict == Liveness::Alive)
            && !impairments.contains_key(&node)
            && status.lag.get(&node).is_some_and(|lag| *lag <= CAUGHT_UP)
    };
    handle.shared.peers.reachability().better_connected(now, is_eligible)
}

const PROBE_INTERVAL: Duration = Duration::from_millis(250);
const PROBE_TIMEOUT: Duration = Duration::from_secs(1);

/// How long another voter must be better connected. The nodes notice up to a probe timeout and a
/// reconnect apart that a member has failed or returned, which looks like a broken path meanwhile.
const CONFIRM_AFTER: Duration = Duration::from_secs(2);
