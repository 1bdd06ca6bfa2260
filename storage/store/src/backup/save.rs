//! Writes a group's state as a plaintext backup stream.

use std::io::Write;
use std::ops::ControlFlow;

use bytes::Bytes;
use holdline_codec as codec;
use holdline_model::{ClusterRecord, Format, GroupId};

use super::load::BackupCounts;
use super::{BackupError, BackupFrame, BackupHeader, BackupMetadata, FrameWriter};
use crate::engine::{Engine, KeyRange, ScanOrder, Table};
use crate::key::group_range;
use crate::snapshot::{BLOCK_BYTES, push_record};
use crate::tables::{StateReader, applied_key, cluster_key, format_key, gaps_of, lost_cdrs};

/// What a backup does about CDRs that the node is still fetching.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum OnGap {
    /// Fail with [`BackupError::MissingCdrs`].
    Fail,
    /// List them in [`BackupHeader::lost_cdrs`].
    RecordAsLost,
}

impl StateReader {
    /// Writes a consistent plaintext backup to `out` without blocking apply, and returns the number
    /// of records. Blocks on disk I/O and on `out`.
    ///
    /// # Errors
    /// [`BackupError::NoState`] before the cluster is formed, [`BackupError::MissingCdrs`], or an
    /// I/O error.
    pub fn back_up(
        &self,
        metadata: BackupMetadata,
        on_gap: OnGap,
        out: &mut dyn Write,
    ) -> Result<u64, BackupError> {
        let written = self.shared.checkpoints.write_out();
        written.map_err(|cause| BackupError::State { cause: Box::new(cause) })?;
        let engine = self.shared.engine();
        let bytes = Table::STATE.map(|table| engine.estimated_bytes(table));
        let metadata = BackupMetadata { estimated_bytes: bytes.iter().sum(), ..metadata };
        save(engine, self.shared.group, metadata, on_gap, out)
    }
}

fn save(
    engine: &dyn Engine,
    group: GroupId,
    metadata: BackupMetadata,
    on_gap: OnGap,
    out: &mut dyn Write,
) -> Result<u64, BackupError> {
    let view = engine.view();
    let unreadable = |cause| BackupError::State { cause: Box::new(cause) };
    let mut lacking = gaps_of(view.as_ref(), group).map_err(unreadable)?;
    if let (Some(gap), OnGap::Fail) = (lacking.first(), on_gap) {
        return Err(BackupError::MissingCdrs(*gap));
    }
    lacking.extend(lost_cdrs(view.as_ref(), group).map_err(unreadable)?);
    lacking.sort_unstable_by_key(|range| range.from);
    let applied = view.get(Table::Meta, &applied_key(group))?.ok_or(BackupError::NoState)?;
    let cluster = view.get(Table::Meta, &cluster_key(group))?.ok_or(BackupError::NoState)?;
    let header = BackupHeader {
        format: format(view.get(Table::Meta, &format_key(group))?)?,
        cluster: codec::decode::<ClusterRecord>(&cluster)?.cluster,
        group,
        metadata,
        lost_cdrs: lacking,
        applied: Bytes::from(applied),
        encryption: None,
    };
    let mut writer = FrameWriter::begin(out, &header, None)?;
    let mut counts: BackupCounts = [0; Table::ALL.len()];
    let mut block = Vec::new();
    let (from, to) = group_range(group);
    for table in Table::STATE {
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
    drop(view);
    if !block.is_empty() {
        writer.frame(BackupFrame::Records(block))?;
    }
    writer.frame(BackupFrame::Footer(codec::encode(&counts)?))?;
    writer.into_inner().flush()?;
    Ok(counts.iter().sum())
}

/// Decodes the stored format number. If none is stored, the format is the oldest one.
fn format(stored: Option<Vec<u8>>) -> Result<u32, BackupError> {
    let format = stored.map(|bytes| codec::decode::<Format>(&bytes)).transpose()?;
    Ok(format.unwrap_or_default().0.into())
}
