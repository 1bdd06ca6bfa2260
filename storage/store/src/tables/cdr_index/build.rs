//! Makes the index, a lot of records at a time, beside apply.

use std::ops::ControlFlow;

use holdline_codec as codec;
use holdline_model::{Cdr, CdrId, Millis};

use super::terms::{ENTRY, HINTS, TermHasher};
use super::{FIRST, IndexProgress, id_bytes, progress, progress_key, successor, time_key};
use crate::engine::{Durability, EngineBatch, StagedIndex, Table};
use crate::tables::cdr_gaps::CdrHoldings;
use crate::tables::store::StateShared;
use crate::tables::{StateError, TableKey, cdrs, group_range};

/// Records whose entries are written together. Each has some eleven: a batch of many records outgrows what
/// the allocator keeps, and finding memory for it anew costs more than what is in it.
const WRITTEN_TOGETHER: usize = 32;

/// How the index stands after a lot.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct IndexState {
    /// Records that were indexed.
    pub indexed: usize,
    /// Whether there may be more to index.
    pub more: bool,
}

/// The oldest records that are old enough to go.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct OldestCdrs {
    /// The first that stays.
    pub before: CdrId,
    /// How many go.
    pub records: u32,
}

/// Indexes up to `limit` records that are not indexed yet.
pub(crate) fn index(shared: &StateShared, limit: usize) -> Result<IndexState, StateError> {
    // Neither another lot nor the installation of a snapshot meanwhile.
    let _turn = shared.indexing();
    let mut all = IndexState { indexed: 0, more: true };
    while all.more && all.indexed < limit {
        let lot =
            IndexLot::read(shared, resume(shared)?, (limit - all.indexed).min(WRITTEN_TOGETHER))?;
        let batch = EngineBatch::of(Table::CdrIndex, lot.entries());
        let lot = finish(shared, lot.at, lot.state, batch)?;
        all = IndexState { indexed: all.indexed + lot.indexed, more: lot.more };
    }
    Ok(all)
}

/// The entries of many records, sorted and ready to be ingested.
#[derive(Debug)]
pub struct IndexBacklog {
    staged: Option<StagedIndex>,
    at: IndexProgress,
    state: IndexState,
    /// As it was before they were read.
    held: CdrHoldings,
}

/// See [`crate::StateReader::sort_cdr_backlog`].
pub(crate) fn sort_backlog(shared: &StateShared, limit: usize) -> Result<IndexBacklog, StateError> {
    let engine = shared.engine_as_is();
    let turn = shared.indexing();
    let (at, held) = (resume(shared)?, shared.holdings().clone());
    drop(turn);
    let lot = IndexLot::read(shared, at, if engine.may_ingest_index() { limit } else { 0 })?;
    let staged = (lot.state.indexed > 0).then(|| engine.stage_index(&mut lot.entries()));
    Ok(IndexBacklog { staged: staged.transpose()?, at: lot.at, state: lot.state, held })
}

/// After a crash the entries may be there without their progress: they are true, and are written again.
pub(crate) fn ingest(
    shared: &StateShared,
    backlog: IndexBacklog,
) -> Result<IndexState, StateError> {
    let IndexBacklog { staged, at, state, held } = backlog;
    let _turn = shared.indexing();
    if shared.holdings().has_lost_since(&held, at.next) {
        return Ok(IndexState { indexed: 0, more: true });
    }
    staged.map_or(Ok(()), |staged| shared.engine_as_is().ingest_index(staged))?;
    finish(shared, at, state, EngineBatch::new())
}

/// The entries of the next records.
struct IndexLot {
    state: IndexState,
    at: IndexProgress,
    times: Vec<(TableKey, [u8; 12])>,
    /// Key, hints, and how many of them count.
    terms: Vec<([u8; ENTRY], [u8; HINTS], u8)>,
}

impl IndexLot {
    fn read(shared: &StateShared, mut at: IndexProgress, limit: usize) -> Result<Self, StateError> {
        // What is not written yet is for the next time: apply would wait for this thread, which yields to all.
        let (engine, group) = (shared.engine_as_is(), shared.group);
        let hash = TermHasher::new(group, engine.index_key());
        let floor = shared.cache().retention.floor;
        engine.set_cdr_floor(group, floor.index);
        at.next = at.next.max(floor);
        let (mut times, mut terms) = (Vec::new(), Vec::new());
        let mut state = IndexState { indexed: 0, more: false };
        cdrs::scan(engine, &cdrs::key(group, at.next), &first_missing(shared), |cdr: Cdr| {
            if state.indexed == limit {
                state.more = true;
                return ControlFlow::Break(());
            }
            state.indexed += 1;
            times.extend(at.note(&cdr).map(|bucket| (time_key(group, bucket), id_bytes(cdr.id))));
            hash.of(&cdr, |term, hints| {
                let (mut all, mut known) = ([0; HINTS], 0);
                for (place, hint) in all.iter_mut().zip(hints) {
                    (*place, known) = (*hint, known + 1);
                }
                terms.push((term.entry(cdr.id), all, known));
            });
            ControlFlow::Continue(())
        })?;
        // As numbers, which are compared faster than bytes.
        terms.sort_unstable_by_key(|([first, rest @ ..], ..)| (*first, u128::from_be_bytes(*rest)));
        terms.dedup_by_key(|(key, ..)| *key);
        Ok(Self { state, at, times, terms })
    }

