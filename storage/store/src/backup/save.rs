//! Writes a group's state and CDRs as a plaintext backup stream.
//!
//! A view keeps RocksDB from reclaiming whatever is overwritten or purged meanwhile. CDRs do not
//! change, so a long backup reads most of them without one.

use std::io::Write;
use std::ops::ControlFlow;

use bytes::Bytes;
use holdline_codec as codec;
use holdline_model::{CdrId, CdrRange, ClusterId, ClusterRecord, Format, GroupId};

use super::load::BackupCounts;
use super::{BackupError, BackupFrame, BackupHeader, BackupMetadata, FrameWriter};
use crate::engine::{KeyRange, Read, ScanOrder, Table};
use crate::key::group_range;
use crate::snapshot::{BLOCK_BYTES, push_record};
use crate::tables::{
    StateReader, applied_key, cluster_key, format_key, gaps_of, lost_cdrs, omitted_cdrs, scan_cdrs,
    start_of_newest,
};

/// The bytes of CDRs that are read from the view of the state. This head start keeps the retention
/// from purging the oldest CDRs before the backup reaches them.
const VIEW_BYTES: u64 = if cfg!(test) { 256 << 10 } else { 512 << 20 };

/// The bytes of the newest CDRs that come first in a backup. Sinks and consumers usually stand among
/// them, and so continue as soon as a load begins.
const NEWEST_BYTES: usize = if cfg!(test) { 64 << 10 } else { 32 << 20 };

/// Which CDRs a backup contains. Every backup contains the whole state.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CdrSelection {
    All,
    None,
    /// Those that an earlier backup lacks.
    Since {
        /// The cluster of that backup: this one, or one from which it was restored.
        cluster: ClusterId,
        /// Its [`BackupHeader::continued_at`].
        from: CdrId,
    },
}

/// What a backup does about CDRs that the node is still fetching. Awaited CDRs are always omitted,
/// so that a restored cluster can be backed up at once.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum OnGap {
    /// Fail with [`BackupError::MissingCdrs`].
    Fail,
    /// List them in [`BackupHeader::missing`].
    Omit,
}

impl StateReader {
    /// Writes a consistent plaintext backup to `out` without blocking apply, and returns the number
    /// of records. Blocks on disk I/O and on `out`.
    ///
    /// # Errors
    /// [`BackupError::NoState`] before the cluster is formed, [`BackupError::MissingCdrs`],
    /// [`BackupError::Unrelated`], [`BackupError::BehindEarlierBackup`], [`BackupError::Overtaken`],
    /// or an I/O error.
    pub fn back_up(
        &self,
        metadata: BackupMetadata,
        selection: CdrSelection,
        on_gap: OnGap,
        out: &mut dyn Write,
    ) -> Result<u64, BackupError> {
        let from = match selection {
            CdrSelection::All => Some(CdrRange::ALL.from),
            CdrSelection::None => None,
            CdrSelection::Since { cluster, from } => {
                Some(from.min(self.history_shared_with(cluster)?.to))
            }
        };
        self.shared.checkpoints.write_out()?;
        let engine = self.shared.engine();
        let group = self.shared.group;
        let state_bytes: u64 = state_tables().map(|table| engine.estimated_bytes(table)).sum();
        let estimated_bytes = match selection {
            CdrSelection::All => state_bytes + engine.estimated_bytes(Table::Cdrs),
            CdrSelection::None => state_bytes,
            CdrSelection::Since { .. } => 0,
        };
        let metadata = BackupMetadata { estimated_bytes, ..metadata };
        let view = engine.view();
        let header = describe(view.as_ref(), group, metadata, from)?;
        let to_fetch = CdrRange::subtract(&header.missing, self.cdr_retention().awaited);
        if let (Some(gap), OnGap::Fail) = (to_fetch.first(), on_gap) {
            return Err(BackupError::MissingCdrs(*gap));
        }
        let mut writer = FrameWriter::begin(out, &header, None)?;
        let records = write_state(view.as_ref(), group, &mut writer)?;
        let cdrs = write_cdrs(self, view, &header, &mut writer)?;
        writer.frame(BackupFrame::End)?;
        writer.into_inner().flush()?;
        Ok(records + cdrs)
    }
}

fn state_tables() -> impl Iterator<Item = Table> {
    Table::STATE.into_iter().filter(|table| *table != Table::Cdrs)
}

