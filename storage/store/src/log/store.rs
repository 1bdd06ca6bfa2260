//! The log interface used by the Raft layer.

use std::fmt;
use std::hash::{BuildHasher as _, RandomState};
use std::ops::{ControlFlow, Range};
use std::sync::Arc;

use bytes::Bytes;
use holdline_codec as codec;
use holdline_model::GroupId;
use parking_lot::MutexGuard;

use crate::engine::{Engine, EngineError, KeyRange, ScanOrder, Table};
use crate::key::group_range;
use crate::log::flusher::{Flusher, LogShared, LogState, WakeFlusher};
use crate::log::job::{LogChange, LogJob, OnDurable};
use crate::log::keys::{
    PurgedMark, committed_key, entry_key, purged_key, store_key, synced_key, vote_key,
};
use crate::log::window::LogWindow;
use crate::log::{LogError, LogOptions, SyncMark, SyncedWrites};

/// A shared handle to the log and hard state of one group. Dropping the last clone writes the
/// remaining queue and stops the flusher thread.
#[derive(Clone)]
pub struct LogStore {
    shared: Arc<LogShared>,
    /// Stops the flusher thread, if there is one, when the last clone is dropped.
    _flusher: Option<Arc<Flusher>>,
}

impl LogStore {
    /// Opens a group's log and starts its flusher thread. Blocks on disk I/O.
    ///
    /// # Errors
    /// [`LogError::Read`], [`LogError::PurgeMark`] or [`LogError::NoThread`].
    pub fn open(
        engine: Arc<dyn Engine>,
        group: GroupId,
        options: LogOptions,
    ) -> Result<Self, LogError> {
        Self::start(Self::load(engine, group, options, None)?)
    }

    /// Like [`LogStore::open`], but checks `mark` for lost writes and keeps it up to date.
    ///
    /// # Errors
    /// [`LogError::Lost`] or any error of [`LogStore::open`].
    pub fn open_marked(
        engine: Arc<dyn Engine>,
        group: GroupId,
        options: LogOptions,
        mark: SyncMark,
    ) -> Result<Self, LogError> {
        let mut shared = Self::load(engine, group, options, None)?;
        let found = shared.synced().count;
        if found < mark.known() {
            return Err(LogError::Lost { found, marked: mark.known() });
        }
        if let Some(shared) = Arc::get_mut(&mut shared) {
            shared.set_mark(mark);
        }
        Self::start(shared)
    }

    fn start(shared: Arc<LogShared>) -> Result<Self, LogError> {
        let flusher = Flusher::start(Arc::clone(&shared))?;
        Ok(Self { shared, _flusher: Some(Arc::new(flusher)) })
    }

    /// Opens the log without a flusher thread, so that a simulation can control the timing of
    /// syncs. `wake` is called whenever a change is queued. Changes are written by
    /// [`LogStore::flush_queued`] or when the queue is full, and are lost if the last clone is
    /// dropped first.
    ///
    /// # Errors
    /// [`LogError::Read`] or [`LogError::PurgeMark`].
    pub fn open_without_thread(
        engine: Arc<dyn Engine>,
        group: GroupId,
        options: LogOptions,
        wake: WakeFlusher,
    ) -> Result<Self, LogError> {
        let shared = Self::load(engine, group, options, Some(wake))?;
        Ok(Self { shared, _flusher: None })
    }

    /// Writes all queued changes with one sync and runs their callbacks. For logs without a flusher
    /// thread.
    pub fn flush_queued(&self) {
        self.shared.flush_queued();
    }

    fn load(
        engine: Arc<dyn Engine>,
        group: GroupId,
        options: LogOptions,
        wake: Option<WakeFlusher>,
    ) -> Result<Arc<LogShared>, LogError> {
        let vote = read(engine.as_ref(), &vote_key(group))?;
        let committed = read(engine.as_ref(), &committed_key(group))?;
        let purged = read(engine.as_ref(), &purged_key(group))?
            .map(|bytes| codec::decode::<PurgedMark>(&bytes))
            .transpose()
            .map_err(|error| LogError::PurgeMark { text: error.to_string() })?;
        let window = bounds(engine.as_ref(), group, purged.as_ref())?;
        let synced = synced(engine.as_ref(), group)?;
        let inner = LogState::new(window, vote, committed, purged);
        Ok(Arc::new(LogShared::new(engine, group, options, inner, synced, wake)))
    }

