//! The cursors of sinks, to which the cluster pushes CDRs, and of consumers, which pull them.

use serde::{Deserialize, Serialize};

use crate::{Cdr, CdrId, Millis, Name, NumberPattern};

/// The progress of one sink or consumer through the CDRs.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct CdrCursor {
    pub kind: CursorKind,
    pub name: Name,
    /// Every CDR up to and including this ID has been delivered, or does not match the filter.
    pub position: CdrId,
    /// The time of the last change of `position`, in UTC.
    pub at: Millis,
    /// The log index at which the cursor was created or last moved by an operator. A destination
    /// that stores its own copy of the position discards it when the epoch changes.
    pub epoch: u64,
    /// For a sink, the log index of the newest claim: only its holder may change the cursor. For a
    /// consumer, the run that made the last commit.
    pub fence: u64,
    /// A consumer's filter. That of a sink is in the configuration.
    pub filter: CdrFilter,
    /// The batch that a sink must write next, unchanged.
    pub planned: Option<PlannedBatch>,
    /// The first retained ID after the last purge that removed CDRs which a sink had not read.
    pub missed_before: Option<CdrId>,
}

/// Who moves a cursor.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum CursorKind {
    #[default]
    Consumer,
    Sink,
    /// A sink that is no longer configured. It delays no purge, and resumes if it is configured
    /// again, for example by a rollback.
    RemovedSink,
}

impl CursorKind {
    /// Returns the name used in the API, in messages and in metric labels.
    #[must_use]
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Consumer => "consumer",
            Self::Sink | Self::RemovedSink => "sink",
        }
    }
}

/// The bounds of a batch, committed before it is written so that a repeat has the same name.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PlannedBatch {
    /// The first CDR in the batch.
    pub first: CdrId,
    /// The last CDR examined for the batch.
    pub last: CdrId,
    /// The end of the first CDR's call, in UTC.
    pub date: Millis,
}

/// Selects CDRs. A CDR must match every list that is not empty.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct CdrFilter {
    pub tenants: Vec<Name>,
    pub exclude_tenants: Vec<Name>,
    /// Inbound or outbound trunks.
    pub trunks: Vec<Name>,
    pub callers: Vec<NumberPattern>,
    pub callees: Vec<NumberPattern>,
    pub answered_only: bool,
}

impl CdrFilter {
    /// The maximum length of each list.
    pub const MAX_VALUES: usize = 64;

    #[must_use]
    pub fn matches(&self, cdr: &Cdr) -> bool {
        fn allows<T>(list: &[T], matches: impl Fn(&T) -> bool) -> bool {
            list.is_empty() || list.iter().any(matches)
        }
        allows(&self.tenants, |tenant| *tenant == cdr.tenant)
            && !self.exclude_tenants.contains(&cdr.tenant)
            && allows(&self.trunks, |trunk| {
                *trunk == cdr.trunk_in || Some(trunk) == cdr.trunk_out.as_ref()
            })
            && allows(&self.callers, |pattern| pattern.matches(cdr.caller()))
            && allows(&self.callees, |pattern| pattern.matches(cdr.callee()))
            && (!self.answered_only || cdr.answered_at.is_some())
    }

    /// Returns whether no list is longer than [`Self::MAX_VALUES`].
    #[must_use]
    pub fn is_bounded(&self) -> bool {
        let names = [&self.tenants, &self.exclude_tenants, &self.trunks].map(Vec::len);
        let numbers = [&self.callers, &self.callees].map(Vec::len);
        names.into_iter().chain(numbers).all(|length| length <= Self::MAX_VALUES)
    }
}

/// Where a cursor starts.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum CursorStart {
    /// Before the oldest CDR that is retained.
    Oldest,
    /// After the newest CDR.
    Now,
    /// After this CDR.
    After(CdrId),
}

/// A change to the cursor of the sink or consumer `name`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct CursorCommand {
    pub name: Name,
    pub change: CursorChange,
    /// The proposer's time in UTC.
    pub at: Millis,
}

/// The first three changes apply to a consumer, and the others to a sink.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum CursorChange {
    Create {
        filter: CdrFilter,
        start: CursorStart,
    },
    /// Moves the cursor forward if it is at `from`.
    Commit {
        from: CdrId,
        to: CdrId,
        /// Identifies the client, so that its own repeat succeeds. 0 identifies no client.
        run: u64,
    },
    Remove,
    /// Makes the index of this log entry the fence, which ends every earlier claim.
    Claim,
    Plan {
        fence: u64,
        batch: PlannedBatch,
    },
    /// Records what the destination has. That may be less than before, if it was restored.
    Advance {
        fence: u64,
        to: CdrId,
    },
    /// An operator moves the cursor, which starts a new epoch and ends the claim.
    Seek(CursorStart),
}
