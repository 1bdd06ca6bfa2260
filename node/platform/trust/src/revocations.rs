//! The revocation list: removed nodes, and the key generation. It is checked on every read of every
//! connection, so a check is just two atomic loads.
//!
//! A removal takes effect here after a grace period, during which the removed node can learn of its
//! removal and exit.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use arc_swap::ArcSwap;
use holdline_model::{MemberState, Millis, NodeId, Roster};
use tokio::sync::watch;

/// The revocation list. Clones share it.
#[derive(Clone, Debug, Default)]
pub struct Revocations {
    removed: Arc<ArcSwap<BTreeSet<NodeId>>>,
    /// The node that reported this node's own certificate as revoked.
    revoked_by: Arc<watch::Sender<Option<NodeId>>>,
    /// Incremented whenever an old cluster key is dropped.
    generation: Arc<AtomicU64>,
}

impl Revocations {
    pub(crate) fn is_removed(&self, node: NodeId) -> bool {
        self.removed.load().contains(&node)
    }

    /// Returns the key generation. Connections opened in an earlier generation must close.
    pub(crate) fn generation(&self) -> u64 {
        self.generation.load(Ordering::Acquire)
    }

    /// Closes all connections, because they may have been authenticated with a key that is no
    /// longer accepted.
    pub(crate) fn close_all(&self) {
        self.generation.fetch_add(1, Ordering::AcqRel);
    }

    /// Records that `peer` rejected this node's certificate as revoked.
    pub(crate) fn set_revoked_by(&self, peer: NodeId) {
        self.revoked_by.send_replace(Some(peer));
    }

    /// Waits until a peer reports this node's certificate as revoked, and returns that peer.
    /// Cancel-safe.
    pub async fn revoked(&self) -> NodeId {
        let mut revoked_by = self.revoked_by.subscribe();
        match revoked_by.wait_for(Option::is_some).await.ok().and_then(|peer| *peer) {
            Some(peer) => peer,
            None => std::future::pending().await,
        }
    }

    /// Revokes the removed nodes whose grace period has ended at the date `now`.
    pub fn follow_roster(&self, roster: &Roster, now: Millis) {
        let grace_ms = Millis::from(GRACE).0;
        // The date can step in either direction, which must neither prolong nor repeat the grace.
        let removed = roster.entries.iter().filter(|member| {
            member.state == MemberState::Removed
                && (member.at.0.abs_diff(now.0) >= grace_ms || self.is_removed(member.node))
        });
        let removed: BTreeSet<NodeId> = removed.map(|entry| entry.node).collect();
        if **self.removed.load() != removed {
            self.removed.store(Arc::new(removed));
        }
    }
}

/// How long a removed node may stay connected, so that it can learn of its removal.
const GRACE: Duration = Duration::from_secs(10);

#[cfg(test)]
mod tests {
    use holdline_model::{Name, NodeRole, RosterEntry};

    use super::*;

    #[test]
    fn a_removed_node_is_revoked_after_a_grace_period() {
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