    /// Returns the store ID and the number of synced writes.
    #[must_use]
    pub fn synced(&self) -> SyncedWrites {
        self.shared.synced()
    }

    /// Appends consecutive entries. The first must follow the last entry of the log, but an empty
    /// log may continue at a higher index. Blocks only while the queue is full.
    ///
    /// # Errors
    /// [`LogError::Gap`], [`LogError::Failed`] or [`LogError::Closed`]. Nothing is appended and
    /// `on_durable` is not called.
    pub fn append(
        &self,
        entries: Vec<(u64, Bytes)>,
        on_durable: OnDurable,
    ) -> Result<(), LogError> {
        let mut inner = self.lock_for_write()?;
        check_order(&inner.window, &entries)?;
        inner.window.append(&entries);
        let generation = inner.window.generation();
        let change = LogChange::Append { entries, generation };
        self.push(inner, change, Some(on_durable));
        Ok(())
    }

    /// Removes all entries after `last_kept`, or the whole log if it is `None`.
    ///
    /// # Errors
    /// [`LogError::Failed`] or [`LogError::Closed`]. `on_durable` is not called.
    pub fn truncate_after(
        &self,
        last_kept: Option<u64>,
        on_durable: OnDurable,
    ) -> Result<(), LogError> {
        let mut inner = self.lock_for_write()?;
        let from = last_kept.map_or(0, |index| index.saturating_add(1)).max(inner.window.first());
        let to = inner.window.next();
        inner.window.truncate(from);
        self.push(inner, LogChange::Truncate { from, to }, Some(on_durable));
        Ok(())
    }

    /// Removes the entries up to and including `index`, and saves `mark`, the log ID of that entry.
    /// After a snapshot installation, `index` may be beyond the end of the log. The purge is not
    /// synced, so a crash may restore the entries and the old marker.
    ///
    /// # Errors
    /// [`LogError::PurgeBeyondState`] if `index` is beyond [`LogStore::note_state_flushed`],
    /// [`LogError::Failed`] or [`LogError::Closed`].
    pub fn purge_to(&self, index: u64, mark: Bytes) -> Result<(), LogError> {
        let mut inner = self.lock_for_write()?;
        if inner.state_flushed.is_none_or(|flushed| index > flushed) {
            let flushed = inner.state_flushed.unwrap_or(0);
            return Err(LogError::PurgeBeyondState { requested: index, flushed });
        }
        if inner.purged.as_ref().is_some_and(|purged| purged.index >= index) {
            return Ok(());
        }
        let purged = PurgedMark { index, mark };
        let bytes = codec::encode(&purged)
            .map_err(|error| LogError::PurgeMark { text: error.to_string() })?;
        let to = index.saturating_add(1);
        let from = inner.window.first().min(to);
        inner.window.purge(to);
        inner.purged = Some(purged);
        self.push(inner, LogChange::Purge { from, to, mark: bytes.into() }, None);
        Ok(())
    }

    /// Returns true if the log may be purged up to `index`.
    #[must_use]
    pub fn is_state_flushed(&self, index: u64) -> bool {
        self.shared.lock().state_flushed.is_some_and(|flushed| index <= flushed)
    }

    /// Records that the effects of all entries up to `index` are durable, because they were applied
    /// before a completed [`crate::StateStore::flush`] or were present when the state was opened.
    pub fn note_state_flushed(&self, index: u64) {
        let mut inner = self.shared.lock();
        inner.state_flushed = inner.state_flushed.max(Some(index));
    }

