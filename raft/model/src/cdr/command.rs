//! The commands that move cursors, purge CDRs and account for lost ones.

use crate::{CdrId, CdrRange, Millis};
use serde::{Deserialize, Serialize};

/// A change to the CDR bookkeeping.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum CdrCommand {
    /// Changes the cursor of a sink or consumer.
    Cursor(Box<crate::CursorCommand>),
    /// Removes the oldest CDRs.
    Purge(PurgeCdrs),
    /// Records that every member lacks these CDRs, so that the nodes stop waiting for them.
    Lose {
        range: CdrRange,
        /// The proposer's time.
        at: Millis,
    },
    /// Marks the lost ranges that lie within this range as accepted by an operator.
    AcceptLoss(CdrRange),
    /// Activates the pending retention, if its grace period has ended.
    Shorten {
        /// The proposer's cluster clock.
        at: Millis,
    },
    /// Ends the pause in purging that a restore started.
    Resume,
    /// Records that most members have the awaited ranges that lie within this range.
    Loaded(CdrRange),
    /// Makes the lost CDRs within this range awaited, because a copy has been found. Format 2.
    Await(CdrRange),
}

/// Removes all CDRs before a given one.
///
/// The proposer checks the ages of the CDRs. The command includes the state that the decision was
/// based on, and is rejected if that state has changed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PurgeCdrs {
    /// The first CDR to keep. It must not be beyond this log entry.
    pub before: CdrId,
    /// The number of CDRs to remove.
    pub records: u64,
    /// The [`crate::CdrRetention::floor`] that the proposer saw.
    pub floor: CdrId,
    /// The [`crate::CdrRetention::version`] that the proposer saw.
    pub version: u64,
    /// Whether to purge even CDRs that a sink or consumer has not read yet.
    pub forced: bool,
    /// Whether an administrator requested the purge. The nodes then free the space at once.
    pub manual: bool,
    /// The proposer's time.
    pub at: Millis,
}
