//! The cursors of sinks, to which the cluster pushes CDRs, and of consumers, which pull them.

use serde::{Deserialize, Serialize};

use crate::{Cdr, CdrId, CdrRange, Millis, Name, NumberPattern};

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
    /// The CDRs up to `position` that a sink's destination has rejected.
    pub quarantine: Quarantine,
}

impl CdrCursor {
    /// Returns the position after which only a forced purge removes CDRs.
    #[must_use]
    pub fn holds_after(&self) -> CdrId {
        let oldest = self.quarantine.ranges.first();
        oldest.map_or(self.position, |range| range.before().min(self.position))
    }
}

/// The CDRs that a sink has passed because its destination rejected them.
///
/// It is bounded, but never full: a full one would stop the sink for all tenants. Beyond the bound,
/// the two closest ranges are merged, so a replay also repeats the delivered CDRs between them.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Quarantine {
    /// Sorted and disjoint. At most [`Self::MAX_RANGES`].
    pub ranges: Vec<CdrRange>,
    /// Where the replay that an operator has requested continues.
    pub replay_from: Option<CdrId>,
    /// The [`RejectedCdr::reason`] of the latest rejection.
    pub reason: String,
}

impl Quarantine {
    pub const MAX_RANGES: usize = 256;

    /// Adds a CDR that is newer than all in the quarantine.
    pub fn add(&mut self, id: CdrId) {
        self.ranges.push(CdrRange::of(id));
        self.settle();
    }

    /// Removes the CDRs in a range, and returns whether there were any.
    pub fn remove(&mut self, range: CdrRange) -> bool {
        let had_any = self.ranges.iter().any(|own| own.intersection(range).is_some());
        self.ranges = CdrRange::subtract(&self.ranges, [range]);
        self.settle();
        had_any
    }

    /// Returns the CDRs that the replay sends next.
    #[must_use]
    pub fn next_replay(&self) -> Option<CdrRange> {
        let rest = CdrRange::starting_at(self.replay_from?);
        self.ranges.iter().find_map(|range| range.intersection(rest))
    }

    /// Describes each range as an ID, or as `FIRST to LAST`.
    pub fn ids(&self) -> impl Iterator<Item = String> {
        self.ranges.iter().map(|range| match *range == CdrRange::of(range.from) {
            true => range.from.to_string(),
            false => format!("{} to {}", range.from, CdrRange::starting_at(range.to).before()),
        })
    }

    /// Restores the bound after one range was added or split, and ends a replay that is complete.
    fn settle(&mut self) {
        if self.ranges.len() > Self::MAX_RANGES {
            let neighbors = self.ranges.iter().zip(self.ranges.iter().skip(1));
            let gaps = neighbors.map(|(one, next)| next.from.index.saturating_sub(one.to.index));
            let closest = gaps.enumerate().min_by_key(|(_, gap)| *gap).map_or(0, |(at, _)| at);
            let from = self.ranges.remove(closest).from;
            if let Some(next) = self.ranges.get_mut(closest) {
                next.from = from;
            }
        }
        if self.next_replay().is_none() {
            self.replay_from = None;
        }
        if self.ranges.is_empty() {
            self.reason.clear();
        }
    }
}

/// A CDR that a destination has rejected.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RejectedCdr {
    pub id: CdrId,
    /// The destination's error, without phone numbers. At most [`Self::MAX_REASON_BYTES`] are kept.
    pub reason: String,
}

impl RejectedCdr {
    pub const MAX_REASON_BYTES: usize = 300;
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
    /// Moves the cursor to a rejected CDR, and adds that to the quarantine.
    Quarantine {
        fence: u64,
        rejected: RejectedCdr,
    },
    /// An operator has each quarantined CDR sent once more.
    Replay,
    /// Records that the destination has the CDRs in `range`, other than `rejected`, which is the last.
    Replayed {
        fence: u64,
        range: CdrRange,
        rejected: Option<RejectedCdr>,
    },
    /// An operator empties the quarantine.
    Discard,
}