/// Returns the header of a backup of `view` that has the CDRs at and after `from`.
fn describe(
    view: &dyn Read,
    group: GroupId,
    metadata: BackupMetadata,
    from: Option<CdrId>,
) -> Result<BackupHeader, BackupError> {
    let applied = view.get(Table::Meta, &applied_key(group))?.ok_or(BackupError::NoState)?;
    let cluster = view.get(Table::Meta, &cluster_key(group))?.ok_or(BackupError::NoState)?;
    let cdrs = omitted_cdrs(view, group)?;
    if let Some(earlier) = from.filter(|from| *from > cdrs.to) {
        return Err(BackupError::BehindEarlierBackup { earlier, end: cdrs.to });
    }
    let history = from.map(|from| CdrRange { from: from.max(cdrs.from), ..cdrs });
    let within = |ranges: Vec<CdrRange>| history.map_or_else(Vec::new, |all| all.clip(&ranges));
    Ok(BackupHeader {
        format: format(view.get(Table::Meta, &format_key(group))?)?,
        cluster: codec::decode::<ClusterRecord>(&cluster)?.cluster,
        group,
        metadata,
        cdrs,
        history,
        missing: within(gaps_of(view, group)?),
        lost: within(lost_cdrs(view, group)?),
        applied: Bytes::from(applied),
        encryption: None,
    })
}

/// Writes the records and their footer, and returns their number.
fn write_state<W: Write>(
    view: &dyn Read,
    group: GroupId,
    writer: &mut FrameWriter<W>,
) -> Result<u64, BackupError> {
    let mut counts: BackupCounts = [0; Table::ALL.len()];
    let mut block = Vec::new();
    let (from, to) = group_range(group);
    for table in state_tables() {
        let mut failed = None;
        let range = KeyRange { from: &from, to: &to };
        view.scan(table, range, ScanOrder::Forward, &mut |key, value| {
            if push_record(&mut block, table, key, value).is_none() {
                let what = "record too large";
                failed = Some(BackupError::Corrupt { at: writer.bytes(), what });
                return ControlFlow::Break(());
            }
            if let Some(count) = counts.get_mut(usize::from(table.ordinal())) {
                *count += 1;
            }
            if block.len() < BLOCK_BYTES {
                return ControlFlow::Continue(());
            }
            match writer.frame(BackupFrame::Records(std::mem::take(&mut block))) {
                Ok(()) => ControlFlow::Continue(()),
                Err(error) => {
                    failed = Some(error);
                    ControlFlow::Break(())
                }
            }
        })?;
        failed.map_or(Ok(()), Err)?;
    }
    if !block.is_empty() {
        writer.frame(BackupFrame::Records(block))?;
    }
    writer.frame(BackupFrame::Footer(codec::encode(&counts)?))?;
    Ok(counts.iter().sum())
}

/// Writes the CDRs that the header promises, and returns their number. `view` is that of the header.
fn write_cdrs<W: Write>(
    state: &StateReader,
    view: Box<dyn Read + '_>,
    header: &BackupHeader,
    writer: &mut FrameWriter<W>,
) -> Result<u64, BackupError> {
    let group = header.group;
    let contained = header.contained();
    let Some(last) = contained.last() else { return Ok(0) };
    let split = start_of_newest(view.as_ref(), group, *last, NEWEST_BYTES)?;
    let newest = CdrRange::starting_at(split);
    let older = CdrRange::subtract(&contained, [newest]);
    let view_ends_at = writer.bytes() + VIEW_BYTES;
    let mut view = Some(view);
    let mut records = 0;
    for mut rest in newest.clip(&contained).into_iter().chain(older) {
        while rest.from < rest.to {
            if writer.bytes() >= view_ends_at {
                view = None;
            }
            let batch = match &view {
                Some(view) => scan_cdrs(view.as_ref(), group, rest, BLOCK_BYTES)?,
                None => state.cdr_batch(rest, BLOCK_BYTES)?.ok_or(BackupError::Overtaken(rest))?,
            };
            writer.frame(BackupFrame::of_cdrs(&batch)?)?;
            records += batch.records.len() as u64;
            rest.from = batch.range.to;
        }
    }
    Ok(records)
}

/// Decodes the stored format number. If none is stored, the format is the oldest one.
fn format(stored: Option<Vec<u8>>) -> Result<u32, BackupError> {
    let format = stored.map(|bytes| codec::decode::<Format>(&bytes)).transpose()?;
    Ok(format.unwrap_or_default().0.into())
}
