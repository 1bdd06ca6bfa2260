//! Verifies a backup, or loads its state into an engine.

use std::io::Read;

use bytes::Bytes;
use holdline_codec as codec;

use super::{BackupError, BackupFrame, FrameReader};
use crate::engine::{Durability, Engine, EngineBatch, Table};
use crate::snapshot::pop_record;
use crate::tables::CdrRange;

/// Record counts, indexed by table ordinal.
pub(super) type BackupCounts = [u64; Table::ALL.len()];

/// A summary of a backup's contents.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct BackupContents {
    /// The number of bytes that were read.
    pub bytes: u64,
    /// The number of frames with records or CDRs.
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
    let mut contents = verify_state(reader)?;
    if reader.is_readable() {
        verify_cdrs(reader, &mut contents)?;
    } else {
        while reader.next_frame()? != BackupFrame::End {
            contents.frames += 1;
        }
    }
    Ok(BackupContents { bytes: reader.at(), ..contents })
}

/// Like [`verify_backup`], but stops before the CDRs.
///
/// # Errors
/// Any error of [`FrameReader::next_frame`].
pub fn verify_state<R: Read>(reader: &mut FrameReader<R>) -> Result<BackupContents, BackupError> {
    let is_readable = reader.is_readable();
    walk(reader, is_readable, |_, _, _| Ok(()))
}

fn verify_cdrs<R: Read>(
    reader: &mut FrameReader<R>,
    contents: &mut BackupContents,
) -> Result<(), BackupError> {
    let mut expected = reader.header().contained();
    let mut cdrs = 0;
    loop {
        let at = reader.at();
        let corrupt = |what| BackupError::Corrupt { at, what };
        let batch = match reader.next_cdrs()? {
            None if expected.is_empty() => break,
            Some(batch) if expected.iter().any(|range| range.covers(batch.range)) => batch,
            Some(_) | None => return Err(corrupt("the CDRs do not match the range in the header")),
        };
        expected = CdrRange::subtract(&expected, [batch.range]);
        cdrs += batch.check().map_err(|_| corrupt("malformed CDR"))?.count(CdrRange::ALL);
        contents.frames += 1;
    }
    if let Some((_, count)) = contents.tables.iter_mut().find(|(table, _)| *table == Table::Cdrs) {
        *count = cdrs;
    }
    Ok(())
}

/// Writes the state to an engine that holds no data for the group, and flushes it. The CDRs are not
/// read.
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
            BackupFrame::Cdrs(_) | BackupFrame::End => {
                return Err(corrupt("the state has no footer"));
            }
        }
    }
}

/// The size at which a write batch is submitted to the engine, in bytes.
const BATCH_BYTES: usize = 1 << 20;
