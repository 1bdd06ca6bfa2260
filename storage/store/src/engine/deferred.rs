//! An engine wrapper that keeps state writes in memory until a checkpoint.
//!
//! RocksDB flushes whenever it likes, so whatever it has received may be what survives a crash.
//! This wrapper gives it only whole checkpoints. Each table has two layers above the inner engine:
//! the *open* one takes the writes, and the *frozen* one is the checkpoint that is being written.
//! Reads merge all three. The layers are persistent maps, so a scan copies nothing and holds no lock.
//!
//! It belongs below [`EncryptedEngine`](crate::EncryptedEngine), whose hashed keys sort differently.
//! That engine and [`StateStore`](crate::StateStore) insert it themselves.
//!
//! Invariant: while it defers, the inner engine's state changes only in [`DeferredEngine::write_frozen`].

use std::fmt;
use std::mem;
use std::ops::{Bound, ControlFlow};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering};

use bytes::Bytes;
use holdline_model::GroupId;
use holdline_model::persistent::OrderedMap;
use parking_lot::{Mutex, MutexGuard};

use crate::engine::batch::{EngineBatch, Op};
use crate::engine::{
    Durability, Engine, EngineError, IndexFloor, KeyRange, Read, ScanOrder, SortedEntries,
    StagedIndex, Table, Visit,
};

/// The memory that a deferred write takes in addition to its key and value, in bytes.
const ENTRY_BYTES: usize = 128;

/// An engine that defers state writes. It passes them on until a [`StateStore`](crate::StateStore)
/// is opened on it.
pub struct DeferredEngine {
    inner: Arc<dyn Engine>,
    /// By ordinal, which is also the lock order. With a lock per table, apply does not wait for the
    /// indexer or for the calls of a checkpoint.
    tables: [Mutex<Layers>; Table::ALL.len()],
    is_deferring: AtomicBool,
    /// The size of all layers.
    bytes: AtomicUsize,
    freezes: AtomicU64,
    /// Held while the frozen layers are written.
    writing: Mutex<()>,
}

#[derive(Clone, Default)]
struct Layers {
    open: Layer,
    frozen: Layer,
}

/// The net effect of a sequence of writes to one table.
#[derive(Clone, Default)]
struct Layer {
    /// Values (`Some`) and deletions (`None`). They take precedence over `ranges`.
    entries: OrderedMap<Vec<u8>, Option<Bytes>>,
    /// The deleted ranges, each with an exclusive end.
    ranges: Vec<(Vec<u8>, Vec<u8>)>,
    /// The size of the writes, including those that were overwritten.
    bytes: usize,
}

impl DeferredEngine {
    pub(crate) fn new(inner: Arc<dyn Engine>) -> Self {
        Self {
            inner,
            tables: Default::default(),
            is_deferring: AtomicBool::new(false),
            bytes: AtomicUsize::new(0),
            freezes: AtomicU64::new(0),
            writing: Mutex::new(()),
        }
    }

    /// Starts or stops deferring. Nothing may be deferred, and no task may be writing state.
    pub(crate) fn set_deferring(&self, is_deferring: bool) {
        debug_assert_eq!(self.bytes(), 0, "deferred writes would hide later ones");
        self.is_deferring.store(is_deferring, Ordering::SeqCst);
    }

    /// Returns an upper bound for the memory of the deferred writes, in bytes.
    pub(crate) fn bytes(&self) -> usize {
        self.bytes.load(Ordering::SeqCst)
    }

    /// Returns whether the deletion of a range of `table` has not reached the inner engine.
    pub(crate) fn has_deleted_range(&self, table: Table) -> bool {
        let layers = self.lock(table);
        !layers.open.ranges.is_empty() || !layers.frozen.ranges.is_empty()
    }

    /// Makes the writes so far the next checkpoint. The previous one must have been written.
    pub(crate) fn freeze(&self) {
        let mut tables = self.tables.each_ref().map(|table| table.lock());
        for layers in &mut tables {
            debug_assert_eq!(layers.frozen.bytes, 0, "the previous checkpoint is unwritten");
            layers.frozen = mem::take(&mut layers.open);
        }
        self.freezes.fetch_add(1, Ordering::SeqCst);
    }

    /// Writes the frozen layers to the inner engine as one batch, without blocking other writers.
    pub(crate) fn write_frozen(&self) -> Result<(), EngineError> {
        let frozen = Table::ALL.map(|table| self.lock(table).frozen.clone());
        let mut batch = EngineBatch::new();
        for (table, layer) in Table::ALL.into_iter().zip(&frozen) {
            layer.add_to(table, &mut batch);
        }
        if !batch.is_empty() {
            self.with_inner(|inner| inner.write(batch, Durability::State))?;
        }
        // The copies in `frozen` keep the entries alive, so none is freed under a lock.
        for table in Table::ALL {
            let written = mem::take(&mut self.lock(table).frozen);
            self.bytes.fetch_sub(written.bytes, Ordering::SeqCst);
        }
        Ok(())
    }

