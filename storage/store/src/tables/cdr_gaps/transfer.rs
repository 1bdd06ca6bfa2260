//! Batches of CDRs that one node sends to another to fill a gap.

use std::ops::ControlFlow;

use bytes::Bytes;
use holdline_codec as codec;
use holdline_model::{CdrId, GroupId};
use serde::{Deserialize, Serialize};

use super::{CdrRange, end, save};
use crate::engine::{Durability, EngineBatch, KeyRange, Read, ScanOrder, Table};
use crate::tables::cdr_index::{self, id_from, successor};
use crate::tables::shared::StateShared;
use crate::tables::{StateError, cdr_erasures, cdrs};

/// All CDRs in a range, in their stored encoding.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct CdrBatch {
    /// The range covered. It starts at the requested ID and may end earlier than requested.
    pub range: CdrRange,
    /// The records, in ID order.
    pub records: Vec<(CdrId, Bytes)>,
    /// A CRC-32 of the range, the IDs and the records.
    pub checksum: u32,
}

/// The reason why a batch of CDRs was not stored.
#[derive(Debug, thiserror::Error)]
pub enum CdrBatchError {
    /// The checksum is wrong, or the records do not match the range.
    #[error("the batch of CDRs starting at {0} is corrupt or does not match its range")]
    Corrupt(CdrId),
    /// The write failed, which is fatal to the node.
    #[error(transparent)]
    State(#[from] StateError),
}

impl CdrBatch {
    /// Returns the batch of a range whose records, in ID order, are `records`.
    #[must_use]
    pub fn new(range: CdrRange, records: Vec<(CdrId, Bytes)>) -> Self {
        let checksum = checksum(range, &records);
        Self { range, records, checksum }
    }

    /// Returns the parts of the batch that lie within these ranges.
    #[must_use]
    pub fn clip(self, ranges: &[CdrRange]) -> Vec<Self> {
        let parts = self.range.clip(ranges);
        if parts == [self.range] {
            return vec![self];
        }
        let of = |part: CdrRange| {
            let records = self.records.iter().filter(|(id, _)| part.contains(*id));
            Self::new(part, records.cloned().collect())
        };
        parts.into_iter().map(of).collect()
    }

    /// Returns the total size of the records, in bytes.
    #[must_use]
    pub fn bytes(&self) -> u64 {
        self.records.iter().map(|(_, bytes)| bytes.len() as u64).sum()
    }

