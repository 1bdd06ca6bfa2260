//! Tracks *gaps*: ranges of CDRs that are missing on this node.
//!
//! A snapshot contains no CDRs, only the range of their IDs ([`omitted_cdrs`]). A node that
//! installs it retains the CDRs that it has and records the rest as a gap ([`reconcile_cdrs`]),
//! which it then fills from other nodes in batches ([`transfer`]). Gaps are not replicated, so they
//! are stored in the node-local index table.
//!
//! A range that the cluster has recorded as lost ([`CdrRetention::lost`]) is not a gap, because no
//! member can fill it. It is subtracted from the stored gaps, so nothing waits for it. If a copy is
//! found later, the range becomes a gap again.
//!
//! A restore leaves all older CDRs as a gap, which is filled from backups ([`load`](mod@load)).
//!
//! | key in [`Table::CdrIndex`] | value |
//! |---|---|
//! | group, `0x00`, `0x01` | sorted, disjoint [`CdrRange`]s; absent if there are no gaps |
//!
//! Invariant: gaps are updated in the same write batch as the CDRs that they describe.

mod load;
#[cfg(test)]
mod tests;
mod transfer;

use std::ops::ControlFlow;

use holdline_codec as codec;
use holdline_model::{CdrId, CdrRetention, GroupId};

use crate::engine::{EngineBatch, KeyRange, Read, ScanOrder, Table};
use crate::key::{TableKey, group_range};
use crate::tables::cache::decode;
use crate::tables::cdr_index::{FIRST, id_from, successor};
use crate::tables::{StateError, cdrs, meta};

pub use holdline_model::CdrRange;

pub(crate) use load::start_of_newest;
pub use load::{CdrLoadError, CheckedCdrBatch, UnrelatedCluster};
pub(crate) use transfer::scan as scan_cdrs;
pub use transfer::{CdrBatch, CdrBatchError};
pub(super) use transfer::{fill, read};

/// Which CDRs are available on this node.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct CdrHoldings {
    /// Sorted and disjoint.
    gaps: Vec<CdrRange>,
    /// The ranges that the cluster has lost.
    lost: Vec<CdrRange>,
    /// A gap that has been filled but not flushed yet.
    unflushed: Option<CdrRange>,
    /// CDRs before this ID are purged or about to be.
    floor: CdrId,
    /// Incremented whenever a snapshot installation starts or ends, or the index is discarded.
    replaced: u64,
    /// True once the index has caught up with the newest CDR since the last installation.
    pub(super) is_indexed: bool,
}

impl CdrHoldings {
    pub(super) fn load(engine: &dyn Read, group: GroupId) -> Result<Self, StateError> {
        let retention = retention(engine, group)?;
        let floor = retention.floor;
        let gaps = cut(&load(engine, group)?, CdrRange::starting_at(floor));
        let mut held = Self { gaps, floor, ..Self::default() };
        held.set_lost(retention.lost_ranges().collect());
        Ok(held)
    }

    /// Stops waiting for the ranges that the cluster has lost.
    pub(super) fn set_lost(&mut self, lost: Vec<CdrRange>) {
        self.gaps = CdrRange::subtract(&self.gaps, lost.iter().copied());
        self.lost = lost;
    }

    /// Turns the ranges that are no longer among the `lost` ones into gaps, and adds those to a batch.
    pub(super) fn reopen(
        &mut self,
        group: GroupId,
        lost: &[CdrRange],
        batch: &mut EngineBatch,
    ) -> Result<(), StateError> {
        let found = CdrRange::subtract(&self.lost, lost.iter().copied());
        let found = CdrRange::starting_at(self.floor).clip(&found);
        if found.is_empty() {
            return Ok(());
        }
        self.gaps = CdrRange::union(self.gaps.iter().copied().chain(found));
        save(batch, group, &self.gaps)
    }

    /// Marks all CDRs as missing for the duration of a snapshot installation.
    pub(super) fn begin_to_replace(&mut self) {
        self.gaps = vec![CdrRange::ALL];
        self.replaced += 1;
    }

    /// Replaces the holdings with those loaded after an installation.
    pub(super) fn replace(&mut self, fresh: Self) {
        *self = Self { replaced: self.replaced + 1, ..fresh };
    }

    /// Raises the floor before a purge, and adds the updated gaps to the purge's batch.
    pub(super) fn purge(
        &mut self,
        group: GroupId,
        before: CdrId,
        batch: &mut EngineBatch,
    ) -> Result<(), StateError> {
        self.floor = self.floor.max(before);
        if self.gaps.first().is_some_and(|first| first.from < before) {
            self.gaps = cut(&self.gaps, CdrRange::starting_at(before));
            save(batch, group, &self.gaps)?;
        }
        Ok(())
    }

    pub(super) const fn floor(&self) -> CdrId {
        self.floor
    }

    /// Returns the first gap that ends after `id`.
    pub(super) fn next_gap(&self, id: CdrId) -> Option<CdrRange> {
        self.gaps.iter().find(|gap| gap.to > id).copied()
    }

