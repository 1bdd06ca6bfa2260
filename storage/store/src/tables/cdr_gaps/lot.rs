//! Records on their way from a node that has them to one that lacks them.

use std::ops::ControlFlow;

use bytes::Bytes;
use holdline_codec as codec;
use holdline_model::CdrId;
use serde::{Deserialize, Serialize};

use super::{CdrRange, end, save};
use crate::engine::{Durability, EngineBatch, KeyRange, ScanOrder, Table};
use crate::tables::cdr_index::{id_from, successor};
use crate::tables::store::StateShared;
use crate::tables::{StateError, cdrs};

/// All records of a range, as they lie in the tables.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct CdrLot {
    /// Which. It begins where it was asked for, and may end earlier.
    pub range: CdrRange,
    /// The records, in order.
    pub records: Vec<(CdrId, Bytes)>,
    /// CRC-32 of range, ids and records.
    pub checksum: u32,
}

/// Why a lot was not taken.
#[derive(Debug, thiserror::Error)]
pub enum LotError {
    /// It is not what was sent, or was not made as it must be.
    #[error("the call detail records from {0} on are damaged, or not those of that range")]
    Damaged(CdrId),
    /// It could not be written: fatal to the node.
    #[error(transparent)]
    State(#[from] StateError),
}

impl CdrLot {
    pub(super) fn new(range: CdrRange, records: Vec<(CdrId, Bytes)>) -> Self {
        let checksum = checksum(range, &records);
        Self { range, records, checksum }
    }

    /// How much there is of it, in bytes.
    #[must_use]
    pub fn bytes(&self) -> u64 {
        self.records.iter().map(|(_, bytes)| bytes.len() as u64).sum()
    }

    /// Whether it is whole, and each record stands in its place.
    fn is_sound(&self) -> bool {
        let CdrRange { from, to } = self.range;
        let mut next = from;
        let mut in_place = |id: CdrId| {
            let fits = (next..to).contains(&id);
            next = successor(id);
            fits
        };
        let is_own = |id, bytes| codec::decode::<holdline_model::Cdr>(bytes).is_ok_and(|cdr| cdr.id == id);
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

/// The first records of a range, of some `max_bytes`; `None` if this node cannot vouch for the first of
/// them: it lacks it, has purged it, or has not come so far.
pub(crate) fn read(
    shared: &StateShared,
    wanted: CdrRange,
    max_bytes: usize,
) -> Result<Option<CdrLot>, StateError> {
    // What is not written yet is not sent yet: apply would have to wait for this thread.
    let (engine, group) = (shared.engine_as_is(), shared.group);
    let held = shared.holdings().clone();
    let mut to = wanted.to.min(end(engine, group)?);
    if let Some(gap) = held.next_gap(wanted.from) {
        to = to.min(gap.from);
    }
    if wanted.from < held.floor() || wanted.from >= to {
        return Ok(None);
    }
    let (mut records, mut bytes) = (Vec::new(), 0);
    let keys = (cdrs::key(group, wanted.from), cdrs::key(group, to));
    let range = KeyRange { from: &keys.0, to: &keys.1 };
    engine.scan(Table::Cdrs, range, ScanOrder::Forward, &mut |key, value| {
        let Some(id) = key.get(2..).and_then(id_from) else { return ControlFlow::Continue(()) };
        if bytes >= max_bytes {
            to = id;
            return ControlFlow::Break(());
        }
        bytes += value.len();
        records.push((id, Bytes::copy_from_slice(value)));
        ControlFlow::Continue(())
    })?;
    if shared.holdings().has_lost_since(&held, wanted.from) {
        return Ok(None);
    }
    Ok(Some(CdrLot::new(CdrRange { from: wanted.from, to }, records)))
}

/// Takes a lot into the tables, and off its gap. What is no gap any more is left as it is. A gap that is
/// filled by it is gone when all is flushed.
pub(crate) fn fill(shared: &StateShared, lot: &CdrLot) -> Result<(), LotError> {
    if !lot.is_sound() {
        return Err(LotError::Damaged(lot.range.from));
    }
    let group = shared.group;
    // Neither the installation of a snapshot meanwhile nor a purge.
    let _turn = shared.indexing();
    let mut held = shared.holdings();
    let of_lot = |gap: &CdrRange| {
        (lot.range.from..lot.range.to).contains(&gap.from) && lot.range.to <= gap.to
    };
    let Some(place) = held.gaps.iter().position(of_lot) else { return Ok(()) };
    let mut gaps = held.gaps.clone();
    let gap = gaps.remove(place);
    let rest = CdrRange { from: lot.range.to, to: gap.to };
    let is_filled = rest.from == rest.to;
    if !is_filled {
        gaps.insert(place, rest);
    }
    let mut batch = EngineBatch::with_capacity(lot.records.len() + 1);
    for (id, bytes) in lot.records.iter().filter(|(id, _)| *id >= gap.from) {
        batch.put(Table::Cdrs, cdrs::key(group, *id), bytes.clone());
    }
    save(&mut batch, group, &gaps)?;
    let engine = shared.engine_as_is();
    engine.write(batch, Durability::State).map_err(StateError::from)?;
    held.gaps = gaps;
    if is_filled {
        held.unflushed = Some(gap);
        drop(held);
        engine.flush_state().map_err(StateError::from)?;
        shared.holdings().unflushed = None;
    }
    Ok(())
}
