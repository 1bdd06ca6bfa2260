//! Searches CDRs, using the index as far as it goes and scanning the rest.
//!
//! A time filter is translated to the cluster clock, and then into ID bounds.
//! No CDR before a time entry `(bucket, id)` ended in
//! or after that bucket, which gives the lower bound. No CDR from `id` onward ended more than
//! `disorder_ms` before the bucket, which gives the upper bound.

use std::cmp::Reverse;
use std::collections::VecDeque;
use std::ops::ControlFlow;

use holdline_model::{CdrId, HistoryKind, HistoryRecord, Millis};

use super::terms::{IndexTerm, TermHasher, TermHint, id_of};
use super::times::{self, BUCKET_MS};
use super::{FIRST, IndexProgress, LAST, progress, segments, successor};
use crate::engine::{KeyRange, Read, ScanOrder, Table};
use crate::key::group_range;
use crate::tables::query::{CdrPage, CdrQuery};
use crate::tables::shared::StateShared;
use crate::tables::{CdrRange, CdrReadError, StateError, cdrs};

/// Returns a page of matching CDRs in log order. A page never skips missing or purged CDRs.
pub(crate) fn search(shared: &StateShared, query: &CdrQuery) -> Result<CdrPage, CdrReadError> {
    loop {
        let held = shared.holdings().clone();
        let floor = held.floor();
        if let Some(after) = query.after.filter(|after| successor(*after) < floor) {
            return Err(CdrReadError::Purged { after, last: before(floor) });
        }
        let begin = query.after.map_or(FIRST, first_after).max(floor);
        let begin = after_awaited(shared, query).map_or(begin, |end| end.max(begin));
        let page = read(shared, query, begin, held.next_gap(begin));
        // Retry if a concurrent purge or installation may have removed CDRs from the page.
        if !shared.holdings().has_lost_since(&held, begin) {
            return page.map_err(|error| name_awaited(shared, begin, error));
        }
    }
}

/// Returns the end of the awaited CDRs if the query selects only calls that ended after the backup.
fn after_awaited(shared: &StateShared, query: &CdrQuery) -> Option<CdrId> {
    let cache = shared.cache();
    let backup = cache.retention.ancestors.last()?;
    let end = cache.retention.awaited.last()?.to.min(backup.end);
    (query.ended_from? > backup.at).then_some(end)
}

/// Distinguishes a gap that needs a backup from one that other nodes will fill.
fn name_awaited(shared: &StateShared, begin: CdrId, error: CdrReadError) -> CdrReadError {
    let CdrReadError::Missing(gap) = error else { return error };
    let awaited = gap.clip(&shared.cache().retention.awaited);
    let first = awaited.into_iter().find(|range| range.contains(gap.from.max(begin)));
    first.map_or(CdrReadError::Missing(gap), CdrReadError::Awaited)
}

/// Reads a page that starts at `begin` and stops before `gap`. Fails if it would start inside the
/// gap.
fn read(
    shared: &StateShared,
    query: &CdrQuery,
    begin: CdrId,
    gap: Option<CdrRange>,
) -> Result<CdrPage, CdrReadError> {
    let engine = shared.engine();
    let group = shared.group;
    let hash = TermHasher::new(group, engine.index_key());
    let last = query.after;
    let found = CdrPage::default();
    let mut page = PageWalk { query, begin, page: found, seen: 0, last, is_full: false };
    if let Some(mut at) = progress(engine, group, hash.fingerprint())? {
        // The gap may have been filled and indexed meanwhile, but the page still ends at it.
        at.next = gap.map_or(at.next, |gap| gap.from.min(at.next));
        page.indexed(shared, &hash.for_kind(query.kind), &at)?;
        page.begin = page.begin.max(at.next);
    }
    if !page.is_full {
        page.scanned(shared, gap.map(|gap| gap.from))?;
    }
    match gap {
        Some(gap) if !page.is_full && page.seen == 0 => return Err(CdrReadError::Missing(gap)),
        Some(gap) if !page.is_full => page.page.next = Some(before(gap.from)),
        _ => {}
    }
    Ok(page.page)
}

/// A page under construction.
struct PageWalk<'a> {
    query: &'a CdrQuery,
    /// The lowest ID that can still match.
    begin: CdrId,
    page: CdrPage,
    /// The number of CDRs examined.
    seen: usize,
    /// The last CDR examined.
    last: Option<CdrId>,
    is_full: bool,
}

