//! Checkpoints: the only way in which committed state reaches the disk.
//!
//! A commit leaves its calls, its limits and its applied marker here, because only their last
//! versions matter. Its other writes wait in the [`DeferredEngine`]. A checkpoint adds the former
//! to the latter, freezes the result between two commits, and writes it as one batch.
//!
//! Invariant: the disk holds the state at one applied marker. Only this module freezes the deferred
//! writes, and only while it excludes commits and has nothing left to add.

use std::collections::BTreeMap;
use std::mem;
use std::sync::Arc;

use bytes::Bytes;
use holdline_limit::{LimitRecord, TableChange};
use holdline_model::{CallId, GroupId, mutant};
use parking_lot::{Mutex, MutexGuard};

use crate::engine::{DeferredEngine, Durability, Engine, EngineBatch, Read, Table};
use crate::tables::{StateError, applied_key, calls, limits};

/// A checkpoint is due when the changes since the last one take this many bytes, at the latest.
pub const CHECKPOINT_DUE_BYTES: usize = 16 << 20;

/// A checkpoint is due after at most this many commits and commands, which a restart replays.
const DUE_COMMANDS: u64 = 50_000;

/// Writers wait for a checkpoint when the changes take this many bytes.
const MAX_BYTES: usize = 64 << 20;

/// Apply waits for a checkpoint after this many commits and commands.
pub(super) const MAX_COMMANDS: u64 = 200_000;

/// The assumed size of a changed limit record or of a deletion, in bytes.
const RECORD_BYTES: usize = 256;

/// How often a checkpoint catches up with apply before it excludes commits.
const PASSES: usize = 2;

/// Writes the checkpoints of one group.
#[derive(Debug)]
pub(crate) struct Checkpointer {
    /// The top of the stack of engines that includes `deferred`.
    engine: Arc<dyn Engine>,
    deferred: Arc<DeferredEngine>,
    group: GroupId,
    /// Held during a checkpoint or a snapshot installation. Lock it before `pending`.
    running: Mutex<()>,
    /// Held during a commit.
    pending: Mutex<Pending>,
}

/// What has been committed since the last checkpoint.
#[derive(Debug)]
pub(super) struct Pending {
    changes: Changes,
    /// Earlier changes. They stay here until the engine has them, so that a digest misses none.
    closed: ClosedChanges,
    /// The marker of the last commit, unless the engine has it.
    applied: Option<Bytes>,
    /// The commits and commands that a restart would replay.
    commands: u64,
    due_commands: u64,
    due_bytes: usize,
    is_unbuffered: bool,
    /// True after a failed write. Changes may be lost, so there is no further commit or checkpoint.
    has_failed: bool,
}

/// The committed changes that the engine does not have. Writing them locks their tables for long,
/// so they must be tables that apply neither reads nor writes.
#[derive(Debug, Default)]
struct Changes {
    calls: BTreeMap<CallId, ChangedCall>,
    /// The size of the records in `calls`.
    call_bytes: usize,
    limits: BTreeMap<LimitRecord, Option<TableChange>>,
}

/// Sets of changes that no commit adds to, oldest first. Cheap to clone.
#[derive(Clone, Debug, Default)]
pub(super) struct ClosedChanges(Vec<Arc<Changes>>);

#[derive(Debug)]
struct ChangedCall {
    /// `None` if the call was deleted.
    bytes: Option<Bytes>,
    /// Whether the engine has an earlier version.
    is_stored: bool,
}

impl Checkpointer {
    /// Starts deferring the state writes to `engine`.
    pub(super) fn new(engine: Arc<dyn Engine>, group: GroupId) -> Self {
        let (engine, deferred) = match engine.deferred() {
            Some(deferred) => (engine, deferred),
            None => {
                let deferred = Arc::new(DeferredEngine::new(engine));
                let top: Arc<dyn Engine> = Arc::<DeferredEngine>::clone(&deferred);
                (top, deferred)
            }
        };
        deferred.set_deferring(true);
        let pending = Mutex::new(Pending {
            changes: Changes::default(),
            closed: ClosedChanges::default(),
            applied: None,
            commands: 0,
            due_commands: DUE_COMMANDS,
            due_bytes: CHECKPOINT_DUE_BYTES,
            is_unbuffered: false,
            has_failed: false,
        });
        Self { engine, deferred, group, running: Mutex::new(()), pending }
    }

