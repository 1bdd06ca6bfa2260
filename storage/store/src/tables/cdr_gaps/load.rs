//! Fills the gaps that a restore or a loss has left, with batches from backups.
//!
//! Invariant: only CDRs that are awaited or were lost are stored, and only from a cluster that shares
//! them with this one.

use std::ops::ControlFlow;

use holdline_model::{CdrId, ClusterId, GroupId};

use super::{CdrBatch, CdrBatchError, CdrRange, save, transfer};
use crate::engine::{Durability, EngineBatch, KeyRange, Read, ScanOrder, Table};
use crate::tables::cdr_index::id_from;
use crate::tables::{StateError, StateReader, cdrs};

/// The number of gaps at which a batch that would add another is rejected.
const MAX_GAPS: usize = 256;

/// A batch whose checksum and records are valid.
#[derive(Clone, Debug)]
pub struct CheckedCdrBatch(CdrBatch);

/// The reason why a batch from a backup was not stored.
#[derive(Debug, thiserror::Error)]
pub enum CdrLoadError {
    /// See [`StateReader::history_shared_with`].
    #[error(transparent)]
    Unrelated(#[from] UnrelatedCluster),
    #[error("the missing CDRs are split into {MAX_GAPS} ranges, which is the limit")]
    Fragmented,
    /// The write failed, which is fatal to the node.
    #[error(transparent)]
    State(#[from] StateError),
}

/// A backup is neither of this cluster nor of an ancestor.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "the backup is of the cluster with ID {0}, which is neither this cluster nor one from which it \
     was restored"
)]
pub struct UnrelatedCluster(pub ClusterId);

impl CdrBatch {
    /// Validates the batch, which takes longer than storing it.
    ///
    /// # Errors
    /// [`CdrBatchError::Corrupt`].
    pub fn check(self) -> Result<CheckedCdrBatch, CdrBatchError> {
        if self.is_valid() {
            Ok(CheckedCdrBatch(self))
        } else {
            Err(CdrBatchError::Corrupt(self.range.from))
        }
    }
}

impl CheckedCdrBatch {
    /// Returns the range that the batch covers.
    #[must_use]
    pub const fn range(&self) -> CdrRange {
        self.0.range
    }

    /// Returns the number of CDRs within `range`, without the records of other kinds.
    #[must_use]
    pub fn count(&self, range: CdrRange) -> u64 {
        let records = self.0.records.iter();
        records.filter(|(id, value)| range.contains(*id) && cdrs::is_cdr(value)).count() as u64
    }
}

impl StateReader {
    /// Returns the IDs for which the CDRs of `cluster` are also those of this cluster.
    ///
    /// # Errors
    /// `cluster` is neither this cluster nor an ancestor.
    pub fn history_shared_with(&self, cluster: ClusterId) -> Result<CdrRange, UnrelatedCluster> {
        let cache = self.shared.cache();
        if cache.cluster.as_ref().is_some_and(|own| own.cluster == cluster) {
            return Ok(CdrRange::ALL);
        }
        let mut ancestors = cache.retention.ancestors.iter();
        let ancestor = ancestors.find(|ancestor| ancestor.cluster == cluster);
        Ok(CdrRange { to: ancestor.ok_or(UnrelatedCluster(cluster))?.end, ..CdrRange::ALL })
    }

    /// Returns [`Self::cdr_gaps`] without the awaited ranges, which may exist only in backups.
    #[must_use]
    pub fn cdr_gaps_to_fetch(&self) -> Vec<CdrRange> {
        let awaited = self.shared.cache().retention.awaited.clone();
        CdrRange::subtract(&self.cdr_gaps(), awaited)
    }

    /// Makes the awaited ranges this node's gaps. A restore calls it on a state without CDRs.
    ///
    /// # Errors
    /// The write failed.
    pub fn await_cdrs(&self) -> Result<(), StateError> {
        let awaited = self.shared.cache().retention.awaited.clone();
        let mut held = self.shared.holdings();
        let mut batch = EngineBatch::new();
        save(&mut batch, self.shared.group, &awaited)?;
        self.shared.engine().write(batch, Durability::State)?;
        held.gaps = awaited;
        Ok(())
    }

    /// Stores those CDRs of a batch from a backup of `cluster` that are awaited and missing on this
    /// node, after applying the recorded erasures to them. Returns their number.
    ///
    /// `found` are lost ranges that the caller has just made awaited. The leader may have ended that
    /// at once, on the strength of earlier reports.
    ///
    /// # Errors
    /// See [`CdrLoadError`].
    pub fn load_cdr_batch(
        &self,
        cluster: ClusterId,
        batch: &CheckedCdrBatch,
        found: &[CdrRange],
    ) -> Result<u64, CdrLoadError> {
        let common = self.history_shared_with(cluster)?;
        let awaited = CdrRange::union(self.cdr_retention().awaited.iter().chain(found).copied());
        let awaited = common.clip(&awaited);
        let mut stored = 0;
        for wanted in batch.0.range.clip(&awaited) {
            let gaps = self.shared.holdings().gaps.clone();
            for part in wanted.clip(&gaps) {
                let splits = |gap: &CdrRange| gap.from < part.from && part.to < gap.to;
                if gaps.len() >= MAX_GAPS && gaps.iter().any(splits) {
                    return Err(CdrLoadError::Fragmented);
                }
                transfer::store(&self.shared, &batch.0, part)?;
                stored += batch.count(part);
            }
        }
        Ok(stored)
    }
}

/// Returns the ID at which the newest `max_bytes` of the CDRs in a range begin.
pub(crate) fn start_of_newest(
    view: &dyn Read,
    group: GroupId,
    range: CdrRange,
    max_bytes: usize,
) -> Result<CdrId, StateError> {
    let from = cdrs::key(group, range.from);
    let to = cdrs::key(group, range.to);
    let keys = KeyRange { from: &from, to: &to };
    let mut start = None;
    let mut bytes = 0;
    view.scan(Table::Cdrs, keys, ScanOrder::Backward, &mut |key, value| {
        bytes += value.len();
        if bytes < max_bytes {
            return ControlFlow::Continue(());
        }
        start = key.get(2..).and_then(id_from);
        ControlFlow::Break(())
    })?;
    Ok(start.unwrap_or(range.from))
}
