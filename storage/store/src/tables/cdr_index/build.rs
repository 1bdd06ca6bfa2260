//! Builds the index in batches, concurrently with apply.

use std::ops::ControlFlow;

use holdline_codec as codec;
use holdline_model::{Cdr, Millis};

use super::dates::Dates;
use super::terms::{ENTRY, HINTS, TermHasher};
use super::times::{self, BUCKET_MS, TimeEntry};
use super::{FIRST, IndexProgress, progress, progress_key, segments, successor};
use crate::engine::{Durability, EngineBatch, StagedIndex, Table};
use crate::key::{TableKey, group_range};
use crate::tables::cdr_gaps::CdrHoldings;
use crate::tables::shared::StateShared;
use crate::tables::{StateError, cdrs};

/// The number of CDRs indexed per write batch. Each has about eleven entries. Larger batches
/// outgrow the allocator's caches, and the allocation then costs more than the indexing.
const CDRS_PER_WRITE: usize = 32;

/// The result of one indexing step.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct IndexState {
    /// The number of CDRs indexed.
    pub indexed: usize,
    /// True if more CDRs may remain to be indexed.
    pub more: bool,
}

/// Indexes up to `limit` more CDRs.
pub(crate) fn index(shared: &StateShared, limit: usize) -> Result<IndexState, StateError> {
    // Exclude other indexing steps and snapshot installations.
    let _guard = shared.indexing();
    let mut all = IndexState { indexed: 0, more: true };
    while all.more && all.indexed < limit {
        let step =
            IndexBatch::read(shared, resume(shared)?, (limit - all.indexed).min(CDRS_PER_WRITE))?;
        let batch = EngineBatch::of(Table::CdrIndex, step.entries());
        let step = finish(shared, step.at, step.state, batch)?;
        all = IndexState { indexed: all.indexed + step.indexed, more: step.more };
    }
    Ok(all)
}

/// The index entries of many CDRs, sorted and ready for ingestion.
#[derive(Debug)]
pub struct IndexBacklog {
    staged: Option<StagedIndex>,
    at: IndexProgress,
    state: IndexState,
    /// The holdings before the CDRs were read.
    held: CdrHoldings,
}

/// See [`crate::StateReader::sort_cdr_backlog`].
pub(crate) fn sort_backlog(shared: &StateShared, limit: usize) -> Result<IndexBacklog, StateError> {
    let engine = shared.engine();
    let guard = shared.indexing();
    let at = resume(shared)?;
    let held = shared.holdings().clone();
    drop(guard);
    let step = IndexBatch::read(shared, at, if engine.may_ingest_index() { limit } else { 0 })?;
    let staged = (step.state.indexed > 0).then(|| engine.stage_index(&mut step.entries()));
    Ok(IndexBacklog { staged: staged.transpose()?, at: step.at, state: step.state, held })
}

/// Ingests a staged backlog. A crash may preserve the entries but lose the progress record, which
/// is harmless: the entries are correct and are simply written again.
pub(crate) fn ingest(
    shared: &StateShared,
    backlog: IndexBacklog,
) -> Result<IndexState, StateError> {
    let IndexBacklog { staged, at, state, held } = backlog;
    let _guard = shared.indexing();
    if shared.holdings().has_lost_since(&held, at.next) {
        return Ok(IndexState { indexed: 0, more: true });
    }
    if let Some(staged) = staged {
        shared.checkpoints.write_out_deleted_ranges(Table::CdrIndex)?;
        shared.engine().ingest_index(staged)?;
    }
    finish(shared, at, state, EngineBatch::new())
}

/// The index entries for the next batch of CDRs.
struct IndexBatch {
    state: IndexState,
    at: IndexProgress,
    times: Vec<(TableKey, Vec<u8>)>,
    /// Each entry's key, its hint bytes and the number of valid hints.
    terms: Vec<([u8; ENTRY], [u8; HINTS], u8)>,
}

