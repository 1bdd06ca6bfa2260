//! The in-memory state of one group, shared by its store, readers and batches.

use std::fmt;
use std::sync::Arc;

use holdline_limit::LimitTable;
use holdline_model::GroupId;
use parking_lot::{Mutex, MutexGuard, RwLock, RwLockReadGuard, RwLockWriteGuard};

use crate::engine::{Engine, Table};
use crate::tables::cache::RecordCache;
use crate::tables::call_table::CallTable;
use crate::tables::cdr_gaps::CdrHoldings;
use crate::tables::checkpoint::Checkpointer;
use crate::tables::digest::DigestProgress;
use crate::tables::recent::RecentCalls;
use crate::tables::{StateError, applied_key, limits};

/// State shared by the store, its readers and its batches.
pub(crate) struct StateShared {
    pub(crate) checkpoints: Checkpointer,
    pub(crate) group: GroupId,
    /// The applied marker up to which all writes are visible to readers.
    applied: Mutex<Option<Vec<u8>>>,
    cache: RwLock<RecordCache>,
    calls: RwLock<CallTable>,
    recent: Mutex<RecentCalls>,
    /// `None` after a batch that accessed the limits was dropped. They are reloaded on the next
    /// access.
    limits: Mutex<Option<LimitTable>>,
    /// Held while CDRs are purged or a gap is filled. Lock it before a commit, and after a checkpoint.
    holdings: Mutex<CdrHoldings>,
    /// Held while indexing CDRs, filling a gap or installing a snapshot. Lock it before a checkpoint.
    indexing: Mutex<()>,
    /// The last digest that was begun, with its log index.
    digest: Mutex<Option<(u64, DigestProgress)>>,
}

impl StateShared {
    pub(crate) fn load(engine: Arc<dyn Engine>, group: GroupId) -> Result<Self, StateError> {
        let cache = RwLock::new(RecordCache::load(engine.as_ref(), group)?);
        let (limits, calls) = limits::load(engine.view().as_ref(), group)?;
        let holdings = Mutex::new(CdrHoldings::load(engine.as_ref(), group)?);
        let applied = Mutex::new(engine.get(Table::Meta, &applied_key(group))?);
        Ok(Self {
            checkpoints: Checkpointer::new(engine, group),
            group,
            applied,
            cache,
            calls: RwLock::new(calls),
            recent: Mutex::default(),
            limits: Mutex::new(Some(limits)),
            holdings,
            indexing: Mutex::default(),
            digest: Mutex::default(),
        })
    }

    /// Runs `install`, which replaces the engine's state, and reloads everything if it succeeds.
    /// Apply must not be running.
    pub(crate) fn replace<E>(
        &self,
        install: impl FnOnce() -> Result<(), E>,
    ) -> Result<Result<(), E>, StateError> {
        let engine = self.engine();
        let group = self.group;
        let _guard = self.indexing();
        self.checkpoints.bypass(|| -> Result<Result<(), E>, StateError> {
            self.holdings().begin_to_replace();
            let installed = install();
            let held = CdrHoldings::load(engine, group)?;
            self.holdings().replace(held);
            if installed.is_ok() {
                let cache = RecordCache::load(engine, group)?;
                let (limits, calls) = limits::load(engine.view().as_ref(), group)?;
                *self.cache_mut() = cache;
                *self.limits.lock() = Some(limits);
                // Free the old calls outside the lock.
                let old = std::mem::replace(&mut *self.calls_mut(), calls);
                drop(old);
                self.recent().clear();
                *self.applied() = engine.get(Table::Meta, &applied_key(group))?;
            }
            Ok(installed)
        })?
    }

    /// Returns the engine. Its calls, limits and applied marker are out of date, except in a view,
    /// which shows the last checkpoint.
    pub(crate) fn engine(&self) -> &dyn Engine {
        self.checkpoints.engine()
    }

    /// Locks the applied marker, which is set only after the writes that it covers are visible.
    pub(crate) fn applied(&self) -> MutexGuard<'_, Option<Vec<u8>>> {
        self.applied.lock()
    }

    pub(super) fn cache(&self) -> RwLockReadGuard<'_, RecordCache> {
        self.cache.read()
    }

    pub(super) fn cache_mut(&self) -> RwLockWriteGuard<'_, RecordCache> {
        self.cache.write()
    }

    /// Locks the calls. Apply waits meanwhile, so decode nothing under the lock.
    pub(super) fn calls(&self) -> RwLockReadGuard<'_, CallTable> {
        self.calls.read()
    }

    pub(super) fn calls_mut(&self) -> RwLockWriteGuard<'_, CallTable> {
        self.calls.write()
    }

    /// Locks the cache of decoded calls. Only apply uses it.
    pub(super) fn recent(&self) -> MutexGuard<'_, RecentCalls> {
        self.recent.lock()
    }

    /// Locks the record of which CDRs are available.
    pub(super) fn holdings(&self) -> MutexGuard<'_, CdrHoldings> {
        self.holdings.lock()
    }

    /// Locks the last digest.
    pub(super) fn digest(&self) -> MutexGuard<'_, Option<(u64, DigestProgress)>> {
        self.digest.lock()
    }

    /// Acquires the lock for writing the CDR index.
    pub(super) fn indexing(&self) -> MutexGuard<'_, ()> {
        self.indexing.lock()
    }

    /// Runs `act` on the limit table, loading it if necessary. Only apply may modify it.
    pub(super) fn limits<T>(
        &self,
        act: impl FnOnce(&mut LimitTable) -> T,
    ) -> Result<T, StateError> {
        if let Some(table) = self.limits.lock().as_mut() {
            return Ok(act(table));
        }
        // Every load waits for its turn here, so no commit changes the limits during one.
        self.checkpoints.after_checkpoint(|| -> Result<T, StateError> {
            let (loaded, _) = limits::load(self.engine().view().as_ref(), self.group)?;
            Ok(act(self.limits.lock().get_or_insert(loaded)))
        })?
    }

    /// Discards the in-memory limit table, because it contains uncommitted changes.
    pub(super) fn forget_limits(&self) {
        *self.limits.lock() = None;
    }
}

impl fmt::Debug for StateShared {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("StateShared").field("group", &self.group).finish_non_exhaustive()
    }
}