    /// Returns the gaps, including one that is filled but not flushed yet.
    pub(super) fn gaps(&self) -> Vec<CdrRange> {
        let mut gaps = self.gaps.clone();
        gaps.extend(self.unflushed);
        gaps.sort_unstable_by_key(|gap| gap.from);
        gaps
    }

    /// Returns true if CDRs at or after `begin` may have been purged or replaced since `before` was
    /// captured.
    pub(super) fn has_lost_since(&self, before: &Self, begin: CdrId) -> bool {
        self.replaced != before.replaced || self.floor > before.floor.max(begin)
    }
}

/// Returns the range of CDRs that a snapshot of this view refers to but does not contain.
pub(crate) fn omitted_cdrs(view: &dyn Read, group: GroupId) -> Result<CdrRange, StateError> {
    let from = retention(view, group)?.floor;
    Ok(CdrRange { from, to: end(view, group)?.max(from) })
}

/// Returns the gaps in this view.
pub(crate) fn gaps_of(view: &dyn Read, group: GroupId) -> Result<Vec<CdrRange>, StateError> {
    Ok(CdrHoldings::load(view, group)?.gaps)
}

/// Returns the ranges that this view records as lost, without those that have expired since.
pub(crate) fn lost_cdrs(view: &dyn Read, group: GroupId) -> Result<Vec<CdrRange>, StateError> {
    let retention = retention(view, group)?;
    Ok(retention.lost_ranges().filter(|lost| lost.to > retention.floor).collect())
}

/// Adds the CDR changes of a snapshot installation to its first batch. Existing CDRs within
/// `omitted_cdrs` are retained, and the rest of that range becomes a gap. This is idempotent, so it
/// can be repeated after a crash.
pub(crate) fn reconcile_cdrs(
    engine: &dyn Read,
    group: GroupId,
    omitted_cdrs: CdrRange,
    batch: &mut EngineBatch,
) -> Result<(), StateError> {
    let CdrRange { from, to } = omitted_cdrs;
    let (first, last) = group_range(group);
    let known = end(engine, group)?;
    batch.delete_range(Table::Cdrs, first.as_slice(), cdrs::key(group, from));
    let mut gaps = load(engine, group)?;
    // They may have been found since. Those that are still lost are subtracted again.
    gaps.extend(lost_cdrs(engine, group)?);
    if known > to {
        // The snapshot is older than the local state. Later CDRs will be replayed from the log.
        batch.delete_range(Table::Cdrs, cdrs::key(group, to), last.as_slice());
        batch.delete_range(Table::CdrIndex, first.as_slice(), last.as_slice());
    } else {
        gaps.push(CdrRange { from: known, to });
    }
    save(batch, group, &cut(&gaps, omitted_cdrs))
}

/// Returns the ID after the last CDR that is stored, in a gap or lost.
fn end(view: &dyn Read, group: GroupId) -> Result<CdrId, StateError> {
    let (from, to) = group_range(group);
    let range = KeyRange { from: &from, to: &to };
    let mut last = None;
    view.scan(Table::Cdrs, range, ScanOrder::Backward, &mut |key, _| {
        last = key.get(2..).and_then(id_from);
        ControlFlow::Break(())
    })?;
    let gap = load(view, group)?.last().map_or(FIRST, |gap| gap.to);
    let lost = lost_cdrs(view, group)?.last().map_or(FIRST, |lost| lost.to);
    Ok(last.map_or(FIRST, successor).max(gap).max(lost))
}

fn retention(view: &dyn Read, group: GroupId) -> Result<CdrRetention, StateError> {
    let key = meta::cdr_retention_key(group);
    let bytes = view.get(Table::Meta, &key)?;
    let retention = bytes.map(|bytes| decode(Table::Meta, &key, &bytes)).transpose()?;
    Ok(retention.unwrap_or_default())
}

fn key(group: GroupId) -> TableKey {
    TableKey::new(group).u8(0).u8(1)
}

fn load(view: &dyn Read, group: GroupId) -> Result<Vec<CdrRange>, StateError> {
    let key = key(group);
    let bytes = view.get(Table::CdrIndex, &key)?;
    let gaps = bytes.map(|bytes| decode(Table::CdrIndex, &key, &bytes)).transpose()?;
    Ok(gaps.unwrap_or_default())
}

fn save(batch: &mut EngineBatch, group: GroupId, gaps: &[CdrRange]) -> Result<(), StateError> {
    if gaps.is_empty() {
        batch.delete(Table::CdrIndex, key(group));
        return Ok(());
    }
    let bytes = codec::encode(gaps)
        .map_err(|cause| StateError::Encode { table: Table::CdrIndex, cause })?;
    batch.put(Table::CdrIndex, key(group), bytes);
    Ok(())
}

/// Clips the ranges to `bounds` and merges adjacent ones.
fn cut(gaps: &[CdrRange], bounds: CdrRange) -> Vec<CdrRange> {
    CdrRange::union(gaps.iter().filter_map(|gap| gap.intersection(bounds)))
}
