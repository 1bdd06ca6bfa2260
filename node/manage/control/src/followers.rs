//! Tasks that copy state from one component of the node to another.

use std::sync::Arc;
use std::time::Duration;

use holdline_cluster::forward::{ForwardPeer, Forwarder};
use holdline_cluster::gossip::{Gossip, NodeLoad};
use holdline_protect::disk::DiskFill;
use holdline_raft::{Detours, Leadership, RaftHandle};
use holdline_runtime::clock::Clock;
use holdline_runtime::pulse::Pulse;
use holdline_runtime::switch_handle::SwitchHandle;
use holdline_storage::StateReader;
use holdline_trust::Revocations;
use tokio::sync::watch;

use crate::health::monitor::LoadHistory;
use crate::services::Services;

/// Beats for as long as Raft's main loop responds.
pub(crate) async fn raft_pulse(raft: RaftHandle, pulse: Pulse) {
    loop {
        raft.ping().await;
        pulse.beat();
        tokio::time::sleep(Duration::from_secs(1)).await;
    }
}

/// Keeps the forwarder's peer list in sync with the Raft membership and the working paths.
pub(crate) async fn forwarding_peers(
    forwarder: Forwarder,
    mut leadership: watch::Receiver<Leadership>,
    mut detours: watch::Receiver<Detours>,
) {
    loop {
        let members = leadership.borrow_and_update().members.clone();
        let unreachable = detours.borrow_and_update().clone();
        let peer = |(node, rpc)| {
            let detour = unreachable.get(&node).copied();
            (node, ForwardPeer { rpc, alive: detour.is_none(), relay: detour.flatten() })
        };
        forwarder.set_peers(&members.into_iter().map(peer).collect());
        let changed = tokio::select! {
            changed = leadership.changed() => changed,
            changed = detours.changed() => changed,
        };
        if changed.is_err() {
            return;
        }
    }
}

/// Publishes this node's load by gossip.
pub(crate) async fn load(
    gossip: Arc<Gossip>,
    raft: RaftHandle,
    services: Services,
    switch: Arc<dyn SwitchHandle>,
    history: Arc<LoadHistory>,
    clock: Clock,
) {
    loop {
        let status = switch.status();
        let media = services.media.current(clock.monotonic());
        let calls = status.active_calls as u64;
        holdline_metrics::calls_active().set(calls as f64);
        gossip.set_load(NodeLoad {
            calls,
            cpu_percent: history.own_cpu_percent(),
            safe: raft.lease().is_safe(),
            full: services.fill.as_ref().is_some_and(|fill| *fill.borrow() >= DiskFill::Protect),
            settled: raft.state().is_settled() && !services.stats.is_behind(),
            media_overloaded: media.is_overloaded,
            audio_overloaded: media.is_audio_overloaded,
            audio_tenants: media.tenants_over_share,
            store_failing: services.recordings.failure().is_some(),
            unacquired: status.unacquired,
            uncommitted_since: status.uncommitted_since,
        });
        tokio::time::sleep(LOAD_INTERVAL).await;
    }
}

/// Revokes the certificates of the nodes that the roster lists as removed.
pub(crate) async fn revocations(revocations: Revocations, state: StateReader, clock: Clock) {
    loop {
        if let Some(cluster) = state.cluster() {
            revocations.follow_roster(&cluster.roster, clock.utc());
        }
        tokio::time::sleep(ROSTER_INTERVAL).await;
    }
}

const LOAD_INTERVAL: Duration = Duration::from_secs(1);
const ROSTER_INTERVAL: Duration = Duration::from_millis(500);
