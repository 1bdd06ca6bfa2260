//! Moving slots between nodes after a failure, for a drain, or for a failback. The leader proposes
//! one log entry, however many calls the slots contain.

use serde::{Deserialize, Serialize};

use crate::record::TransferReason;
use crate::{Epoch, Millis, NodeId, SlotId};

/// Moves slots to new owners. A move takes effect only if the slot is still in the epoch that the
/// leader saw, so a duplicate or late command has no effect.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct TransferSlots {
    /// The slots and their new owners.
    pub moves: Vec<SlotMove>,
    /// The reason for the moves.
    pub reason: TransferReason,
    /// The proposer's time.
    pub at: Millis,
}

/// The move of one slot.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SlotMove {
    /// The slot to move.
    pub slot: SlotId,
    /// The epoch that the leader saw.
    pub expected: Epoch,
    /// The new owner.
    pub to: NodeId,
}
