//! The caches and write buffer of one group, shared by its store, readers and batches.

use std::fmt;
use std::sync::Arc;

use holdline_limit::LimitTable;
use holdline_model::GroupId;
use parking_lot::{Mutex, MutexGuard, RwLock, RwLockReadGuard, RwLockWriteGuard};

use crate::engine::{Durability, Engine, EngineBatch, Table};
use crate::tables::cache::RecordCache;
use crate::tables::cdr_gaps::CdrHoldings;
use crate::tables::expiry::ExpiryFloor;
use crate::tables::recent::RecentCalls;
use crate::tables::unwritten::UnwrittenState;
use crate::tables::{StateError, applied_key, limits};

/// State shared by the store, its readers and its batches.
pub(crate) struct StateShared {
    engine: Arc<dyn Engine>,
    pub(crate) group: GroupId,
    unwritten: Mutex<UnwrittenState>,
    /// The applied marker up to which all writes are visible to readers.
    applied: Mutex<Option<Vec<u8>>>,
    cache: RwLock<RecordCache>,
    recent: Mutex<RecentCalls>,
    floor: Mutex<ExpiryFloor>,
    /// `None` after a batch that accessed the limits was dropped. They are reloaded on the next
    /// access.
    limits: Mutex<Option<LimitTable>>,
    /// Held while CDRs are purged or a gap is filled. Lock it before `unwritten`.
    holdings: Mutex<CdrHoldings>,
    /// Held while indexing CDRs, filling a gap or installing a snapshot.
    indexing: Mutex<()>,
}

impl StateShared {
    pub(crate) fn load(engine: Arc<dyn Engine>, group: GroupId) -> Result<Self, StateError> {
        let cache = RwLock::new(RecordCache::load(engine.as_ref(), group)?);
        let limits = Mutex::new(Some(limits::load(engine.as_ref(), group)?));
        let holdings = Mutex::new(CdrHoldings::load(engine.as_ref(), group)?);
        let applied = Mutex::new(engine.get(Table::Meta, &applied_key(group))?);
        Ok(Self {
            engine,
            group,
            unwritten: Mutex::default(),
            applied,
            cache,
            recent: Mutex::default(),
            floor: Mutex::default(),
            limits,
            holdings,
            indexing: Mutex::default(),
        })
    }

    /// Runs `install`, which replaces the engine's state, and reloads the caches if it succeeds.
    pub(crate) fn replace<E>(
        &self,
        install: impl FnOnce() -> Result<(), E>,
    ) -> Result<Result<(), E>, StateError> {
        let engine = self.raw_engine();
        let group = self.group;
        let _guard = self.indexing();
        self.holdings().begin_to_replace();
        let installed = install();
        let held = CdrHoldings::load(engine, group)?;
        self.holdings().replace(held);
        if installed.is_ok() {
            let cache = RecordCache::load(engine, group)?;
            let limits = limits::load(engine, group)?;
            *self.cache_mut() = cache;
            *self.limits_slot() = Some(limits);
            self.recent().clear();
            self.floor().forget();
            *self.applied() = engine.get(Table::Meta, &applied_key(group))?;
        }
        Ok(installed)
    }

    pub(crate) fn disable_buffering(&self) {
        self.unwritten().disable_buffering();
    }

    /// Writes out the buffered commits and returns the engine. Use this to read any table covered
    /// by [`BatchWrites`](crate::tables::unwritten::BatchWrites).
    pub(crate) fn engine(&self) -> Result<&dyn Engine, StateError> {
        let mut unwritten = self.unwritten();
        if !unwritten.is_empty() {
            self.write(&mut unwritten, EngineBatch::new())?;
        }
        Ok(self.engine.as_ref())
    }

    /// Locks the applied marker, which is set only after the writes that it covers are visible.
    pub(crate) fn applied(&self) -> MutexGuard<'_, Option<Vec<u8>>> {
        self.applied.lock()
    }

    /// Returns the engine without writing out buffered commits.
    pub(crate) fn raw_engine(&self) -> &dyn Engine {
        self.engine.as_ref()
    }

    /// Locks the buffer of commits that have not reached the engine.
    pub(super) fn unwritten(&self) -> MutexGuard<'_, UnwrittenState> {
        self.unwritten.lock()
    }

    /// Atomically writes `batch` followed by the buffered commits.
    pub(super) fn write(
        &self,
        unwritten: &mut UnwrittenState,
        mut batch: EngineBatch,
    ) -> Result<(), StateError> {
        unwritten.encode(self.group, &mut batch).inspect_err(|_| unwritten.fail())?;
        holdline_metrics::storage_written_bytes_total("state").increment(batch.bytes() as u64);
        self.engine.write(batch, Durability::State).inspect_err(|_| unwritten.fail())?;
        let mut recent = self.recent();
        for (call, record) in unwritten.written() {
            recent.written(call, record);
        }
        Ok(())
    }

    pub(super) fn cache(&self) -> RwLockReadGuard<'_, RecordCache> {
        self.cache.read()
    }

    /// Locks the cache of recent calls. Only apply uses it.
    pub(super) fn recent(&self) -> MutexGuard<'_, RecentCalls> {
        self.recent.lock()
    }

    /// Locks the record of which CDRs are available.
    pub(super) fn holdings(&self) -> MutexGuard<'_, CdrHoldings> {
        self.holdings.lock()
    }

    /// Acquires the lock for writing the CDR index.
    pub(super) fn indexing(&self) -> MutexGuard<'_, ()> {
        self.indexing.lock()
    }

    /// Locks the lower bound of the tombstone expiry entries.
    pub(super) fn floor(&self) -> MutexGuard<'_, ExpiryFloor> {
        self.floor.lock()
    }

    /// Runs `act` on the limit table, loading it if necessary. Only apply may modify it.
    pub(super) fn limits<T>(
        &self,
        act: impl FnOnce(&mut LimitTable) -> T,
    ) -> Result<T, StateError> {
        let mut slot = self.limits_slot();
        match slot.as_mut() {
            Some(table) => Ok(act(table)),
            None => {
                let loaded = limits::load(self.engine()?, self.group)?;
                Ok(act(slot.insert(loaded)))
            }
        }
    }

    /// Discards the in-memory limit table, because it contains uncommitted changes.
    pub(super) fn forget_limits(&self) {
        *self.limits_slot() = None;
    }

    fn limits_slot(&self) -> MutexGuard<'_, Option<LimitTable>> {
        self.limits.lock()
    }

    pub(super) fn cache_mut(&self) -> RwLockWriteGuard<'_, RecordCache> {
        self.cache.write()
    }
}

impl fmt::Debug for StateShared {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("StateShared").field("group", &self.group).finish_non_exhaustive()
    }
}
