//! The roster: the node IDs assigned so far, and administrators' decisions about them. It is part
//! of the cluster record. Only the Raft membership determines which nodes vote.

use serde::{Deserialize, Serialize};

use crate::{Millis, Name, NodeAddress, NodeId, NodeRole, limits};

/// The node IDs that have been assigned.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Roster {
    /// The highest ID ever assigned. New nodes get higher IDs.
    pub highest: NodeId,
    /// The joined, expected and removed nodes, sorted by ID. At [`crate::limits::MAX_ROSTER`]
    /// entries, the removed node with the lowest ID is dropped for a new entry.
    pub entries: Vec<RosterEntry>,
}

/// A node that has joined, is expected to join, or was removed.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RosterEntry {
    /// The ID of the node.
    pub node: NodeId,
    /// The membership state.
    pub state: MemberState,
    /// The address for RPCs from other nodes.
    pub rpc: NodeAddress,
    /// The node's PoP.
    pub pop: Name,
    /// The node's role.
    pub role: NodeRole,
    /// Whether the node stays a learner until an administrator promotes it.
    pub manual_promotion: bool,
    /// The time at which the entry last changed.
    pub at: Millis,
}

/// The membership state of a node in the roster.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum MemberState {
    /// An administrator has announced the node, but it has not joined yet.
    Expected,
    /// The node has joined.
    Admitted,
    /// The node was removed permanently.
    Removed,
}

impl Roster {
    /// Returns a node's entry. The initial members have none until they are changed or removed.
    #[must_use]
    pub fn entry(&self, node: NodeId) -> Option<&RosterEntry> {
        self.entries.iter().find(|entry| entry.node == node)
    }

    /// Returns the entry with this RPC address, ignoring removed nodes.
    #[must_use]
    pub fn at_address(&self, rpc: &NodeAddress) -> Option<&RosterEntry> {
        let present = self.entries.iter().filter(|entry| entry.state != MemberState::Removed);
        present.into_iter().find(|entry| entry.rpc == *rpc)
    }

    /// Returns whether a node needs manual promotion to become a voter.
    #[must_use]
    pub fn needs_manual_promotion(&self, node: NodeId) -> bool {
        self.entry(node).is_some_and(|entry| entry.manual_promotion)
    }

    /// Returns whether a node has joined or is expected, and has not been removed.
    #[must_use]
    pub fn is_present(&self, node: NodeId) -> bool {
        self.entry(node).is_some_and(|entry| entry.state != MemberState::Removed)
    }

    /// Returns the time at which a node was removed, if it was.
    #[must_use]
    pub fn removed_at(&self, node: NodeId) -> Option<Millis> {
        let entry = self.entry(node)?;
        (entry.state == MemberState::Removed).then_some(entry.at)
    }

    /// Adds or replaces an entry. Returns `false` if the roster is full.
    pub fn put(&mut self, entry: RosterEntry) -> bool {
        self.highest = self.highest.max(entry.node);
        if let Some(known) = self.entries.iter_mut().find(|known| known.node == entry.node) {
            *known = entry;
            return true;
        }
        if self.entries.len() >= limits::MAX_ROSTER {
            let removed = |entry: &RosterEntry| entry.state == MemberState::Removed;
            let Some(oldest) = self.entries.iter().position(removed) else { return false };
            self.entries.remove(oldest);
        }
        let place = self.entries.partition_point(|known| known.node < entry.node);
        self.entries.insert(place, entry);
        true
    }
}
