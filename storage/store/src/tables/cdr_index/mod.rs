//! Table `cdr_index`: finds CDRs by time, tenant, number and Call-ID.
//!
//! The index is not replicated. Each node builds it from its own CDRs in the background
//! ([`build`]). Queries scan the CDRs that are not indexed yet ([`search`]), so a lagging or
//! discarded index affects only performance.
//!
//! | key | value |
//! |---|---|
//! | group, `0x00` | [`IndexProgress`] |
//! | group, `0x00`, `0x01` | see [`crate::tables::cdr_gaps`] |
//! | group, `0x00`, `0x02` | see [`crate::tables::cdr_purge`] |
//! | group, `0x01`, 10-second bucket of the cluster clock (u64) | a [`times::TimeEntry`]: ordinal (u64), index (u64), position (u32) |
//! | group, `0x02`, first ID of a [segment](segments) (index u64, position u32) | empty |
//! | group, `0x03`, segment (8 bytes), kind (u8), hash (6 bytes), index (6 bytes), position (u16) | one hash byte for each longer prefix |
//!
//! Numbers, names and Call-IDs appear only as keyed hashes ([`terms`]). The entries of a term are
//! in log order, so a page continues where the previous one ended, and several terms are
//! intersected with a leapfrog join. Interim records have terms of their own, and no time entries.

mod build;
mod dates;
mod oldest;
mod search;
mod segments;
mod terms;
#[cfg(test)]
mod tests;
mod times;

use holdline_codec as codec;
use holdline_model::{CdrId, GroupId, HistoryRecord, Millis};
use serde::{Deserialize, Serialize};

use crate::engine::{Engine, EngineBatch, IndexFloor, Read, Table};
use crate::key::{TableKey, after_prefix};
use crate::tables::StateError;

pub use build::{IndexBacklog, IndexState};
pub(super) use build::{index, ingest, sort_backlog};
pub use oldest::OldestCdrs;
pub(super) use oldest::oldest;
pub(super) use search::search;

/// The indexing progress.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct IndexProgress {
    /// Identifies the hash key and the index layout.
    fingerprint: u64,
    /// The ID of the first CDR that is not indexed.
    next: CdrId,
    /// The latest end time of any indexed call, on the cluster clock.
    latest: Millis,
    /// The most by which a CDR's end time precedes that of an earlier CDR, in milliseconds. Node
    /// clocks differ, so end times are not monotonic.
    disorder_ms: u64,
    dates: dates::Dates,
    /// The number of CDRs indexed so far.
    count: u64,
    /// The newest segment, and the value of `count` when it started.
    segment: (CdrId, u64),
}

const PROGRESS: u8 = 0;
const TIME: u8 = 1;
const SEGMENTS: u8 = 2;
const TERMS: u8 = 3;

fn progress_key(group: GroupId) -> TableKey {
    TableKey::new(group).u8(PROGRESS)
}

/// Returns the stored progress, or `None` if there is none or its fingerprint differs.
fn progress(
    engine: &dyn Read,
    group: GroupId,
    fingerprint: u64,
) -> Result<Option<IndexProgress>, StateError> {
    let key = progress_key(group);
    let Some(bytes) = engine.get(Table::CdrIndex, &key)? else { return Ok(None) };
    // An undecodable record was written by another version, so the index is rebuilt.
    Ok(codec::decode::<IndexProgress>(&bytes)
        .ok()
        .filter(|progress| progress.fingerprint == fingerprint))
}

/// Adds to a batch what makes the index start over, if it has passed `id`. Returns whether it has.
pub(super) fn discard_if_past(
    engine: &dyn Engine,
    group: GroupId,
    id: CdrId,
    batch: &mut EngineBatch,
) -> Result<bool, StateError> {
    let fingerprint = terms::TermHasher::new(group, engine.index_key()).fingerprint();
    let is_past = progress(engine, group, fingerprint)?.is_some_and(|at| at.next > id);
    if is_past {
        batch.delete(Table::CdrIndex, progress_key(group));
    }
    Ok(is_past)
}

/// Adds the replacement of a CDR's entries to a batch. If the CDR is not indexed yet, indexing
/// writes the new entries again.
pub(super) fn replace(
    engine: &dyn Engine,
    group: GroupId,
    old: &HistoryRecord,
    new: &HistoryRecord,
    batch: &mut EngineBatch,
) -> Result<(), StateError> {
    let segment = segments::containing(engine, group, new.cdr().id)?;
    let hash = terms::TermHasher::new(group, engine.index_key());
    let mut kept = Vec::new();
    hash.of_record(new, |term, hints| {
        kept.push(term);
        batch.put(Table::CdrIndex, term.entry(segment, new.cdr().id), hints.to_vec());
    });
    hash.of_record(old, |term, _| {
        if !kept.contains(&term) {
            batch.delete(Table::CdrIndex, term.entry(segment, old.cdr().id));
        }
    });
    Ok(())
}

/// The keys of the term entries that belong to purged CDRs.
pub(super) struct PurgedKeys {
    pub(super) start: TableKey,
    /// The start of the segment that contains the floor. All entries before it are obsolete.
    pub(super) edge: TableKey,
    /// The end of that segment.
    pub(super) end: Vec<u8>,
}

pub(super) fn purged_keys(
    engine: &dyn Read,
    group: GroupId,
    floor: CdrId,
) -> Result<PurgedKeys, StateError> {
    let edge = segments::prefix(group, segments::containing(engine, group, floor)?);
    Ok(PurgedKeys { start: segments::prefix(group, FIRST), edge, end: after_prefix(&edge) })
}

/// Adds the deletion of the segments that end at or before `floor`, with their time entries.
pub(super) fn purge(
    engine: &dyn Read,
    group: GroupId,
    floor: CdrId,
    batch: &mut EngineBatch,
) -> Result<(), StateError> {
    let edge = segments::containing(engine, group, floor)?;
    if edge == FIRST {
        return Ok(());
    }
    for key in [segments::prefix, segments::key] {
        batch.delete_range(Table::CdrIndex, key(group, FIRST), key(group, edge));
    }
    if let Some(kept) = times::last_up_to(engine, group, u64::MAX, edge)? {
        batch.delete_range(Table::CdrIndex, times::key(group, 0), times::key(group, kept.bucket));
    }
    Ok(())
}

pub(super) fn id_from(bytes: &[u8]) -> Option<CdrId> {
    let (index, position) = bytes.split_first_chunk::<8>()?;
    let position = position.first_chunk::<4>().filter(|_| position.len() == 4)?;
    Some(CdrId { index: u64::from_be_bytes(*index), position: u32::from_be_bytes(*position) })
}

/// Returns the ID that follows `id`.
pub(super) const fn successor(id: CdrId) -> CdrId {
    CdrId { index: id.index, position: id.position.saturating_add(1) }
}

/// An id that sorts before all others.
pub(super) const FIRST: CdrId = CdrId { index: 0, position: 0 };

/// The largest ID that fits into the key of an index entry.
const LAST: CdrId = CdrId { index: (1 << 48) - 1, position: u16::MAX as u32 };

/// Returns the floor that selects the term entries of CDRs from log entries before that of `first`.
pub(super) fn floor(first: CdrId) -> IndexFloor {
    let is_below = |key: &[u8], index: u64| {
        key.get(2).is_some_and(|kind| *kind == TERMS)
            && terms::id_of(key).is_some_and(|id| id.index < index)
    };
    IndexFloor { index: first.index, is_below }
}
