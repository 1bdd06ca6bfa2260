//! Returns the disk space of purged CDRs, and of their index entries.
//!
//! Apply only raises the floor and deletes a key range, which frees nothing. [`drop_files`] then
//! unlinks the files that lie wholly below the floor, which needs no free space and takes no time.
//! [`compact`] rewrites the few files that the floor cuts through. Both can be repeated at will.
//!
//! | key in [`Table::CdrIndex`] | value |
//! |---|---|
//! | group, `0x00`, `0x02` | the floor of the last [`compact`] |
//!
//! Invariant: a file is unlinked only below a floor that is part of a flushed checkpoint.

use holdline_model::{CdrId, GroupId};

use crate::engine::{Durability, EngineBatch, KeyRange, Table};
use crate::key::{TableKey, group_range};
use crate::tables::batch::put;
use crate::tables::cache::decode;
use crate::tables::shared::StateShared;
use crate::tables::{StateError, cdr_index, cdrs};

/// The disk space of this node's purged CDRs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct PurgedSpace {
    /// The space of all CDRs before this ID has been returned.
    pub freed_before: CdrId,
    /// The approximate space that purged CDRs and whole segments of their index still take.
    pub bytes: u64,
    /// The free space that [`crate::StateReader::compact_cdrs`] needs for the CDRs.
    pub compaction_bytes: u64,
    /// The free space that it needs for the index.
    pub index_compaction_bytes: u64,
}

/// The most that one compaction of RocksDB writes before it frees any space: 25 files of 64 MiB,
/// and some that overlap them.
const LARGEST_COMPACTION_BYTES: u64 = 2 << 30;

pub(super) fn space(shared: &StateShared) -> Result<PurgedSpace, StateError> {
    let engine = shared.engine();
    let group = shared.group;
    let floor = shared.cache().retention.floor;
    let (first, last) = group_range(group);
    let size = |table, from: &[u8], to: &[u8]| engine.stored_bytes(table, KeyRange { from, to });
    let cdrs = cdrs::key(group, floor);
    let index = cdr_index::purged_keys(engine, group, floor)?;
    let kept = |table, from: &[u8]| size(table, from, &last).min(LARGEST_COMPACTION_BYTES);
    let stored = engine.get(Table::CdrIndex, &key(group))?;
    let freed = stored.map(|bytes| decode(Table::CdrIndex, &key(group), &bytes)).transpose()?;
    Ok(PurgedSpace {
        freed_before: freed.unwrap_or_default(),
        bytes: size(Table::Cdrs, &first, &cdrs) + size(Table::CdrIndex, &index.start, &index.edge),
        compaction_bytes: kept(Table::Cdrs, &cdrs),
        index_compaction_bytes: kept(Table::CdrIndex, &index.edge),
    })
}

/// Implements [`crate::StateReader::flush_purge`].
pub(super) fn flush(shared: &StateShared) -> Result<CdrId, StateError> {
    let _guard = shared.indexing();
    let floor = shared.cache().retention.floor;
    let mut batch = EngineBatch::new();
    cdr_index::purge(shared.engine(), shared.group, floor, &mut batch)?;
    shared.engine().write(batch, Durability::State)?;
    shared.checkpoints.flush()?;
    Ok(floor)
}

/// Implements [`crate::StateReader::drop_cdr_files`].
pub(super) fn drop_files(shared: &StateShared, floor: CdrId) -> Result<bool, StateError> {
    let engine = shared.engine();
    let group = shared.group;
    // An older snapshot may have been installed since the flush. None is while this lock is held.
    let _guard = shared.indexing();
    let floor = floor.min(shared.cache().retention.floor);
    let cdrs = KeyRange { from: &TableKey::new(group), to: &cdrs::key(group, floor) };
    let index = cdr_index::purged_keys(engine, group, floor)?;
    let has_dropped_cdrs = engine.drop_files(Table::Cdrs, cdrs)?;
    let segments = KeyRange { from: &index.start, to: &index.edge };
    Ok(engine.drop_files(Table::CdrIndex, segments)? && has_dropped_cdrs)
}

/// Implements [`crate::StateReader::compact_cdrs`].
pub(super) fn compact(
    shared: &StateShared,
    floor: CdrId,
    with_index: bool,
) -> Result<(), StateError> {
    let engine = shared.engine();
    let group = shared.group;
    let cdrs = KeyRange { from: &TableKey::new(group), to: &cdrs::key(group, floor) };
    engine.compact(Table::Cdrs, cdrs)?;
    if with_index {
        let index = cdr_index::purged_keys(engine, group, floor)?;
        engine.set_index_floor(group, cdr_index::floor(floor));
        engine.compact(Table::CdrIndex, KeyRange { from: &index.start, to: &index.end })?;
    }
    Ok(())
}

/// Implements [`crate::StateReader::finish_purge`].
pub(super) fn finish(shared: &StateShared, floor: CdrId) -> Result<(), StateError> {
    let mut batch = EngineBatch::new();
    put(&mut batch, Table::CdrIndex, key(shared.group), &floor)?;
    let _guard = shared.indexing();
    shared.engine().write(batch, Durability::State)?;
    shared.checkpoints.write_out_if_unbuffered()
}

fn key(group: GroupId) -> TableKey {
    TableKey::new(group).u8(0).u8(2)
}
