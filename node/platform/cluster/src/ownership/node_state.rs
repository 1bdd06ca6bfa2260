//! The leader's view of a node, as input to planning.

use holdline_model::{AddressScope, Name, NodeId};

/// The leader's current view of a member.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NodeState {
    /// The member's ID.
    pub node: NodeId,
    /// The PoP that the member runs in.
    pub pop: Name,
    /// How far the member's addresses can move.
    pub address_scope: AddressScope,
    /// The member's liveness.
    pub verdict: Presence,
    /// The member has applied nearly all committed entries, so it could take over immediately.
    pub caught_up: bool,
    /// For how long the member has been alive without interruption, in milliseconds. The time of a
    /// member that has been flapping counts less.
    pub up_for_ms: u64,
    /// The member should own no slots, because it is being drained or its disk is nearly full.
    pub draining: bool,
    /// The member's media relay is overloaded.
    pub media_overloaded: bool,
    /// The member is the leader.
    pub is_leader: bool,
    /// The member is a voter.
    pub voter: bool,
    /// The member may own slots: it is a voter and not a witness.
    pub may_own: bool,
}

/// The liveness of a node.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Presence {
    /// The node renewed its lease recently.
    Alive,
    /// The node is silent, but its lease may still be valid. It must neither lose nor gain slots.
    Suspect,
    /// The node has exited or its lease has expired, so other nodes may take over its slots.
    Dead,
}
