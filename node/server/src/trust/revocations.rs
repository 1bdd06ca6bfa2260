//! Who was removed, and whether the key was exchanged. Asked for every read of
//! every connection, so it is a load or two.
//!
//! A removal counts here some seconds after it was decided: the removed node, which nobody tells, can
//! ask meanwhile, and end by itself.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use arc_swap::ArcSwap;
use holdline_model::{MemberState, Millis, NodeId, Roster};
use holdline_storage::StateReader;
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

use crate::clock::Clock;

/// What ends connections. Clones are the same.
#[derive(Clone, Debug, Default)]
pub(crate) struct Revocations {
    removed: Arc<ArcSwap<BTreeSet<NodeId>>>,
    /// Who has told this node that its own certificate is revoked.
    revoked_by: Arc<watch::Sender<Option<NodeId>>>,
    /// How often one of the cluster's keys was dropped.
    generation: Arc<AtomicU64>,
}

impl Revocations {
    pub(crate) fn is_removed(&self, node: NodeId) -> bool {
        self.removed.load().contains(&node)
    }

    /// Connections that were begun before the last key was dropped have another number.
    pub(super) fn generation(&self) -> u64 {
        self.generation.load(Ordering::Acquire)
    }

    /// Ends all connections: they may have been opened with a key that counts no more.
    pub(super) fn close_all(&self) {
        self.generation.fetch_add(1, Ordering::AcqRel);
    }

    /// Another node has refused this one's certificate: it was removed.
    pub(super) fn set_revoked_by(&self, peer: NodeId) {
        self.revoked_by.send_replace(Some(peer));
    }

    /// Waits until this node hears that its certificate is revoked, and from whom. Cancel-safe.
    pub(crate) async fn revoked(&self) -> NodeId {
        let mut revoked_by = self.revoked_by.subscribe();
        match revoked_by.wait_for(Option::is_some).await.ok().and_then(|peer| *peer) {
            Some(peer) => peer,
            None => std::future::pending().await,
        }
    }

    pub(super) fn follow_roster(&self, roster: &Roster, now: Millis) {
        let grace_ms = Millis::from(GRACE).0;
        let removed = roster
            .entries
            .iter()
            .filter(|it| it.state == MemberState::Removed && it.at.plus_ms(grace_ms) <= now);
        let removed: BTreeSet<NodeId> = removed.map(|entry| entry.node).collect();
        if **self.removed.load() != removed {
            self.removed.store(Arc::new(removed));
        }
    }

    /// Follows the replicated state until `stop` is cancelled.
    pub(crate) async fn follow(self, state: StateReader, clock: Clock, stop: CancellationToken) {
        loop {
            if let Some(cluster) = state.cluster() {
                self.follow_roster(&cluster.roster, clock.now());
            }
            tokio::select! {
                () = stop.cancelled() => return,
                () = tokio::time::sleep(POLL_INTERVAL) => {}
            }
        }
    }
}

const POLL_INTERVAL: Duration = Duration::from_millis(500);

/// How long a removed node may still ask whether it was removed.
const GRACE: Duration = Duration::from_secs(10);

#[cfg(test)]
mod tests {
    use holdline_model::{Name, NodeRole, RosterEntry};

    use super::*;

    #[test]
    fn a_removed_node_is_cut_off_after_a_grace() {
        let entry = |node, state| RosterEntry {
            node: NodeId(node),
            state,
            rpc: ([127, 0, 0, 1], 7060).into(),
            pop: Name::from("a"),
            role: NodeRole::Full,
            manual_promotion: false,
            at: Millis(1_000),
        };
        let entries = vec![entry(4, MemberState::Admitted), entry(5, MemberState::Removed)];
        let roster = Roster { highest: NodeId(5), entries };
        let revocations = Revocations::default();
        revocations.follow_roster(&roster, Millis(10_999));
        assert!(!revocations.is_removed(NodeId(5)));
        revocations.follow_roster(&roster, Millis(11_000));
        assert!(revocations.is_removed(NodeId(5)) && !revocations.is_removed(NodeId(4)));
    }
}
