//! The number table: the telephone numbers (DIDs) that tenants own, and where calls to them go.
//!
//! The table is stored as immutable pages and one index that lists them in order. A change stages
//! its new pages, which has no effect, and then replaces the index in one entry. Numbers are never
//! used as keys, because keys are not encrypted at rest.
//!
//! A change to one number stages a page or two, and its entry names only those. What grows with the
//! table is a copy of the index, which has one ID for about 500 numbers.
//!
//! Invariant: every page of the index is stored, and no two entries overlap. The proposer
//! establishes the latter against one version of the index, and the change applies only to that
//! version.

mod entry;
mod table;

use std::ops::Range;

use serde::{Deserialize, Serialize};

use crate::{Keyed, Keyspace, Millis};

pub use entry::{InvalidNumber, NumberEntry, NumberRange, NumberTarget, PhoneNumber};
pub use table::{ForwardingLoop, NumberEdit, NumberPage, NumberTable, ResolvedTarget};

/// Identifies a page by the change that staged it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct PageId {
    /// The random ID of the change.
    pub change: u64,
    /// The position among the pages that the change staged.
    pub index: u32,
}

/// The pages of the active table, stored under the empty key.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct NumberIndex {
    /// Counts the changes. It is 0 before the first.
    pub version: u64,
    /// The change that created this version.
    pub change: u64,
    /// The pages, in ascending order of their numbers.
    pub pages: Vec<PageId>,
}

/// The next [`NumberIndex`], in terms of the present one.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct NumberActivation {
    /// The new version.
    pub version: u64,
    /// The change that has staged the new pages.
    pub change: u64,
    /// The pages, in ascending order of their numbers.
    pub pages: Vec<PageRun>,
}

/// Consecutive pages of a new version.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum PageRun {
    /// The pages at these positions of the present index.
    Kept(Range<usize>),
    /// The staged page with this [`PageId::index`].
    Staged(u32),
}

/// A change that has staged pages and is not yet active, stored under its ID.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct StagedNumbers {
    /// The ID of the change.
    pub change: u64,
    /// The number of pages staged so far.
    pub pages: u32,
    /// The time of the last page or claim.
    pub touched_at: Millis,
    /// Whether it has asked to go next, with [`NumberCommand::Claim`].
    pub is_claimed: bool,
}

/// A change to the stored number table. Every variant is idempotent.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum NumberCommand {
    /// Stores the next page of a change.
    Stage {
        /// The ID of the page.
        id: PageId,
        /// Its entries.
        page: NumberPage,
        /// The proposer's time.
        at: Millis,
    },
    /// Replaces the index if it is the one before this version, and removes the unused pages.
    Activate(NumberActivation),
    /// Removes the staged pages of a change.
    Discard {
        /// The ID of the change.
        change: u64,
    },
    /// Asks the proposers of small changes to wait for a staged one. An import takes longer to plan
    /// than they take to commit, so it could otherwise lose to them for ever.
    Claim {
        /// The ID of the change.
        change: u64,
        /// The proposer's time.
        at: Millis,
    },
}

impl PageId {
    /// Returns the storage key of the page.
    #[must_use]
    pub fn key(self) -> Vec<u8> {
        [&self.change.to_be_bytes()[..], &self.index.to_be_bytes()].concat()
    }
}

impl NumberActivation {
    /// Describes `next`, which the change with this ID has derived from `present`.
    #[must_use]
    pub fn new(change: u64, present: &NumberTable, next: &NumberTable) -> Self {
        let mut kept = present.pages().iter().map(|(id, _)| id);
        let mut position = 0;
        let mut pages = Vec::new();
        for (id, _) in next.pages() {
            if id.change == change {
                pages.push(PageRun::Staged(id.index));
                continue;
            }
            position += kept.position(|old| old == id).unwrap_or_default();
            match pages.last_mut() {
                Some(PageRun::Kept(run)) if run.end == position => run.end += 1,
                Some(_) | None => pages.push(PageRun::Kept(position..position + 1)),
            }
            position += 1;
        }
        Self { version: next.version(), change, pages }
    }
}

impl StagedNumbers {
    /// Returns whether the proposer has stopped without activating or discarding the change.
    #[must_use]
    pub fn is_abandoned(&self, now: Millis) -> bool {
        now.since(self.touched_at) >= crate::limits::STAGED_IDLE_MS
    }

    /// Returns whether small changes are to wait for this one.
    #[must_use]
    pub fn goes_first(&self, now: Millis) -> bool {
        self.is_claimed && now.since(self.touched_at) < CLAIM_MS
    }
}

impl Keyed for NumberIndex {
    const KEYSPACE: Keyspace = Keyspace::NumberIndex;
}

impl Keyed for NumberPage {
    const KEYSPACE: Keyspace = Keyspace::NumberPages;
}

impl Keyed for StagedNumbers {
    const KEYSPACE: Keyspace = Keyspace::StagedNumbers;
}

/// The maximum number of entries. A range counts as one.
pub const MAX_ENTRIES: usize = 1 << 20;

/// The maximum number of pages in the index, and of staged pages.
pub const MAX_PAGES: usize = 16 << 10;

/// The maximum number of changes that have staged pages at the same time.
pub const MAX_STAGED_CHANGES: usize = 64;

/// The maximum number of times that a call is forwarded from one number of the table to another.
pub const MAX_FORWARDS: usize = 5;

/// How long a claim lasts without progress, which bounds the wait for a proposer that has died.
const CLAIM_MS: u64 = 10_000;

/// The maximum number of targets of one entry, and of the targets that a call to a number tries.
pub const MAX_NUMBER_TARGETS: usize = 8;

/// The maximum length of the targets of one entry, as a file has them.
pub const MAX_TARGETS_BYTES: usize = 512;

#[cfg(test)]
mod tests;