    /// Returns true if the checksum matches and the records are valid, ordered and within the
    /// range.
    pub(super) fn is_valid(&self) -> bool {
        let CdrRange { from, to } = self.range;
        let mut next = from;
        let mut in_place = |id: CdrId| {
            // Apply gives no higher position, and the index could not hold one.
            let fits = (next..to).contains(&id) && u16::try_from(id.position).is_ok();
            next = successor(id);
            fits
        };
        let is_own = |id, bytes| {
            codec::decode::<holdline_model::HistoryRecord>(bytes)
                .is_ok_and(|record| record.cdr().id == id)
        };
        self.checksum == checksum(self.range, &self.records)
            && self.records.iter().all(|(id, bytes)| in_place(*id) && is_own(*id, bytes))
    }
}

fn checksum(range: CdrRange, records: &[(CdrId, Bytes)]) -> u32 {
    let mut hasher = crc32fast::Hasher::new();
    for (id, bytes) in [(range.from, &Bytes::new()), (range.to, &Bytes::new())]
        .into_iter()
        .chain(records.iter().map(|(id, bytes)| (*id, bytes)))
    {
        hasher.update(&id.index.to_le_bytes());
        hasher.update(&id.position.to_le_bytes());
        hasher.update(&bytes.len().to_le_bytes());
        hasher.update(bytes);
    }
    hasher.finalize()
}

/// Reads about `max_bytes` of CDRs from the start of a range. Returns `None` if this node cannot
/// provide the first one because it is missing, lost, purged or not yet applied.
pub(crate) fn read(
    shared: &StateShared,
    wanted: CdrRange,
    max_bytes: usize,
) -> Result<Option<CdrBatch>, StateError> {
    let engine = shared.engine();
    let group = shared.group;
    let held = shared.holdings().clone();
    let mut to = wanted.to.min(end(engine, group)?);
    // The requester may not have applied a loss yet, and must not take the range for an empty one.
    for hole in held.gaps.iter().chain(&held.lost).filter(|hole| hole.to > wanted.from) {
        to = to.min(hole.from);
    }
    if wanted.from < held.floor() || wanted.from >= to {
        return Ok(None);
    }
    let batch = scan(engine, group, CdrRange { to, ..wanted }, max_bytes)?;
    Ok((!shared.holdings().has_lost_since(&held, wanted.from)).then_some(batch))
}

/// Reads about `max_bytes` of CDRs from the start of a range, of which `view` must lack nothing.
pub(crate) fn scan(
    view: &dyn Read,
    group: GroupId,
    wanted: CdrRange,
    max_bytes: usize,
) -> Result<CdrBatch, StateError> {
    let mut to = wanted.to;
    let mut records = Vec::new();
    let mut bytes = 0;
    let keys = (cdrs::key(group, wanted.from), cdrs::key(group, to));
    let range = KeyRange { from: &keys.0, to: &keys.1 };
    view.scan(Table::Cdrs, range, ScanOrder::Forward, &mut |key, value| {
        let Some(id) = key.get(2..).and_then(id_from) else { return ControlFlow::Continue(()) };
        if bytes >= max_bytes {
            to = id;
            return ControlFlow::Break(());
        }
        bytes += value.len();
        records.push((id, Bytes::copy_from_slice(value)));
        ControlFlow::Continue(())
    })?;
    Ok(CdrBatch::new(CdrRange { from: wanted.from, to }, records))
}

/// Stores the part of a batch that lies in a gap, which may split the gap. A batch that reaches the
/// end of its gap is reported as present only after a flush.
pub(crate) fn fill(shared: &StateShared, received: &CdrBatch) -> Result<(), CdrBatchError> {
    if !received.is_valid() {
        return Err(CdrBatchError::Corrupt(received.range.from));
    }
    Ok(store(shared, received, received.range)?)
}

/// Like [`fill`], for the part of a valid batch that is within `bounds`, a part of its range.
pub(super) fn store(
    shared: &StateShared,
    received: &CdrBatch,
    bounds: CdrRange,
) -> Result<(), StateError> {
    let group = shared.group;
    // Exclude concurrent snapshot installations and purges.
    let _guard = shared.indexing();
    shared.checkpoints.wait_for_capacity()?;
    let mut held = shared.holdings();
    let overlap = |gap: &CdrRange| Some((gap.intersection(bounds)?, gap.to));
    let Some((filled, gap_end)) = held.gaps.iter().find_map(overlap) else { return Ok(()) };
    let gaps = CdrRange::subtract(&held.gaps, [filled]);
    let mut batch = EngineBatch::with_capacity(received.records.len() + 1);
    let engine = shared.engine();
    // The sender may not have applied these erasures yet.
    let erasures = cdr_erasures::within(engine, group, filled, usize::MAX)?;
    for (id, bytes) in received.records.iter().filter(|(id, _)| filled.contains(*id)) {
        let erasure = erasures
            .binary_search_by_key(id, |erasure| erasure.id)
            .ok()
            .and_then(|at| erasures.get(at));
        let bytes = match erasure {
            Some(erasure) => {
                cdr_erasures::rewrite(engine, group, *erasure, bytes, &mut batch)?.into()
            }
            None => bytes.clone(),
        };
        batch.put(Table::Cdrs, cdrs::key(group, *id), bytes);
    }
    // The index has passed these IDs if they were lost.
    if cdr_index::discard_if_past(engine, group, filled.from, &mut batch)? {
        held.replaced += 1;
    }
    save(&mut batch, group, &gaps)?;
    engine.write(batch, Durability::State)?;
    held.gaps = gaps;
    if filled.to == gap_end {
        held.unflushed = Some(filled);
        drop(held);
        shared.checkpoints.flush()?;
        shared.holdings().unflushed = None;
    } else {
        drop(held);
        shared.checkpoints.write_out_if_unbuffered()?;
    }
    Ok(())
}