impl PageWalk<'_> {
    /// Searches the indexed CDRs.
    fn indexed(
        &mut self,
        shared: &StateShared,
        hash: &TermHasher,
        at: &IndexProgress,
    ) -> Result<(), StateError> {
        let engine = shared.engine();
        let mut end = at.next;
        if self.query.kind == HistoryKind::Cdr {
            let from = self.query.ended_from;
            let before_date = self.query.ended_before;
            let Some(ended) = at.dates.on_cluster_clock(from, before_date) else { return Ok(()) };
            if from.is_some() {
                self.begin = self.begin.max(first_of(shared, ended.start)?);
            }
            if before_date.is_some() {
                let beyond = first_beyond(shared, ended.end.plus_ms(at.disorder_ms))?;
                end = beyond.map_or(end, |beyond| beyond.min(end));
            }
        }
        let mut lists = self.lists(hash);
        if lists.is_empty() {
            return self.scanned(shared, Some(end));
        }
        let mut examined = 0;
        let bound = ENTRIES_PER_RECORD * self.query.scan_limit;
        let mut candidate = self.begin;
        rarest_first(&mut lists, engine, candidate, end, &mut examined)?;
        'candidates: while candidate < end {
            for (position, list) in lists.iter_mut().enumerate() {
                if position > 0 && list.has(engine, candidate, &mut examined)? {
                    continue;
                }
                match list.seek(engine, candidate, end, &mut examined)? {
                    None => return Ok(()),
                    Some(id) if id > candidate => {
                        candidate = id;
                        // Everything before the candidate has been ruled out.
                        let seen = Some(before(candidate));
                        if examined > bound && seen > self.query.after {
                            self.page.next = seen;
                            self.is_full = true;
                            return Ok(());
                        }
                        continue 'candidates;
                    }
                    Some(_) => {}
                }
            }
            let key = cdrs::key(shared.group, candidate);
            if let Some(bytes) = engine.get(Table::Cdrs, &key)?
                && self.take(cdrs::decode(&key, &bytes)?) == ControlFlow::Break(())
            {
                return Ok(());
            }
            candidate = successor(candidate);
        }
        Ok(())
    }

    /// Scans the CDRs from `begin` up to `end`, or to the end of the table.
    fn scanned(&mut self, shared: &StateShared, end: Option<CdrId>) -> Result<(), StateError> {
        let (_, last) = group_range(shared.group);
        let to = end.map_or(last, |end| cdrs::key(shared.group, end).to_vec());
        let from = cdrs::key(shared.group, self.begin);
        let engine = shared.engine();
        // Other kinds never use up the scan limit of a search for CDRs.
        if self.query.kind == HistoryKind::Cdr {
            cdrs::scan(engine, &from, &to, |cdr| self.take(HistoryRecord::Cdr(cdr)))
        } else {
            cdrs::scan_all(engine, &from, &to, |record| self.take(record))
        }
    }

    /// Adds a record to the page if it matches. Breaks when the page or the scan limit is reached.
    fn take(&mut self, record: HistoryRecord) -> ControlFlow<()> {
        if self.page.cdrs.len() == self.query.limit || self.seen == self.query.scan_limit {
            self.page.next = self.last;
            self.is_full = true;
            return ControlFlow::Break(());
        }
        self.seen += 1;
        self.last = Some(record.cdr().id);
        if record.kind() == self.query.kind && self.query.matches(record.cdr()) {
            self.page.cdrs.push(record.into_cdr());
        }
        ControlFlow::Continue(())
    }

    fn lists(&self, hash: &TermHasher) -> Vec<TermEntries> {
        let query = self.query;
        let mut lists = Vec::new();
        lists.extend(query.call_id.as_ref().map(|id| TermEntries::new(hash.call_id(id), None)));
        for number in [
            query.caller.as_ref().and_then(|pattern| hash.caller(pattern)),
            query.callee.as_ref().and_then(|pattern| hash.callee(pattern)),
        ] {
            lists.extend(number.map(|(term, hint)| TermEntries::new(term, hint)));
        }
        lists.extend(query.tenant.as_ref().map(|name| TermEntries::new(hash.tenant(name), None)));
        if lists.is_empty() && query.kind != HistoryKind::Cdr {
            lists.push(TermEntries::new(hash.any(), None));
        }
        lists
    }
}

/// Sorts the rarest term first, estimating frequency from each term's first chunk. The rarest term
/// skips furthest, and the others then need only point lookups.
fn rarest_first(
    lists: &mut [TermEntries],
    engine: &dyn Read,
    from: CdrId,
    end: CdrId,
    examined: &mut usize,
) -> Result<(), StateError> {
    if lists.len() < 2 {
        return Ok(());
    }
    for list in lists.iter_mut() {
        list.next = from;
        list.read(engine, end, examined)?;
    }
    lists.sort_by_key(|list| Reverse(list.gap(from, end)));
    Ok(())
}

/// The entries of one term, read in chunks.
struct TermEntries {
    term: IndexTerm,
    hint: Option<TermHint>,
    chunk: VecDeque<CdrId>,
    /// The ID at which the next chunk starts.
    next: CdrId,
    ended: bool,
}

impl TermEntries {
    fn new(term: IndexTerm, hint: Option<TermHint>) -> Self {
        Self { term, hint, chunk: VecDeque::new(), next: FIRST, ended: false }
    }