    /// Runs `act` on the inner engine while no checkpoint is being written to it.
    pub(super) fn with_inner<'a, T>(&'a self, act: impl FnOnce(&'a dyn Engine) -> T) -> T {
        let _guard = self.writing.lock();
        act(self.inner.as_ref())
    }

    fn lock(&self, table: Table) -> MutexGuard<'_, Layers> {
        self.tables[usize::from(table.ordinal())].lock()
    }
}

impl Read for DeferredEngine {
    fn get(&self, table: Table, key: &[u8]) -> Result<Option<Vec<u8>>, EngineError> {
        let layers = self.lock(table);
        let deferred = layers.open.get(key).or_else(|| layers.frozen.get(key));
        let deferred = deferred.map(|value| value.map(<[u8]>::to_vec));
        drop(layers);
        deferred.map_or_else(|| self.inner.get(table, key), Ok)
    }

    fn scan(
        &self,
        table: Table,
        range: KeyRange<'_>,
        direction: ScanOrder,
        visit: Visit<'_>,
    ) -> Result<(), EngineError> {
        loop {
            let freezes = self.freezes.load(Ordering::SeqCst);
            let layers = self.lock(table).clone();
            // The inner scan starts later than that copy. If a checkpoint began in between, it may
            // see newer writes than the copy has, so start again before anything is visited.
            let is_current = || self.freezes.load(Ordering::SeqCst) == freezes;
            let mut was_current = None;
            let mut checked = |key: &[u8], value: &[u8]| {
                if *was_current.get_or_insert_with(is_current) {
                    visit(key, value)
                } else {
                    ControlFlow::Break(())
                }
            };
            layers.open.merge(range, direction, &mut checked, |range, visit| {
                layers.frozen.merge(range, direction, visit, |range, visit| {
                    self.inner.scan(table, range, direction, visit)
                })
            })?;
            if was_current.unwrap_or_else(is_current) {
                return Ok(());
            }
        }
    }
}

impl Engine for DeferredEngine {
    fn write(&self, batch: EngineBatch, durability: Durability) -> Result<(), EngineError> {
        if durability != Durability::State || !self.is_deferring.load(Ordering::SeqCst) {
            return self.inner.write(batch, durability);
        }
        batch.check(durability)?;
        let written = batch.ops().iter().fold(0_u32, |set, op| set | (1 << op.table().ordinal()));
        let is_written = |table: Table| written & (1 << table.ordinal()) != 0;
        let mut tables = Table::ALL.map(|table| is_written(table).then(|| self.lock(table)));
        self.bytes.fetch_add(batch.bytes() + ENTRY_BYTES * batch.ops().len(), Ordering::SeqCst);
        for op in batch.into_ops() {
            if let Some(Some(layers)) = tables.get_mut(usize::from(op.table().ordinal())) {
                layers.open.apply(op);
            }
        }
        Ok(())
    }

    fn view(&self) -> Box<dyn Read + '_> {
        self.with_inner(|inner| inner.view())
    }

    fn current_view(&self) -> Box<dyn Read + '_> {
        // The locks keep the frozen layers, which hide whatever part of them has been written.
        let locked = self.tables.each_ref().map(|table| table.lock());
        let tables = locked.each_ref().map(|layers| Layers::clone(layers));
        Box::new(LayeredView { tables, inner: self.inner.view() })
    }

    fn flush_state(&self) -> Result<(), EngineError> {
        self.inner.flush_state()
    }

    fn index_key(&self) -> [u8; 16] {
        self.inner.index_key()
    }

    fn estimated_bytes(&self, table: Table) -> u64 {
        let stored = self.inner.estimated_bytes(table);
        if stored == 0 { 0 } else { stored.saturating_add(self.lock(table).open.bytes as u64) }
    }

    fn stored_bytes(&self, table: Table, range: KeyRange<'_>) -> u64 {
        self.inner.stored_bytes(table, range)
    }

    fn drop_files(&self, table: Table, range: KeyRange<'_>) -> Result<bool, EngineError> {
        self.with_inner(|inner| inner.drop_files(table, range))
    }

    fn stage_index(&self, entries: SortedEntries<'_, '_>) -> Result<StagedIndex, EngineError> {
        self.inner.stage_index(entries)
    }

    fn ingest_index(&self, staged: StagedIndex) -> Result<(), EngineError> {
        debug_assert!(!self.has_deleted_range(Table::CdrIndex), "the entries would be deleted");
        self.with_inner(|inner| inner.ingest_index(staged))
    }

    fn may_ingest_index(&self) -> bool {
        self.inner.may_ingest_index()
    }

    fn set_index_floor(&self, group: GroupId, floor: IndexFloor) {
        self.inner.set_index_floor(group, floor);
    }

    fn compact(&self, table: Table, range: KeyRange<'_>) -> Result<(), EngineError> {
        self.inner.compact(table, range)
    }
}

/// A view of the inner engine, below a copy of the layers.
struct LayeredView<'a> {
    tables: [Layers; Table::ALL.len()],
    inner: Box<dyn Read + 'a>,
}

