//! The commands that refill buckets and advance their clock.

use crate::{Millis, Name, NodeId};
use serde::{Deserialize, Serialize};

/// Refills the bucket of a class and of its descendants, or all buckets. The bound of rate × time +
/// burst starts again from this point.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ResetLimits {
    /// The class or per-key limit to refill, or `None` for all.
    pub class: Option<Name>,
    /// The proposer's time.
    pub at: Millis,
}

/// Advances the clock of the buckets.
///
/// The leader proposes this while any bucket is not full, so that buckets refill in an idle cluster
/// too. That in turn lets apply bound how far any one entry may advance the clock
/// (`raft/limit/src/clock.rs`).
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LimitTick {
    /// The proposing node.
    pub node: NodeId,
    /// The proposer's time.
    pub at: Millis,
}
