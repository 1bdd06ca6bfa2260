//! The state store of one group, which creates readers and the batches that apply writes.

use std::fmt;
use std::sync::Arc;

use holdline_limit::LimitTable;
use holdline_model::GroupId;
use parking_lot::{Mutex, MutexGuard, RwLock, RwLockReadGuard, RwLockWriteGuard};

use crate::engine::{Durability, Engine, EngineBatch, Table};
use crate::snapshot::{SnapshotError, SnapshotFile, SnapshotStore, install};
use crate::tables::cache::RecordCache;
use crate::tables::cdr_gaps::CdrHoldings;
use crate::tables::expiry::ExpiryFloor;
use crate::tables::limits;
use crate::tables::recent::RecentCalls;
use crate::tables::unwritten::UnwrittenState;
use crate::tables::{StateBatch, StateError, StateReader, applied_key, membership_key};

/// The replicated state of one group.
///
/// Invariant: only the apply task commits batches and installs snapshots. Any task may use a reader
/// at any time.
pub struct StateStore {
    shared: Arc<StateShared>,
}

/// State shared by the store, its readers and its batches.
pub(super) struct StateShared {
    engine: Arc<dyn Engine>,
    pub(super) group: GroupId,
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

impl StateStore {
    /// Opens a group's state. First completes any interrupted snapshot installation from its file
    /// in `snapshots`. Blocks on disk I/O.
    ///
    /// # Errors
    /// [`StateError::HalfInstalled`] if that installation cannot be completed, or an engine or
    /// decoding error.
    pub fn open(
        engine: Arc<dyn Engine>,
        group: GroupId,
        snapshots: &SnapshotStore,
    ) -> Result<Self, StateError> {
        install::resume(engine.as_ref(), group, snapshots)?;
        let cache = RwLock::new(RecordCache::load(engine.as_ref(), group)?);
        let limits = Mutex::new(Some(limits::load(engine.as_ref(), group)?));
        let holdings = Mutex::new(CdrHoldings::load(engine.as_ref(), group)?);
        let applied = Mutex::new(engine.get(Table::Meta, &applied_key(group))?);
        let shared = StateShared {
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
        };
        Ok(Self { shared: Arc::new(shared) })
    }

    /// Disables write buffering, for tests that inspect the engine. Call this before the first
    /// commit.
    #[must_use]
    pub fn unbuffered(self) -> Self {
        self.shared.unwritten().disable_buffering();
        self
    }

    #[must_use]
    pub fn group(&self) -> GroupId {
        self.shared.group
    }

    /// Returns a reader, which is cheap to create and to clone.
    #[must_use]
    pub fn reader(&self) -> StateReader {
        StateReader::new(Arc::clone(&self.shared))
    }

    /// Returns an empty batch on top of the current state.
    #[must_use]
    pub fn batch(&self) -> StateBatch {
        StateBatch::new(Arc::clone(&self.shared))
    }

    /// Returns the applied marker of the last commit, or `None` before the first.
    #[must_use]
    pub fn applied(&self) -> Option<Vec<u8>> {
        self.shared.applied().clone()
    }

    /// Returns the last written membership, if any.
    pub fn membership(&self) -> Result<Option<Vec<u8>>, StateError> {
        Ok(self.shared.raw_engine().get(Table::Meta, &membership_key(self.shared.group))?)
    }

    /// Writes the buffered commits to the engine, which takes about a millisecond. Call this before
    /// reading on a low-priority thread, so that apply does not have to wait for that thread to
    /// write them.
    pub fn write_out(&self) -> Result<(), StateError> {
        self.shared.engine().map(drop)
    }

    /// Makes all commits durable. Blocks on disk I/O. Afterwards the log may be purged up to the
    /// entry that was applied before the call ([`crate::LogStore::note_state_flushed`]).
    pub fn flush(&self) -> Result<(), StateError> {
        Ok(self.shared.engine()?.flush_state()?)
    }

    /// Builds a snapshot of the current state and removes older ones. It reads from a view, so
    /// apply continues. Blocks on disk I/O.
    ///
    /// # Errors
    /// [`SnapshotError::Superseded`] if a snapshot was installed concurrently (use that one
    /// instead), [`SnapshotError::NoState`] before the first commit, or a disk error.
    pub fn build_snapshot(&self, snapshots: &SnapshotStore) -> Result<SnapshotFile, SnapshotError> {
        snapshots.build(self.shared.newest()?, self.shared.group)
    }

    /// Durably replaces the state with a snapshot. After a crash, [`StateStore::open`] completes
    /// the installation. Readers may see a mix of both states until this returns. Blocks on disk
    /// I/O.
    ///
    /// # Errors
    /// [`SnapshotError::OtherGroup`] and a failed initial verification ([`SnapshotError::Corrupt`])
    /// leave the state unchanged. All other errors are fatal, because the state may be partly
    /// replaced until it is reopened.
    pub fn install_snapshot(
        &self,
        snapshots: &SnapshotStore,
        file: &SnapshotFile,
    ) -> Result<(), SnapshotError> {
        let shared = &self.shared;
        let _guard = shared.indexing();
        // Write out the buffer first, because the old state remains if the snapshot is rejected.
        // Apply is not running, so the buffer stays empty.
        let engine = shared.newest()?;
        shared.holdings().begin_to_replace();
        let installed = install::install(engine, shared.group, snapshots, file);
        let held = CdrHoldings::load(engine, shared.group)
            .map_err(|cause| SnapshotError::Reload { cause: Box::new(cause) })?;
        shared.holdings().replace(held);
        installed?;
        let fresh = RecordCache::load(shared.engine.as_ref(), shared.group)
            .map_err(|cause| SnapshotError::Reload { cause: Box::new(cause) })?;
        let limits = limits::load(shared.engine.as_ref(), shared.group)
            .map_err(|cause| SnapshotError::Reload { cause: Box::new(cause) })?;
        *shared.cache_mut() = fresh;
        *shared.limits_slot() = Some(limits);
        shared.recent().clear();
        shared.floor().forget();
        let applied = shared.engine.get(Table::Meta, &applied_key(shared.group));
        *shared.applied() =
            applied.map_err(|cause| SnapshotError::Reload { cause: Box::new(cause.into()) })?;
        Ok(())
    }
}

impl StateShared {
    /// Writes out the buffered commits and returns the engine. Use this to read any table covered
    /// by [`BatchWrites`](crate::tables::unwritten::BatchWrites).
    pub(super) fn engine(&self) -> Result<&dyn Engine, StateError> {
        let mut unwritten = self.unwritten();
        if !unwritten.is_empty() {
            self.write(&mut unwritten, EngineBatch::new())?;
        }
        Ok(self.engine.as_ref())
    }

    /// Like [`Self::engine`], with a snapshot error type.
    fn newest(&self) -> Result<&dyn Engine, SnapshotError> {
        self.engine().map_err(|cause| SnapshotError::Unwritten { cause: Box::new(cause) })
    }

    /// Locks the applied marker, which is set only after the writes that it covers are visible.
    pub(super) fn applied(&self) -> MutexGuard<'_, Option<Vec<u8>>> {
        self.applied.lock()
    }

    /// Returns the engine without writing out buffered commits.
    pub(super) fn raw_engine(&self) -> &dyn Engine {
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
        holdline_metrics::state_written_bytes_total().increment(batch.bytes() as u64);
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

impl fmt::Debug for StateStore {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.shared.fmt(f)
    }
}

impl fmt::Debug for StateShared {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("StateShared").field("group", &self.group).finish_non_exhaustive()
    }
}