    /// Returns the engine. Its calls, limits and applied marker are current only in a view.
    pub(super) fn engine(&self) -> &dyn Engine {
        self.engine.as_ref()
    }

    pub(crate) fn set_interval(&self, commands: u64, percent: u8) {
        debug_assert!((1..=100).contains(&percent));
        let mut pending = self.pending.lock();
        pending.due_commands = (commands.min(DUE_COMMANDS) * u64::from(percent) / 100).max(1);
        pending.due_bytes = CHECKPOINT_DUE_BYTES * usize::from(percent) / 100;
    }

    pub(crate) fn disable_buffering(&self) {
        self.pending.lock().is_unbuffered = true;
    }

    pub(crate) fn is_due(&self) -> bool {
        let pending = self.pending.lock();
        pending.commands >= pending.due_commands || self.bytes(&pending) >= pending.due_bytes
    }

    pub(crate) fn is_overdue(&self) -> bool {
        let pending = self.pending.lock();
        pending.commands >= MAX_COMMANDS || self.bytes(&pending) >= MAX_BYTES
    }

    /// Writes the part of a commit that is in `batch`. The caller adds the rest to the result, and
    /// no checkpoint is taken until it drops it.
    pub(super) fn commit(&self, batch: EngineBatch) -> Result<MutexGuard<'_, Pending>, StateError> {
        let mut pending = self.pending.lock();
        pending.check()?;
        self.defer(batch).inspect_err(|_| pending.has_failed = true)?;
        Ok(pending)
    }

    /// Returns a view of the last commit, and the changes that the view may lack. It copies no record.
    pub(super) fn pin(&self) -> Result<(Box<dyn Read + '_>, ClosedChanges), StateError> {
        let mut pending = self.pending.lock();
        let closed = pending.close()?;
        Ok((self.engine.current_view(), closed))
    }

    /// Writes a checkpoint and makes it durable.
    pub(crate) fn flush(&self) -> Result<(), StateError> {
        self.flush_holding(&self.running.lock())
    }

    /// Writes a checkpoint without making it durable.
    pub(crate) fn write_out(&self) -> Result<(), StateError> {
        self.write(&self.running.lock()).map(drop)
    }

    /// Waits for a checkpoint if one is overdue. Every writer calls this before it writes.
    pub(super) fn wait_for_capacity(&self) -> Result<(), StateError> {
        if !self.is_overdue() {
            return Ok(());
        }
        let running = self.running.lock();
        if self.is_overdue() { self.flush_holding(&running) } else { Ok(()) }
    }

    /// Writes a checkpoint if buffering is disabled. Every writer calls this after it has written.
    pub(super) fn write_out_if_unbuffered(&self) -> Result<(), StateError> {
        let is_unbuffered = self.pending.lock().is_unbuffered;
        if is_unbuffered { self.write_out() } else { Ok(()) }
    }

    /// Writes a checkpoint if the deletion of a range of `table` is deferred. Ingestion needs
    /// this, because it works directly on the disk.
    pub(super) fn write_out_deleted_ranges(&self, table: Table) -> Result<(), StateError> {
        if self.deferred.has_deleted_range(table) { self.write_out() } else { Ok(()) }
    }

    /// Writes a checkpoint, and runs `act` before the next one.
    pub(super) fn after_checkpoint<T>(&self, act: impl FnOnce() -> T) -> Result<T, StateError> {
        let running = self.running.lock();
        self.write(&running)?;
        Ok(act())
    }

    /// Writes a checkpoint, and runs `replace`, whose writes are not deferred, because they may not
    /// fit in memory. The caller must exclude all other writers.
    pub(super) fn bypass<T>(&self, replace: impl FnOnce() -> T) -> Result<T, StateError> {
        self.after_checkpoint(|| {
            self.deferred.set_deferring(false);
            let replaced = replace();
            self.deferred.set_deferring(true);
            replaced
        })
    }

    fn bytes(&self, pending: &Pending) -> usize {
        let closed: usize = pending.closed.0.iter().map(|changes| changes.bytes()).sum();
        self.deferred.bytes() + closed + pending.changes.bytes()
    }

    fn flush_holding(&self, running: &MutexGuard<'_, ()>) -> Result<(), StateError> {
        let commands = self.write(running)?;
        self.engine.flush_state().inspect_err(|_| self.pending.lock().has_failed = true)?;
        self.pending.lock().commands -= commands;
        Ok(())
    }

    /// Writes a checkpoint, and returns how many of [`Pending::commands`] it covers.
    fn write(&self, _running: &MutexGuard<'_, ()>) -> Result<u64, StateError> {
        let written = self.freeze().and_then(|commands| {
            self.deferred.write_frozen()?;
            Ok(commands)
        });
        written.inspect_err(|_| self.pending.lock().has_failed = true)
    }

    fn freeze(&self) -> Result<u64, StateError> {
        // Deferred writes are volatile, so most of the work can be done while apply continues.
        for _ in 0..PASSES {
            let closed = self.pending.lock().close()?;
            self.defer(closed.encode(self.group)?)?;
            self.pending.lock().closed.0.drain(..closed.0.len());
        }
        let mut pending = self.pending.lock();
        let mut batch = pending.close()?.encode(self.group)?;
        pending.closed.0.clear();
        if let Some(applied) = pending.applied.take() {
            batch.put(Table::Meta, applied_key(self.group), applied);
        }
        self.defer(batch)?;
        self.deferred.freeze();
        Ok(pending.commands)
    }

    fn defer(&self, batch: EngineBatch) -> Result<(), StateError> {
        if batch.is_empty() {
            return Ok(());
        }
        holdline_metrics::storage_written_bytes_total("state").increment(batch.bytes() as u64);
        Ok(self.engine.write(batch, Durability::State)?)
    }
}

