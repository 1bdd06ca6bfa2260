//! Replaces a group's state with a snapshot, safely across a crash at any point.
//!
//! 1. Write and sync a marker that names the file.
//! 2. Delete the old state and write the new one, bypassing the write-ahead log. Existing CDRs are
//!    retained, and the first batch records the missing ones as a gap. Erasures are then applied to
//!    the retained ones.
//! 3. Flush the state.
//! 4. Remove the marker and sync.
//!
//! While the marker exists the state tables are invalid, and opening the state repeats the
//! installation.

use bytes::Bytes;
use holdline_codec as codec;
use holdline_model::GroupId;

use crate::engine::{Durability, Engine, EngineBatch, EngineError, Table};
use crate::key::group_range;
use crate::log::installing_key;
use crate::snapshot::{SnapshotError, SnapshotFile, SnapshotStore};
use crate::tables::{StateError, apply_erasures, reconcile_cdrs};

/// The size at which a write batch is submitted to the engine, in bytes.
const BATCH_BYTES: usize = 1 << 20;

/// Installs a verified snapshot file.
pub(crate) fn install(
    engine: &dyn Engine,
    group: GroupId,
    snapshots: &SnapshotStore,
    file: &SnapshotFile,
) -> Result<(), SnapshotError> {
    if file.header.group != group {
        let path = file.path.clone();
        let found = file.header.group;
        return Err(SnapshotError::OtherGroup { path, found, expected: group });
    }
    let mut registry = snapshots.lock();
    // Verify the file again, because it is the only copy of the state once the marker is written.
    // No other task can remove it while the registry is locked, and later builds remove only older
    // files.
    let file = snapshots.load(group, file.sequence)?;
    let mut mark = EngineBatch::new();
    mark.put(Table::Vote, installing_key(group), codec::encode(&file.sequence)?);
    engine.write(mark, Durability::Synced)?;
    registry.installs += 1;
    // A snapshot that was built concurrently has a higher number but may contain an older state.
    snapshots.remove_where(group, |other| other != file.sequence)?;
    drop(registry);
    replace(engine, group, &file)
}

/// Completes an installation that was interrupted by a crash, if there is one.
pub(crate) fn resume(
    engine: &dyn Engine,
    group: GroupId,
    snapshots: &SnapshotStore,
) -> Result<(), StateError> {
    let Some(mark) = engine.get(Table::Vote, &installing_key(group))? else { return Ok(()) };
    let sequence = codec::decode::<u64>(&mark).map_err(|cause| StateError::Corrupt {
        table: Table::Vote,
        key: installing_key(group).to_vec(),
        cause,
    })?;
    tracing::info!(
        event = "snapshot.reinstalling", %group, sequence,
        "resuming an interrupted snapshot installation"
    );
    snapshots.load(group, sequence).and_then(|file| replace(engine, group, &file)).map_err(
        |cause| StateError::HalfInstalled {
            path: snapshots.path(group, sequence),
            cause: Box::new(cause),
        },
    )
}

fn replace(engine: &dyn Engine, group: GroupId, file: &SnapshotFile) -> Result<(), SnapshotError> {
    let (from, to) = group_range(group);
    let mut batch = EngineBatch::new();
    for table in Table::STATE.into_iter().filter(|table| *table != Table::Cdrs) {
        batch.delete_range(table, from.as_slice(), to.as_slice());
    }
    reconcile_cdrs(engine, group, file.header.omitted_cdrs, &mut batch)
        .map_err(|cause| SnapshotError::Reload { cause: Box::new(cause) })?;
    file.for_each_record(|record| {
        batch.put(record.table, record.key, Bytes::copy_from_slice(record.value));
        if batch.bytes() >= BATCH_BYTES {
            engine.write(std::mem::take(&mut batch), Durability::State)?;
        }
        Ok(())
    })?;
    engine.write(batch, Durability::State)?;
    apply_erasures(engine, group)
        .map_err(|cause| SnapshotError::Reload { cause: Box::new(cause) })?;
    engine.flush_state()?;
    remove_mark(engine, group)?;
    Ok(())
}

fn remove_mark(engine: &dyn Engine, group: GroupId) -> Result<(), EngineError> {
    let mut batch = EngineBatch::new();
    batch.delete(Table::Vote, installing_key(group));
    engine.write(batch, Durability::Synced)
}
