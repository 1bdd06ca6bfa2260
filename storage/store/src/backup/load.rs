//! Verifies a backup, or loads it into an engine.

use std::io::Read;

use bytes::Bytes;
use holdline_codec as codec;

use super::{BackupError, BackupFrame, FrameReader};
use crate::engine::{Durability, Engine, EngineBatch, Table};
use crate::snapshot::pop_record;

/// Record counts, indexed by table ordinal.
pub(super) type BackupCounts = [u64; Table::ALL.len()];

/// A summary of a backup's contents.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct BackupContents {
    /// The total size in bytes.
    pub bytes: u64,
    /// The number of record frames.
    pub frames: u64,
    /// The record count of each table. Empty if the backup is encrypted and was not unlocked.
    pub tables: Vec<(Table, u64)>,
}

/// Reads the backup to its end and verifies it. If it is encrypted and was not unlocked, only the
/// checksums and lengths are verified.
///
/// # Errors
/// Any error of [`FrameReader::next_frame`].
pub fn verify_backup<R: Read>(reader: &mut FrameReader<R>) -> Result<BackupContents, BackupError> {
    let is_readable = reader.is_readable();
    walk(reader, is_readable, |_, _, _| Ok(()))
}

/// Writes all records to an engine that holds no data for the group, and flushes them.
///
/// # Errors
/// Any error of [`FrameReader::next_frame`] or of the engine.
pub fn load<R: Read>(
    reader: &mut FrameReader<R>,
    engine: &dyn Engine,
) -> Result<BackupContents, BackupError> {
    let mut batch = EngineBatch::new();
    let contents = walk(reader, true, |table, key, value| {
        batch.put(table, key, Bytes::copy_from_slice(value));
        if batch.bytes() >= BATCH_BYTES {
            engine.write(std::mem::take(&mut batch), Durability::State)?;
        }
        Ok(())
    })?;
    engine.write(batch, Durability::State)?;
    engine.flush_state()?;
    Ok(contents)
}

fn walk<R: Read>(
    reader: &mut FrameReader<R>,
    is_readable: bool,
    mut visit: impl FnMut(Table, &[u8], &[u8]) -> Result<(), BackupError>,
) -> Result<BackupContents, BackupError> {
    let group = reader.header().group.0.to_be_bytes();
    let mut counts: BackupCounts = [0; Table::ALL.len()];
    let mut contents = BackupContents::default();
    loop {
        let at = reader.at();
        let corrupt = |what| BackupError::Corrupt { at, what };
        match reader.next_frame()? {
            BackupFrame::Records(payload) => {
                contents.frames += 1;
                let mut rest = payload.as_slice();
                while is_readable && !rest.is_empty() {
                    let record =
                        pop_record(&mut rest).filter(|record| record.key.starts_with(&group));
                    let record = record.ok_or_else(|| corrupt("malformed record"))?;
                    if let Some(count) = counts.get_mut(usize::from(record.table.ordinal())) {
                        *count += 1;
                    }
                    visit(record.table, record.key, record.value)?;
                }
            }
            BackupFrame::Footer(payload) => {
                if is_readable && codec::decode::<BackupCounts>(&payload).ok() != Some(counts) {
                    return Err(corrupt("the record counts do not match the footer"));
                }
                contents.bytes = reader.at();
                let count = |table: Table| counts.get(usize::from(table.ordinal())).copied();
                let all = Table::STATE.map(|table| (table, count(table).unwrap_or(0)));
                contents.tables = if is_readable { all.to_vec() } else { Vec::new() };
                return Ok(contents);
            }
        }
    }
}

/// The size at which a write batch is submitted to the engine, in bytes.
const BATCH_BYTES: usize = 1 << 20;