impl Read for LayeredView<'_> {
    fn get(&self, table: Table, key: &[u8]) -> Result<Option<Vec<u8>>, EngineError> {
        let layers = &self.tables[usize::from(table.ordinal())];
        let deferred = layers.open.get(key).or_else(|| layers.frozen.get(key));
        deferred.map_or_else(|| self.inner.get(table, key), |value| Ok(value.map(<[u8]>::to_vec)))
    }

    fn scan(
        &self,
        table: Table,
        range: KeyRange<'_>,
        direction: ScanOrder,
        visit: Visit<'_>,
    ) -> Result<(), EngineError> {
        let layers = &self.tables[usize::from(table.ordinal())];
        layers.open.merge(range, direction, visit, |range, visit| {
            layers.frozen.merge(range, direction, visit, |range, visit| {
                self.inner.scan(table, range, direction, visit)
            })
        })
    }
}

impl Layer {
    fn apply(&mut self, op: Op) {
        self.bytes += op.bytes() + ENTRY_BYTES;
        match op {
            Op::Put(_, key, value) => self.entries.insert_mut(key, Some(value)),
            Op::Delete(_, key) => self.entries.insert_mut(key, None),
            Op::DeleteRange(_, from, to) if from < to => {
                let bounds = (Bound::Included(from.as_slice()), Bound::Excluded(to.as_slice()));
                let covered = self.entries.range::<[u8], _>(bounds);
                let covered: Vec<Vec<u8>> = covered.map(|(key, _)| key.clone()).collect();
                for key in covered {
                    self.entries.remove_mut(key.as_slice());
                }
                // Each purge of CDRs includes the one before, so there is usually only one range.
                self.ranges.retain(|(start, end)| *start < from || *end > to);
                self.ranges.push((from, to));
            }
            Op::DeleteRange(..) => {}
        }
    }

    /// Returns a key's value, `Some(None)` if it is deleted, or `None` if it is not affected.
    fn get(&self, key: &[u8]) -> Option<Option<&[u8]>> {
        match self.entries.get(key) {
            Some(value) => Some(value.as_deref()),
            None => self.is_in_deleted_range(key).then_some(None),
        }
    }

    fn is_in_deleted_range(&self, key: &[u8]) -> bool {
        self.ranges.iter().any(|(from, to)| from.as_slice() <= key && key < to.as_slice())
    }

    /// Scans this layer on top of the entries that `scan_below` visits.
    fn merge(
        &self,
        range: KeyRange<'_>,
        direction: ScanOrder,
        visit: Visit<'_>,
        scan_below: impl FnOnce(KeyRange<'_>, Visit<'_>) -> Result<(), EngineError>,
    ) -> Result<(), EngineError> {
        if range.from >= range.to {
            return Ok(());
        }
        let bounds = (Bound::Included(range.from), Bound::Excluded(range.to));
        let mut entries = self.entries.range::<[u8], _>(bounds);
        let next = || match direction {
            ScanOrder::Forward => entries.next(),
            ScanOrder::Backward => entries.next_back(),
        };
        let mut entries = std::iter::from_fn(next).peekable();
        let is_due = |own: &[u8], key: &[u8]| match direction {
            ScanOrder::Forward => own <= key,
            ScanOrder::Backward => own >= key,
        };
        // A purge may cover millions of records, so do not step over them one by one.
        let mut start: &[u8] = range.from;
        for (from, to) in &self.ranges {
            if from.as_slice() <= start {
                start = start.max(to.as_slice());
            }
        }
        let mut is_stopped = false;
        scan_below(KeyRange { from: start, to: range.to }, &mut |key: &[u8], value: &[u8]| {
            let mut is_replaced = false;
            while let Some((own, change)) = entries.next_if(|(own, _)| is_due(own.as_slice(), key))
            {
                is_replaced = own.as_slice() == key;
                if change.as_deref().is_some_and(|value| visit(own.as_slice(), value).is_break()) {
                    is_stopped = true;
                    return ControlFlow::Break(());
                }
            }
            if is_replaced || self.is_in_deleted_range(key) {
                return ControlFlow::Continue(());
            }
            let flow = visit(key, value);
            is_stopped = flow.is_break();
            flow
        })?;
        if is_stopped {
            return Ok(());
        }
        for (own, change) in entries {
            if change.as_deref().is_some_and(|value| visit(own.as_slice(), value).is_break()) {
                break;
            }
        }
        Ok(())
    }

    fn add_to(&self, table: Table, batch: &mut EngineBatch) {
        batch.reserve(self.ranges.len() + self.entries.size());
        for (from, to) in &self.ranges {
            batch.delete_range(table, from.as_slice(), to.as_slice());
        }
        for (key, change) in &self.entries {
            match change {
                Some(value) => batch.put(table, key.as_slice(), value.clone()),
                None => batch.delete(table, key.as_slice()),
            }
        }
    }
}

impl fmt::Debug for DeferredEngine {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("DeferredEngine").field("inner", &self.inner).finish_non_exhaustive()
    }
}
