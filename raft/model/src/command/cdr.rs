//! Commands that move the cursors of CDR sinks and purge old CDRs.

use serde::{Deserialize, Serialize};

use crate::{CdrId, CdrRange, Millis, Name};

/// A change to the CDR bookkeeping.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum CdrCommand {
    /// Moves or removes the cursor of a sink.
    Cursor(CdrCursor),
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
}

/// The new cursor of a sink, an external consumer of CDRs.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct CdrCursor {
    /// The name of the sink, at most [`crate::limits::MAX_NAME_BYTES`].
    pub sink: Name,
    /// The last CDR that the sink has processed. `None` removes the sink.
    pub cursor: Option<CdrId>,
    /// The proposer's time.
    pub at: Millis,
}

/// Removes all CDRs before a given one.
///
/// The proposer checks the ages of the CDRs. The command includes the state that the decision was
/// based on, and is rejected if that state has changed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PurgeCdrs {
    /// The first CDR to keep. It must not be beyond this log entry.
    pub before: CdrId,
    /// The number of CDRs to remove, at most [`crate::limits::PURGE_LIMIT`].
    pub records: u32,
    /// The [`crate::CdrRetention::floor`] that the proposer saw.
    pub floor: CdrId,
    /// The [`crate::CdrRetention::version`] that the proposer saw.
    pub version: u64,
    /// Whether to purge even CDRs that a sink has not processed yet.
    pub forced: bool,
    /// The proposer's time.
    pub at: Millis,
}