    /// In the order of their keys.
    fn entries(&self) -> impl Iterator<Item = (&[u8], &[u8])> {
        let times = self.times.iter().map(|(key, id)| (&**key, id.as_slice()));
        let terms = self.terms.iter();
        times
            .chain(terms.map(|(key, all, known)| (key.as_slice(), all.split_at((*known).into()).0)))
    }
}

/// Writes `batch` with the progress.
fn finish(
    shared: &StateShared,
    at: IndexProgress,
    state: IndexState,
    batch: EngineBatch,
) -> Result<IndexState, StateError> {
    if state.indexed > 0 {
        at.write(shared, batch)?;
    }
    if !state.more {
        let mut held = shared.holdings();
        held.is_indexed = held.next_gap(FIRST).is_none();
    }
    Ok(state)
}

/// How far the index has come. What another key or program has made is thrown away.
fn resume(shared: &StateShared) -> Result<IndexProgress, StateError> {
    let engine = shared.engine_as_is();
    let fingerprint = TermHasher::new(shared.group, engine.index_key()).fingerprint();
    if let Some(at) = progress(engine, shared.group, fingerprint)? {
        return Ok(at);
    }
    let mut batch = EngineBatch::new();
    // The gaps lie before that.
    batch.delete_range(Table::CdrIndex, time_key(shared.group, 0), group_range(shared.group).1);
    let begun = IndexProgress { fingerprint, next: FIRST, latest: Millis(0), disorder_ms: 0 };
    begun.write(shared, batch).map(|()| begun)
}

/// The key before which all records are there that were not purged.
fn first_missing(shared: &StateShared) -> Vec<u8> {
    let gap = shared.holdings().next_gap(FIRST);
    gap.map_or_else(
        || group_range(shared.group).1,
        |gap| cdrs::key(shared.group, gap.from).to_vec(),
    )
}

/// Up to `limit` of the oldest records, all of calls that ended before `cutoff`, none after `last`; see
/// [`crate::StateReader::oldest_cdrs`].
pub(crate) fn oldest(
    shared: &StateShared,
    cutoff: Millis,
    last: Option<CdrId>,
    limit: usize,
    over_gaps: bool,
) -> Result<OldestCdrs, StateError> {
    let (engine, group) = (shared.engine()?, shared.group);
    let floor = shared.cache().retention.floor;
    let to = if over_gaps { group_range(group).1 } else { first_missing(shared) };
    let mut oldest = OldestCdrs { before: floor, records: 0 };
    let mut left = limit;
    cdrs::scan(engine, &cdrs::key(group, floor), &to, |cdr: Cdr| {
        if left == 0 || cdr.ended_at >= cutoff || last.is_some_and(|last| cdr.id > last) {
            return ControlFlow::Break(());
        }
        left -= 1;
        oldest = OldestCdrs { before: successor(cdr.id), records: oldest.records + 1 };
        ControlFlow::Continue(())
    })?;
    Ok(oldest)
}

impl IndexProgress {
    fn write(&self, shared: &StateShared, mut batch: EngineBatch) -> Result<(), StateError> {
        let table = Table::CdrIndex;
        let record = codec::encode(self).map_err(|cause| StateError::Encode { table, cause })?;
        batch.put(table, progress_key(shared.group), record);
        Ok(shared.engine_as_is().write(batch, Durability::State)?)
    }

    /// Takes a record in; the stretch of time that begins with it, if one does.
    fn note(&mut self, cdr: &Cdr) -> Option<u64> {
        let is_first = self.latest == Millis(0);
        let before = self.latest.0 / super::BUCKET_MS;
        self.next = successor(cdr.id);
        self.disorder_ms = self.disorder_ms.max(self.latest.since(cdr.ended_at));
        self.latest = self.latest.max(cdr.ended_at);
        let now = self.latest.0 / super::BUCKET_MS;
        (is_first || now > before).then_some(now)
    }
}
