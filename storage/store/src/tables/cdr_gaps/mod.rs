//! Which call detail records this node lacks: its *gaps*.
//!
//! A snapshot holds no records, only from which id to which there are any ([`left_out`]).
//! Whoever installs it keeps what it has and notes the rest as a gap ([`take_over`]), which is filled from
//! other nodes, a lot at a time ([`lot`]). Gaps are no part of the replicated state: they lie in the table of
//! the index, beside which nothing else is a node's own.
//!
//! | key in [`Table::CdrIndex`] | value |
//! |---|---|
//! | group, `0x00`, `0x01` | the gaps: [`CdrRange`]s in order, without overlap; not there: none |
//!
//! Invariant: gaps change in the same batch as the records that they are about.

mod lot;
#[cfg(test)]
mod tests;

use std::fmt;
use std::ops::ControlFlow;

use holdline_codec as codec;
use holdline_model::{CdrId, CdrRetention, GroupId};
use serde::{Deserialize, Serialize};

use crate::engine::{EngineBatch, KeyRange, Read, ScanOrder, Table};
use crate::tables::cache::decode;
use crate::tables::cdr_index::{FIRST, id_from, successor};
use crate::tables::{StateError, TableKey, cdrs, group_range, meta};

pub use lot::{CdrLot, LotError};
pub(super) use lot::{fill, read};

/// The ids from one, inclusive, to another, exclusive.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct CdrRange {
    /// The first.
    pub from: CdrId,
    /// The one after the last.
    pub to: CdrId,
}

impl CdrRange {
    /// All ids.
    pub const ALL: Self = Self { from: FIRST, to: END };

    /// What is in both of two lists, each in order and without overlap.
    #[must_use]
    pub fn common(some: &[Self], others: &[Self]) -> Vec<Self> {
        some.iter().flat_map(|bounds| cut(others, *bounds)).collect()
    }
}

impl fmt::Display for CdrRange {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.to {
            END => write!(f, "from {} on", self.from),
            to => write!(f, "from {} to before {to}", self.from),
        }
    }
}

/// What this node has of the records, as far as its readers must know.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct CdrHoldings {
    /// In order, without overlap.
    gaps: Vec<CdrRange>,
    /// A gap that is filled, and not yet flushed.
    unflushed: Option<CdrRange>,
    /// Records before this one are purged, or are about to be.
    floor: CdrId,
    /// How often the records were replaced as a whole.
    replaced: u64,
    /// The index has reached the newest record since then.
    pub(super) is_indexed: bool,
}

impl CdrHoldings {
    pub(super) fn load(engine: &dyn Read, group: GroupId) -> Result<Self, StateError> {
        let floor = retention(engine, group)?.floor;
        Ok(Self { gaps: load(engine, group)?, floor, ..Self::default() })
    }

    /// From now on nobody takes what is read for complete.
    pub(super) fn begin_to_replace(&mut self) {
        self.gaps = vec![CdrRange::ALL];
        self.replaced += 1;
    }

    /// What was read anew after the records were replaced.
    pub(super) fn replace(&mut self, fresh: Self) {
        *self = Self { replaced: self.replaced + 1, ..fresh };
    }

    /// Called before the records go; adds to their batch what becomes of the gaps.
    pub(super) fn purge(
        &mut self,
        group: GroupId,
        before: CdrId,
        batch: &mut EngineBatch,
    ) -> Result<(), StateError> {
        self.floor = self.floor.max(before);
        if self.gaps.first().is_some_and(|first| first.from < before) {
            self.gaps = cut(&self.gaps, CdrRange { from: before, to: END });
            save(batch, group, &self.gaps)?;
        }
        Ok(())
    }

    pub(super) const fn floor(&self) -> CdrId {
        self.floor
    }

    /// The first gap that ends after `id`.
    pub(super) fn next_gap(&self, id: CdrId) -> Option<CdrRange> {
        self.gaps.iter().find(|gap| gap.to > id).copied()
    }

    /// The gaps, those included that are filled and not yet flushed.
    pub(super) fn gaps(&self) -> Vec<CdrRange> {
        let mut gaps = self.gaps.clone();
        gaps.extend(self.unflushed);
        gaps.sort_unstable_by_key(|gap| gap.from);
        gaps
    }

    /// Whether what was read since `before`, from `begin` on, may lack what has gone meanwhile.
    pub(super) fn has_lost_since(&self, before: &Self, begin: CdrId) -> bool {
        self.replaced != before.replaced || self.floor > before.floor.max(begin)
    }
}

/// Returns the range of CDRs that a snapshot of this view refers to but does not contain.
pub(crate) fn left_out(view: &dyn Read, group: GroupId) -> Result<CdrRange, StateError> {
    let from = retention(view, group)?.floor;
    Ok(CdrRange { from, to: end(view, group)?.max(from) })
}

/// Whether anything is missing in this view, of which a backup would lack it.
pub(crate) fn first_gap(view: &dyn Read, group: GroupId) -> Result<Option<CdrRange>, StateError> {
    Ok(load(view, group)?.first().copied())
}

/// Adds to the first batch of an installation what becomes of the records: those that are there stay, what
/// is missing of `left_out` becomes a gap. Done again after a crash, it comes to the same.
pub(crate) fn take_over(
    engine: &dyn Read,
    group: GroupId,
    left_out: CdrRange,
    batch: &mut EngineBatch,
) -> Result<(), StateError> {
    let CdrRange { from, to } = left_out;
    let (first, last) = group_range(group);
    let known = end(engine, group)?;
    batch.delete_range(Table::Cdrs, first.as_slice(), cdrs::key(group, from));
    let mut gaps = load(engine, group)?;
    if known > to {
        // The snapshot is of an older state: what came after it comes again from the log.
        batch.delete_range(Table::Cdrs, cdrs::key(group, to), last.as_slice());
        batch.delete_range(Table::CdrIndex, first.as_slice(), last.as_slice());
    } else {
        gaps.push(CdrRange { from: known, to });
    }
    save(batch, group, &cut(&gaps, left_out))
}

/// The id after the last record that there was, here or in a gap; what was purged does not count.
fn end(view: &dyn Read, group: GroupId) -> Result<CdrId, StateError> {
    let (from, to) = group_range(group);
    let range = KeyRange { from: &from, to: &to };
    let mut last = None;
    view.scan(Table::Cdrs, range, ScanOrder::Backward, &mut |key, _| {
        last = key.get(2..).and_then(id_from);
        ControlFlow::Break(())
    })?;
    let gap = load(view, group)?.last().map_or(FIRST, |gap| gap.to);
    Ok(last.map_or(FIRST, successor).max(gap))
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

/// What lies within `bounds`; neighbours become one.
fn cut(gaps: &[CdrRange], bounds: CdrRange) -> Vec<CdrRange> {
    let mut out: Vec<CdrRange> = Vec::new();
    for gap in gaps {
        let (from, to) = (gap.from.max(bounds.from), gap.to.min(bounds.to));
        match out.last_mut() {
            _ if from >= to => {}
            Some(last) if last.to >= from => last.to = to,
            _ => out.push(CdrRange { from, to }),
        }
    }
    out
}

/// After all ids.
const END: CdrId = CdrId { index: u64::MAX, position: u32::MAX };