impl Pending {
    /// Records a call's new version, or its deletion. `existed` is false for a new call.
    pub(super) fn set_call(&mut self, call: CallId, bytes: Option<Bytes>, existed: bool) {
        let changes = &mut self.changes;
        let size = |bytes: Option<&Bytes>| bytes.map_or(RECORD_BYTES, Bytes::len);
        let earlier = changes.calls.remove(&call);
        changes.call_bytes -= earlier.as_ref().map_or(0, |earlier| size(earlier.bytes.as_ref()));
        let is_stored = earlier.map_or(existed, |earlier| earlier.is_stored);
        if is_stored || bytes.is_some() {
            changes.call_bytes += size(bytes.as_ref());
            changes.calls.insert(call, ChangedCall { bytes, is_stored });
        }
    }

    /// Completes a commit of `commands` commands.
    pub(super) fn finish(
        &mut self,
        limits: Vec<(LimitRecord, Option<TableChange>)>,
        applied: &[u8],
        commands: u64,
    ) {
        self.changes.limits.extend(limits);
        self.applied = Some(Bytes::copy_from_slice(applied));
        self.commands += commands + 1;
    }

    fn check(&self) -> Result<(), StateError> {
        if self.has_failed { Err(StateError::Abandoned) } else { Ok(()) }
    }

    /// Closes the current set of changes, and returns all that the engine may lack.
    fn close(&mut self) -> Result<ClosedChanges, StateError> {
        self.check()?;
        self.closed.0.push(Arc::new(mem::take(&mut self.changes)));
        Ok(self.closed.clone())
    }
}

impl Changes {
    fn bytes(&self) -> usize {
        self.call_bytes + self.limits.len() * RECORD_BYTES
    }
}

impl ClosedChanges {
    /// Returns the changed limit records. Of several versions of one, the last is current.
    pub(super) fn limits(&self) -> impl Iterator<Item = (&LimitRecord, &Option<TableChange>)> {
        self.0.iter().flat_map(|changes| &changes.limits)
    }

    fn encode(&self, group: GroupId) -> Result<EngineBatch, StateError> {
        let mut batch = EngineBatch::new();
        for changes in &self.0 {
            batch.reserve(changes.calls.len() + changes.limits.len() + 1);
            if !mutant::is("checkpoint-without-calls") {
                for (call, changed) in &changes.calls {
                    let key = calls::key(group, *call);
                    match &changed.bytes {
                        Some(bytes) => batch.put(Table::Calls, key, bytes.clone()),
                        None => batch.delete(Table::Calls, key),
                    }
                }
            }
            limits::write(&mut batch, group, &changes.limits)?;
        }
        Ok(batch)
    }
}
