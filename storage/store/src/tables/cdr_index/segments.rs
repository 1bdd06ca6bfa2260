//! Splits the term entries into segments of consecutive CDRs. Each segment is one key range, so a
//! purge drops whole files instead of rewriting the index. A search pays one seek per segment.
//!
//! A segment is named after its first ID. The one that starts at [`FIRST`] has no directory entry.
//!
//! Invariant: a segment's directory entry is durable before any of its term entries is written.

use std::ops::ControlFlow;

use holdline_model::{CdrId, GroupId};

use super::{FIRST, SEGMENTS, TERMS, id_from, successor};
use crate::engine::{KeyRange, Read, ScanOrder, Table};
use crate::key::TableKey;
use crate::tables::StateError;

/// The number of CDRs after which a new segment starts. Their entries take some hundred megabytes.
pub(super) const SEGMENT_CDRS: u64 = if cfg!(test) { 256 } else { 4_000_000 };

/// Returns the key of a segment's directory entry.
pub(super) fn key(group: GroupId, segment: CdrId) -> TableKey {
    TableKey::new(group).u8(SEGMENTS).u64(segment.index).u32(segment.position)
}

/// Returns the common prefix of a segment's term entries.
pub(super) fn prefix(group: GroupId, segment: CdrId) -> TableKey {
    TableKey::new(group).u8(TERMS).u64(pack(segment))
}

/// Packs an ID into 48 bits of index and 16 bits of position, which preserves the order.
pub(super) fn pack(id: CdrId) -> u64 {
    // A log entry contains at most 1,024 commands.
    (id.index << 16) | u64::from(id.position.min(u16::MAX.into()))
}

/// Returns the segment that contains `id`.
pub(super) fn containing(
    engine: &dyn Read,
    group: GroupId,
    id: CdrId,
) -> Result<CdrId, StateError> {
    let range = KeyRange { from: &key(group, FIRST), to: &key(group, successor(id)) };
    Ok(first(engine, range, ScanOrder::Backward)?.unwrap_or(FIRST))
}

/// Returns the first segment that starts after `id`.
pub(super) fn after(
    engine: &dyn Read,
    group: GroupId,
    id: CdrId,
) -> Result<Option<CdrId>, StateError> {
    let range = KeyRange { from: &key(group, successor(id)), to: &TableKey::new(group).u8(TERMS) };
    first(engine, range, ScanOrder::Forward)
}

fn first(
    engine: &dyn Read,
    range: KeyRange<'_>,
    direction: ScanOrder,
) -> Result<Option<CdrId>, StateError> {
    let mut found = None;
    engine.scan(Table::CdrIndex, range, direction, &mut |key, _| {
        found = key.get(3..).and_then(id_from);
        ControlFlow::Break(())
    })?;
    Ok(found)
}
