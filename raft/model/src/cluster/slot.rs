//! The slot, the unit of ownership. Its replicated record is the only authority on which node
//! handles the slot's calls, and in which epoch.

use serde::{Deserialize, Serialize};

use crate::{Epoch, Millis, NodeId, SlotId};

/// The current and past ownership of a slot.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SlotRecord {
    /// The ID of the slot.
    pub slot: SlotId,
    /// The node that owns the slot in normal operation. That node's virtual IPs move with the slot.
    pub preferred_owner: NodeId,
    /// The node that currently handles the slot's calls.
    pub owner: NodeId,
    /// The current epoch.
    pub epoch: Epoch,
    /// The most recent owners, oldest first and ending with the current one. At most
    /// [`crate::limits::SLOT_HISTORY`].
    pub history: Vec<OwnerSpan>,
    /// The slot's first preferred owner. Calls that arrive at that node's addresses map to its
    /// original slots. This never changes, so retransmissions of an INVITE and its CANCEL reach the
    /// same slot even when preferred owners are reassigned.
    pub origin: NodeId,
}

/// One period of ownership of a slot.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct OwnerSpan {
    pub node: NodeId,
    /// The epoch of this period.
    pub epoch: Epoch,
    /// The time at which the period started.
    pub since: Millis,
    /// The reason why it started.
    pub reason: TransferReason,
}

/// The reason why a slot changed its owner or epoch.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum TransferReason {
    /// The cluster was formed.
    Formed,
    /// The previous owner failed or was partitioned.
    Failure,
    /// The previous owner was drained.
    Drain,
    /// The slot returned to its preferred owner.
    Failback,
    /// The owner restarted.
    Restart,
}

impl TransferReason {
    /// Returns the name used in the API and in metrics.
    #[must_use]
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Formed => "formed",
            Self::Failure => "failure",
            Self::Drain => "drain",
            Self::Failback => "failback",
            Self::Restart => "restart",
        }
    }
}