    /// Returns the average number of log entries per match in the current chunk.
    fn gap(&self, from: CdrId, end: CdrId) -> u64 {
        let to = if self.ended { end } else { self.next };
        to.index.saturating_sub(from.index) / u64::try_from(self.chunk.len()).unwrap_or(1).max(1)
    }

    /// Checks with a point lookup whether `id` has this term, which avoids reading a frequent
    /// term's entries between two matches of a rare one. Returns false if the current chunk can
    /// decide instead.
    fn has(&self, engine: &dyn Read, id: CdrId, examined: &mut usize) -> Result<bool, StateError> {
        if self.ended || self.chunk.back().is_some_and(|last| *last >= id) {
            return Ok(false);
        }
        *examined += 1;
        let segment = segments::containing(engine, self.term.group(), id)?;
        let value = engine.get(Table::CdrIndex, &self.term.entry(segment, id))?;
        Ok(value.is_some_and(|value| passes(self.hint, &value)))
    }

    /// Returns the first entry in `from..end`.
    fn seek(
        &mut self,
        engine: &dyn Read,
        from: CdrId,
        end: CdrId,
        examined: &mut usize,
    ) -> Result<Option<CdrId>, StateError> {
        loop {
            while let Some(id) = self.chunk.front() {
                if *id >= from {
                    return Ok(Some(*id));
                }
                self.chunk.pop_front();
            }
            if self.ended {
                return Ok(None);
            }
            self.next = self.next.max(from);
            self.read(engine, end, examined)?;
        }
    }

    /// Reads the next chunk, which ends with its segment at the latest.
    fn read(
        &mut self,
        engine: &dyn Read,
        end: CdrId,
        examined: &mut usize,
    ) -> Result<(), StateError> {
        let segment = segments::containing(engine, self.term.group(), self.next)?;
        let next_segment =
            segments::after(engine, self.term.group(), self.next)?.filter(|start| *start < end);
        let from = self.term.entry(segment, self.next);
        let to = self.term.entry(segment, next_segment.unwrap_or(end).min(LAST));
        let mut left = CHUNK_ENTRIES;
        let mut last = None;
        let hint = self.hint;
        let range = KeyRange { from: &from, to: &to };
        engine.scan(Table::CdrIndex, range, ScanOrder::Forward, &mut |key, value| {
            left -= 1;
            if let Some(id) = id_of(key) {
                last = Some(id);
                if passes(hint, value) {
                    self.chunk.push_back(id);
                }
            }
            let is_enough = left == 0 || self.chunk.len() == CHUNK_MATCHES;
            if is_enough { ControlFlow::Break(()) } else { ControlFlow::Continue(()) }
        })?;
        *examined += CHUNK_ENTRIES - left;
        let is_exhausted = left > 0 && self.chunk.len() < CHUNK_MATCHES;
        self.ended = is_exhausted && next_segment.is_none();
        let rest = next_segment.filter(|_| is_exhausted);
        self.next = rest.or(last.map(successor)).unwrap_or(self.next);
        Ok(())
    }
}

/// Returns true if an entry may match the longer prefix that the query specifies.
fn passes(hint: Option<TermHint>, value: &[u8]) -> bool {
    hint.is_none_or(|(position, byte)| value.is_empty() || value.get(position) == Some(&byte))
}

/// Returns the ID just before `id`, for use as a cursor. No CDR needs to have that ID.
fn before(id: CdrId) -> CdrId {
    match (id.index, id.position) {
        (0, 0) => FIRST,
        (index, 0) => CdrId { index: index - 1, position: u32::from(u16::MAX) },
        (index, position) => CdrId { index, position: position - 1 },
    }
}

/// The inverse of [`before`], so that a cursor just before the end of a gap is not inside the gap.
fn first_after(id: CdrId) -> CdrId {
    if id.position < u32::from(u16::MAX) {
        successor(id)
    } else {
        CdrId { index: id.index.saturating_add(1), position: 0 }
    }
}

/// Returns a lower bound for the IDs of calls that ended at or after `from`.
fn first_of(shared: &StateShared, from: Millis) -> Result<CdrId, StateError> {
    let buckets = 0..from.0 / BUCKET_MS + 1;
    let entry = times::first(shared.engine(), shared.group, buckets, ScanOrder::Backward)?;
    Ok(entry.map_or(FIRST, |entry| entry.id))
}

/// Returns an exclusive upper bound for the IDs of calls that ended before `to`, if one is known.
fn first_beyond(shared: &StateShared, to: Millis) -> Result<Option<CdrId>, StateError> {
    let buckets = to.0.div_ceil(BUCKET_MS)..u64::MAX;
    let entry = times::first(shared.engine(), shared.group, buckets, ScanOrder::Forward)?;
    Ok(entry.map(|entry| entry.id))
}

/// The maximum number of entries read per chunk.
const CHUNK_ENTRIES: usize = 4_096;

/// The maximum number of matching entries per chunk.
const CHUNK_MATCHES: usize = 128;

/// The number of index entries that count as one CDR against the scan limit.
const ENTRIES_PER_RECORD: usize = 10;