impl IndexBatch {
    fn read(shared: &StateShared, mut at: IndexProgress, limit: usize) -> Result<Self, StateError> {
        let engine = shared.engine();
        let group = shared.group;
        let hash = TermHasher::new(group, engine.index_key());
        let floor = shared.cache().retention.floor;
        engine.set_index_floor(group, super::floor(floor));
        at.next = at.next.max(floor);
        let mut times = Vec::new();
        let mut terms = Vec::new();
        let mut state = IndexState { indexed: 0, more: false };
        cdrs::scan_all(engine, &cdrs::key(group, at.next), &first_missing(shared), |record| {
            if state.indexed == limit {
                state.more = true;
                return ControlFlow::Break(());
            }
            state.indexed += 1;
            let id = record.cdr().id;
            at.next = successor(id);
            if let holdline_model::HistoryRecord::Cdr(cdr) = &record {
                times.extend(
                    at.advance(cdr).map(|time| (times::key(group, time.bucket), time.value())),
                );
            }
            hash.of_record(&record, |term, hints| {
                let mut all = [0; HINTS];
                let mut known = 0;
                for (place, hint) in all.iter_mut().zip(hints) {
                    *place = *hint;
                    known += 1;
                }
                terms.push((term.entry(at.segment.0, id), all, known));
            });
            ControlFlow::Continue(())
        })?;
        // The keys differ only in their last bytes, and integers compare faster than bytes.
        terms.sort_unstable_by_key(|(key, ..)| {
            key.last_chunk().map(|end| u128::from_be_bytes(*end))
        });
        terms.dedup_by_key(|(key, ..)| *key);
        Ok(Self { state, at, times, terms })
    }

    /// Returns the entries in key order.
    fn entries(&self) -> impl Iterator<Item = (&[u8], &[u8])> {
        let times = self.times.iter().map(|(key, value)| (&**key, value.as_slice()));
        let terms = self.terms.iter();
        times
            .chain(terms.map(|(key, all, known)| (key.as_slice(), all.split_at((*known).into()).0)))
    }
}

/// Writes `batch` together with the progress record, and starts a new segment if one is due.
fn finish(
    shared: &StateShared,
    mut at: IndexProgress,
    state: IndexState,
    mut batch: EngineBatch,
) -> Result<IndexState, StateError> {
    if at.count.saturating_sub(at.segment.1) >= segments::SEGMENT_CDRS {
        at.segment = (at.next, at.count);
        batch.put(Table::CdrIndex, segments::key(shared.group, at.next), Vec::<u8>::new());
        at.write(shared, batch)?;
        shared.checkpoints.flush()?;
    } else if state.indexed > 0 {
        at.write(shared, batch)?;
    }
    if !state.more {
        let mut held = shared.holdings();
        held.is_indexed = held.next_gap(FIRST).is_none();
    }
    Ok(state)
}

/// Returns the indexing progress. Discards an index that was built with another key or layout.
fn resume(shared: &StateShared) -> Result<IndexProgress, StateError> {
    let engine = shared.engine();
    let fingerprint = TermHasher::new(shared.group, engine.index_key()).fingerprint();
    if let Some(at) = progress(engine, shared.group, fingerprint)? {
        return Ok(at);
    }
    let mut batch = EngineBatch::new();
    // Start at the time entries, to preserve the gaps, which sort before them.
    batch.delete_range(Table::CdrIndex, times::key(shared.group, 0), group_range(shared.group).1);
    let begun = IndexProgress {
        fingerprint,
        next: FIRST,
        latest: Millis(0),
        disorder_ms: 0,
        dates: Dates::default(),
        count: 0,
        segment: (FIRST, 0),
    };
    begun.write(shared, batch).map(|()| begun)
}

/// Returns the key of the first missing CDR, or the end of the group if there is no gap.
fn first_missing(shared: &StateShared) -> Vec<u8> {
    let gap = shared.holdings().next_gap(FIRST);
    gap.map_or_else(
        || group_range(shared.group).1,
        |gap| cdrs::key(shared.group, gap.from).to_vec(),
    )
}

impl IndexProgress {
    fn write(&self, shared: &StateShared, mut batch: EngineBatch) -> Result<(), StateError> {
        let table = Table::CdrIndex;
        let record = codec::encode(self).map_err(|cause| StateError::Encode { table, cause })?;
        batch.put(table, progress_key(shared.group), record);
        shared.checkpoints.wait_for_capacity()?;
        shared.engine().write(batch, Durability::State)?;
        shared.checkpoints.write_out_if_unbuffered()
    }

    /// Advances the times past `cdr`. Returns its time entry if it starts a bucket.
    fn advance(&mut self, cdr: &Cdr) -> Option<TimeEntry> {
        let is_first = self.latest == Millis(0);
        let before = self.latest.0 / BUCKET_MS;
        let ended = cdr.ended_on_cluster_clock();
        self.dates.add(cdr.utc_offset, ended);
        self.disorder_ms = self.disorder_ms.max(self.latest.since(ended));
        self.latest = self.latest.max(ended);
        let entry =
            TimeEntry { bucket: self.latest.0 / BUCKET_MS, id: cdr.id, ordinal: self.count };
        self.count += 1;
        (is_first || entry.bucket > before).then_some(entry)
    }
}
