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
//! | group, `0x01`, 10-second bucket of the cluster clock (u64) | ID of the first CDR that ended in or after the bucket (index u64, position u32) |
//! | group, kind (u8), hash (6 bytes), index (6 bytes), position (u16) | one hash byte for each longer prefix |
//!
//! Numbers, names and Call-IDs appear only as keyed hashes ([`terms`]). The entries of a term are
//! in log order, so a page continues where the previous one ended, and several terms are
//! intersected with a leapfrog join.

mod build;
mod dates;
mod search;
mod terms;
#[cfg(test)]
mod tests;

use holdline_codec as codec;
use holdline_model::{Cdr, CdrId, GroupId, Millis};
use serde::{Deserialize, Serialize};

use crate::engine::{Engine, EngineBatch, IndexFloor, Read, Table};
use crate::key::TableKey;
use crate::tables::StateError;

pub use build::{IndexBacklog, IndexState, OldestCdrs};
pub(super) use build::{index, ingest, oldest, sort_backlog};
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
}

/// The width of a time bucket, in milliseconds.
const BUCKET_MS: u64 = 10_000;

const PROGRESS: u8 = 0;
const TIME: u8 = 1;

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

/// Adds the replacement of a CDR's entries to a batch. If the CDR is not indexed yet, indexing
/// writes the new entries again.
pub(super) fn replace(
    engine: &dyn Engine,
    group: GroupId,
    old: &Cdr,
    new: &Cdr,
    batch: &mut EngineBatch,
) {
    let hash = terms::TermHasher::new(group, engine.index_key());
    let mut kept = Vec::new();
    hash.of(new, |term, hints| {
        kept.push(term);
        batch.put(Table::CdrIndex, term.entry(new.id), hints.to_vec());
    });
    hash.of(old, |term, _| {
        if !kept.contains(&term) {
            batch.delete(Table::CdrIndex, term.entry(old.id));
        }
    });
}

fn time_key(group: GroupId, bucket: u64) -> TableKey {
    TableKey::new(group).u8(TIME).u64(bucket)
}

/// Encodes an ID for the value of a time entry.
fn id_bytes(id: CdrId) -> [u8; 12] {
    let mut bytes = [0; 12];
    let (index, position) = bytes.split_at_mut(8);
    index.copy_from_slice(&id.index.to_be_bytes());
    position.copy_from_slice(&id.position.to_be_bytes());
    bytes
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
        key.get(2).is_some_and(|kind| *kind > TIME)
            && terms::id_of(key).is_some_and(|id| id.index < index)
    };
    IndexFloor { index: first.index, is_below }
}