    /// Saves and syncs the encoded vote.
    ///
    /// # Errors
    /// [`LogError::Failed`] or [`LogError::Closed`]. `on_durable` is not called.
    pub fn save_vote(&self, vote: Bytes, on_durable: OnDurable) -> Result<(), LogError> {
        let mut inner = self.lock_for_write()?;
        inner.vote = Some(vote.clone());
        self.push(inner, LogChange::Vote(vote), Some(on_durable));
        Ok(())
    }

    /// Saves the encoded committed marker with the next write, or when the log is closed. The
    /// marker only speeds up restarts, so it does not justify a write of its own.
    ///
    /// # Errors
    /// [`LogError::Failed`] or [`LogError::Closed`].
    pub fn save_committed(&self, committed: Bytes) -> Result<(), LogError> {
        let mut inner = self.shared.usable()?;
        inner.committed = Some(committed);
        inner.committed_unsaved = true;
        Ok(())
    }

    /// Returns the most recently saved vote.
    #[must_use]
    pub fn vote(&self) -> Option<Bytes> {
        self.shared.lock().vote.clone()
    }

    /// Returns the most recently saved committed marker.
    #[must_use]
    pub fn committed(&self) -> Option<Bytes> {
        self.shared.lock().committed.clone()
    }

    /// Returns the marker of the last purged entry.
    #[must_use]
    pub fn purged(&self) -> Option<PurgedMark> {
        self.shared.lock().purged.clone()
    }

    /// Returns the index of the first entry, or `None` if the log is empty.
    #[must_use]
    pub fn first_index(&self) -> Option<u64> {
        let inner = self.shared.lock();
        (!inner.window.is_empty()).then(|| inner.window.first())
    }

    /// Returns the index of the last entry, or `None` if the log is empty.
    #[must_use]
    pub fn last_index(&self) -> Option<u64> {
        let inner = self.shared.lock();
        (!inner.window.is_empty()).then(|| inner.window.next() - 1)
    }

    /// Returns the existing entries in `range`, in order, up to a total of `max_bytes`. The first
    /// entry is returned even if it is larger. Blocks on disk I/O for entries that are no longer
    /// cached.
    ///
    /// # Errors
    /// [`LogError::Read`].
    pub fn read(&self, range: Range<u64>, max_bytes: usize) -> Result<Vec<(u64, Bytes)>, LogError> {
        let inner = self.shared.lock();
        let from = range.start.max(inner.window.first());
        let to = range.end.min(inner.window.next());
        if from >= to {
            return Ok(Vec::new());
        }
        let split = inner.window.tail_first().clamp(from, to);
        let mut budget = ReadBudget::new(max_bytes);
        if split == from {
            let entries = (from..to).map_while(|index| Some((index, inner.window.entry(index)?)));
            let taken = entries.take_while(|(_, bytes)| budget.take(bytes.len()));
            return Ok(taken.map(|(index, bytes)| (index, bytes.clone())).collect());
        }
        // Copy the cached entries now, because they may be evicted during the disk read.
        let tail: Vec<_> = (split..to)
            .map_while(|index| Some((index, inner.window.entry(index)?.clone())))
            .collect();
        drop(inner);
        let mut entries = self.read_stored(from..split, &mut budget)?;
        if entries.len() as u64 == split - from {
            entries.extend(tail.into_iter().take_while(|(_, bytes)| budget.take(bytes.len())));
        }
        Ok(entries)
    }

    /// Returns the number of callers that are blocked on a full queue.
    #[cfg(test)]
    pub(super) fn blocked_callers(&self) -> usize {
        self.shared.lock().waiting
    }

    fn read_stored(
        &self,
        range: Range<u64>,
        budget: &mut ReadBudget,
    ) -> Result<Vec<(u64, Bytes)>, LogError> {
        let from = self.key(range.start);
        let to = self.key(range.end);
        let mut entries = Vec::new();
        let mut expected = range.start;
        let range = KeyRange { from: &from, to: &to };
        let engine = self.shared.engine.as_ref();
        engine
            .scan(Table::Log, range, ScanOrder::Forward, &mut |key, bytes| {
                // Stop at an entry that was truncated or purged concurrently.
                if *key != *self.key(expected) || !budget.take(bytes.len()) {
                    return ControlFlow::Break(());
                }
                entries.push((expected, Bytes::copy_from_slice(bytes)));
                expected += 1;
                ControlFlow::Continue(())
            })
            .map_err(|cause| LogError::Read { cause })?;
        Ok(entries)
    }

