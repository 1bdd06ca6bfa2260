//! This node's own status. It comes from memory, so that a probe never waits for the disk or the
//! network.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use holdline_cluster::gossip::ClusterView;
use holdline_model::CdrRange;
use holdline_protect::disk::DiskFill;
use holdline_raft::{Impairment, Role};
use holdline_runtime::Replica;
use holdline_runtime::active_config::ActiveConfig;
use holdline_runtime::pulse::Pulses;
use holdline_runtime::switch_handle::OwnershipProgress;
use holdline_storage::DataDir;
use tokio::sync::watch;

use super::apply_watch::ApplyWatch;
use super::failback_watch::FailbackWatch;
use super::listeners::Listeners;
use super::presence::Presence;
use crate::health::rules::cdr_copies;
use crate::health::rules::readiness::Readiness;
use crate::health::status::LocalStatus;

/// Reports whether this node is running and ready.
#[derive(Debug)]
pub struct NodeMonitor {
    pub(crate) replica: Replica,
    pub(crate) config: watch::Receiver<Arc<ActiveConfig>>,
    pub(crate) view: watch::Receiver<ClusterView>,
    pub(crate) progress: watch::Receiver<OwnershipProgress>,
    pub(crate) listeners: Arc<Listeners>,
    /// Set once the host names of the trunks have been looked up.
    pub(crate) names_looked_up: Arc<AtomicBool>,
    pub(crate) data_dir: Arc<DataDir>,
    pub(crate) min_free_bytes: u64,
    pub(crate) fill: Option<watch::Receiver<DiskFill>>,
    pub(crate) stopping: watch::Receiver<bool>,
    pub(crate) pulses: Pulses,
    pub(crate) readiness: Readiness,
    pub(crate) apply: ApplyWatch,
    pub(crate) failback: FailbackWatch,
}

impl NodeMonitor {
    /// Returns the name of a loop of this node that has stopped running, if there is one.
    pub fn stalled(&self) -> Option<&'static str> {
        self.pulses.stalled(self.replica.clock.monotonic())
    }

    pub fn status(&self) -> LocalStatus {
        let Replica { raft, state, clock, .. } = &self.replica;
        let me = self.replica.node;
        let status = raft.status();
        let progress = *self.progress.borrow();
        let committed = status.committed.unwrap_or(0);
        let slots = state.slots();
        let owned = slots.iter().filter(|slot| slot.owner == me).count();
        let away = slots.iter().filter(|slot| slot.preferred_owner == me && slot.owner != me);
        let slots_away = away.count();
        let safe = raft.lease().is_safe() && !status.changing.contains(&me);
        let now = clock.monotonic();
        // The leader watches the other nodes, but none watches the leader. It may be the only node.
        let is_stalled = self.apply.observe(now, status.applied.unwrap_or(0), committed)
            && status.leader == Some(me);
        let impairment = raft.impairments().get(&me).copied();
        let local = LocalStatus {
            node: me,
            leader: status.leader,
            term: status.term,
            formed: state.cluster().is_some(),
            configured: self.config.borrow().version > 0,
            founding_problems: raft.founding_problems(),
            first_index: raft.first_index(),
            takes_part: raft.participates(),
            votes: status.voters.contains(&me),
            safe,
            lease_held: raft.lease().is_valid(now),
            is_ready: false,
            impairment: impairment.or(is_stalled.then_some(Impairment::ApplyStalled)),
            applied_index: raft.applied_index().unwrap_or(0),
            apply_lag: committed.saturating_sub(status.applied.unwrap_or(0)),
            disk_free_bytes: self.data_dir.free_bytes().ok(),
            disk_min_free_bytes: self.min_free_bytes,
            disk_protected: self
                .fill
                .as_ref()
                .is_some_and(|fill| *fill.borrow() >= DiskFill::Protect),
            log_writable: status.role != Role::Stopped,
            cdrs_to_fetch: self.cdrs_to_fetch(),
            slots_owned: progress.slots,
            slots_recovering: progress.recovering,
            slots_away,
            is_failback_deferred: self.failback.observe(now, safe && slots_away > 0),
            // The reconciler's progress lags behind the state and the lease, so check both.
            sip_open: progress.is_live && progress.slots == owned && self.listeners.are_open(me),
            names_looked_up: self.names_looked_up.load(Ordering::Relaxed),
            addresses_missing: progress.addresses_missing,
            addresses_elsewhere: progress.addresses_elsewhere,
            draining: state.node(me).is_some_and(|record| record.draining),
            stopping: *self.stopping.borrow(),
        };
        let is_ready = self.readiness.update(now, &local, raft.lease().may_hold_addresses(now));
        LocalStatus { is_ready, ..local }
    }

    fn cdrs_to_fetch(&self) -> Option<CdrRange> {
        let gaps = Some(self.replica.state.cdr_gaps()).filter(|gaps| !gaps.is_empty())?;
        let presence = Presence::read(&self.replica, &self.view);
        cdr_copies::to_fetch(&gaps, &self.replica.raft.cdr_copies(), |node| presence.is_alive(node))
    }
}
