//! All calls of the group in memory, encoded, and the order in which their tombstones expire. Table
//! `calls` is read only to load them.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound;

use bytes::Bytes;
use holdline_model::{CallId, CallRecord, Millis, Phase, SlotId};

use crate::tables::calls::CallCounts;

/// An encoded call, with the fields that are needed without decoding it.
#[derive(Clone, Debug)]
pub(super) struct StoredCall {
    /// It owns an allocation of exactly its size, which the call's owner shares.
    pub(super) bytes: Bytes,
    phase: Phase,
    pub(super) tombstone: Option<Tombstone>,
}

#[derive(Clone, Copy, Debug)]
pub(super) struct Tombstone {
    expires_at: Millis,
    /// The log index of the call's CDR.
    pub(super) ended_at_index: u64,
    pub(super) has_funds: bool,
}

impl StoredCall {
    /// `bytes` must be the encoding of `record`.
    pub(super) fn new(record: &CallRecord, bytes: Bytes) -> Self {
        let end = record.end.as_ref().filter(|_| record.phase == Phase::Finished);
        let tombstone = end.zip(record.expires_at()).map(|(end, expires_at)| Tombstone {
            expires_at,
            ended_at_index: end.cdr.index,
            has_funds: record.funds.is_some(),
        });
        Self { bytes, phase: record.phase, tombstone }
    }

    fn expires_at(&self) -> Option<Millis> {
        self.tombstone.map(|tombstone| tombstone.expires_at)
    }
}

/// Tombstones by expiry time.
#[derive(Debug, Default)]
struct ExpiryOrder(BTreeSet<(Millis, CallId)>);

impl ExpiryOrder {
    fn update(&mut self, call: CallId, before: Option<Millis>, after: Option<Millis>) {
        if let Some(at) = before {
            self.0.remove(&(at, call));
        }
        self.0.extend(after.map(|at| (at, call)));
    }

    fn first_due(&self, up_to: Millis) -> Option<(Millis, CallId)> {
        self.0.first().copied().filter(|(at, _)| *at <= up_to)
    }
}

/// The calls as of the last commit.
#[derive(Debug, Default)]
pub(super) struct CallTable {
    calls: BTreeMap<CallId, StoredCall>,
    expiry: ExpiryOrder,
    counts: BTreeMap<SlotId, CallCounts>,
    pinned: Option<PinnedCalls>,
}

/// What it takes to read the calls as they were at one commit, while later commits change them.
#[derive(Debug, Default)]
struct PinnedCalls {
    /// The reader has passed all calls up to this one.
    passed: Option<CallId>,
    /// The earlier versions of the calls that changed before the reader passed them. `None` for a new
    /// call.
    earlier: BTreeMap<CallId, Option<Bytes>>,
}

impl CallTable {
    pub(super) fn get(&self, call: CallId) -> Option<&StoredCall> {
        self.calls.get(&call)
    }

    /// Stores a call, or removes it if `stored` is `None`. Returns whether it was present.
    pub(super) fn set(&mut self, call: CallId, stored: Option<StoredCall>) -> bool {
        let expires_at = stored.as_ref().and_then(StoredCall::expires_at);
        let counts = self.counts.entry(call.slot).or_default();
        let old = match stored {
            Some(stored) => {
                *counts.of(stored.phase) += 1;
                self.calls.insert(call, stored)
            }
            None => self.calls.remove(&call),
        };
        if let Some(old) = &old {
            *counts.of(old.phase) -= 1;
        }
        self.expiry.update(call, old.as_ref().and_then(StoredCall::expires_at), expires_at);
        if let Some(pinned) = self.pinned.as_mut().filter(|pinned| pinned.passed < Some(call)) {
            pinned.earlier.entry(call).or_insert_with(|| old.as_ref().map(|old| old.bytes.clone()));
        }
        old.is_some()
    }

    /// Makes [`Self::next_pinned`] return the calls as they are now.
    pub(super) fn pin(&mut self) {
        self.pinned = Some(PinnedCalls::default());
    }

    /// Advances by `step` calls. Returns some of the pinned calls, in no particular order, and whether
    /// they are the last. Returns `None` if the table is not pinned.
    pub(super) fn next_pinned(&mut self, step: usize) -> Option<(Vec<Bytes>, bool)> {
        let mut pinned = self.pinned.take()?;
        let page = self.page(pinned.passed.map_or(Bound::Unbounded, Bound::Excluded), None, step);
        let Some((last, _)) = page.last() else {
            return Some((pinned.earlier.into_values().flatten().collect(), true));
        };
        pinned.passed = Some(*last);
        let unchanged = page.into_iter().filter(|(call, _)| !pinned.earlier.contains_key(call));
        let unchanged = unchanged.map(|(_, bytes)| bytes).collect();
        self.pinned = Some(pinned);
        Some((unchanged, false))
    }

    /// Returns up to `limit` calls from `start` on, in ID order, and only those of `slot` if given.
    pub(super) fn page(
        &self,
        start: Bound<CallId>,
        slot: Option<SlotId>,
        limit: usize,
    ) -> Vec<(CallId, Bytes)> {
        let following = self.calls.range((start, Bound::Unbounded));
        let wanted = following.take_while(|(call, _)| slot.is_none_or(|slot| slot == call.slot));
        wanted.take(limit).map(|(call, stored)| (*call, stored.bytes.clone())).collect()
    }

    /// Returns the counts of the slots that have calls.
    pub(super) fn counts(&self) -> BTreeMap<SlotId, CallCounts> {
        let mut counts = self.counts.clone();
        counts.retain(|_, count| *count != CallCounts::default());
        counts
    }

    pub(super) fn has_expired(&self, now: Millis) -> bool {
        self.expiry.first_due(now).is_some()
    }
}

/// A batch's writes (`Some`) and deletions (`None`) on top of a [`CallTable`].
#[derive(Debug, Default)]
pub(super) struct CallWrites {
    pub(super) calls: BTreeMap<CallId, Option<StoredCall>>,
    expiry: ExpiryOrder,
    /// The batch has replaced or deleted all of the table's tombstones up to this one.
    passed: Option<(Millis, CallId)>,
}

impl CallWrites {
    pub(super) fn get<'a>(&'a self, table: &'a CallTable, call: CallId) -> Option<&'a StoredCall> {
        self.calls.get(&call).map_or_else(|| table.get(call), Option::as_ref)
    }

    pub(super) fn set(&mut self, call: CallId, stored: Option<StoredCall>) {
        let expires_at = stored.as_ref().and_then(StoredCall::expires_at);
        let old = self.calls.insert(call, stored).flatten();
        self.expiry.update(call, old.as_ref().and_then(StoredCall::expires_at), expires_at);
    }

    /// Deletes and returns the first tombstone, if it expires by `up_to`.
    pub(super) fn pop_expired(
        &mut self,
        table: &CallTable,
        up_to: Millis,
    ) -> Option<(CallId, StoredCall)> {
        let start = self.passed.map_or(Bound::Unbounded, Bound::Excluded);
        let mut committed = None;
        for &(at, call) in table.expiry.0.range((start, Bound::Unbounded)) {
            if at > up_to {
                break;
            }
            if !self.calls.contains_key(&call) {
                committed = Some((at, call));
                break;
            }
            self.passed = Some((at, call));
        }
        let (_, call) = committed.into_iter().chain(self.expiry.first_due(up_to)).min()?;
        let stored = self.get(table, call)?.clone();
        self.set(call, None);
        Some((call, stored))
    }
}