    fn key(&self, index: u64) -> crate::key::TableKey {
        entry_key(self.shared.group, index)
    }

    fn lock_for_write(&self) -> Result<MutexGuard<'_, LogState>, LogError> {
        self.shared.wait_for_capacity()
    }

    fn push(
        &self,
        inner: MutexGuard<'_, LogState>,
        change: LogChange,
        on_durable: Option<OnDurable>,
    ) {
        self.shared.push(inner, LogJob { change, on_durable });
    }
}

/// The remaining size limit of a read. The first entry always fits.
struct ReadBudget {
    left: usize,
    first: bool,
}

impl ReadBudget {
    fn new(bytes: usize) -> Self {
        Self { left: bytes, first: true }
    }

    fn take(&mut self, bytes: usize) -> bool {
        let fits = std::mem::take(&mut self.first) || bytes <= self.left;
        self.left = if fits { self.left.saturating_sub(bytes) } else { 0 };
        fits
    }
}

impl fmt::Debug for LogStore {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("LogStore").field("group", &self.shared.group).finish_non_exhaustive()
    }
}

fn check_order(window: &LogWindow, entries: &[(u64, Bytes)]) -> Result<(), LogError> {
    let Some((first, _)) = entries.first() else { return Ok(()) };
    if !window.follows(*first) {
        return Err(LogError::Gap { index: *first, next: window.next() });
    }
    for ((index, _), next) in entries.iter().zip(*first..) {
        if *index != next {
            return Err(LogError::Gap { index: *index, next });
        }
    }
    Ok(())
}

fn read(engine: &dyn Engine, key: &[u8]) -> Result<Option<Bytes>, LogError> {
    let bytes = engine.get(Table::Vote, key).map_err(|cause| LogError::Read { cause })?;
    Ok(bytes.map(Bytes::from))
}

/// Reads the store ID and the synced write counter. A new store gets a random ID, which its first
/// synced write persists.
fn synced(engine: &dyn Engine, group: GroupId) -> Result<SyncedWrites, LogError> {
    let number = |key: &[u8]| -> Result<Option<u64>, LogError> {
        let bytes = read(engine, key)?;
        Ok(bytes.and_then(|bytes| bytes.first_chunk().copied()).map(u64::from_be_bytes))
    };
    let count = number(&synced_key(group))?;
    let known = number(&store_key(group))?;
    let new = || RandomState::new().hash_one(group).max(1);
    Ok(SyncedWrites { store: known.unwrap_or_else(new), count: count.unwrap_or(0) })
}

/// Finds the first and last stored entries.
fn bounds(
    engine: &dyn Engine,
    group: GroupId,
    purged: Option<&PurgedMark>,
) -> Result<LogWindow, LogError> {
    let end = |direction| edge(engine, group, direction).map_err(|cause| LogError::Read { cause });
    let after_purge = purged.map_or(0, |purged| purged.index.saturating_add(1));
    Ok(match (end(ScanOrder::Forward)?, end(ScanOrder::Backward)?) {
        (Some(first), Some(last)) if last >= after_purge => {
            LogWindow::new(first.max(after_purge), last.saturating_add(1))
        }
        _ => LogWindow::new(after_purge, after_purge),
    })
}

fn edge(
    engine: &dyn Engine,
    group: GroupId,
    direction: ScanOrder,
) -> Result<Option<u64>, EngineError> {
    let (from, to) = group_range(group);
    let mut index = None;
    engine.scan(Table::Log, KeyRange { from: &from, to: &to }, direction, &mut |key, _| {
        index = key.last_chunk::<8>().map(|bytes| u64::from_be_bytes(*bytes));
        ControlFlow::Break(())
    })?;
    Ok(index)
}
