//! A simulated disk: the memory engine, plus an observer of durable and applied entries.
//!
//! Only durable writes survive a crash. The run controls the sync latency. Like RocksDB, the disk
//! may flush the state by itself after any write.

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use holdline_model::GroupId;
use holdline_model::hash::{fnv1a, fnv1a_extend};
use holdline_storage::engine::{
    DiskFault, Durability, Engine, EngineBatch, EngineError, KeyRange, Op, Read, ScanOrder, Visit,
};
use holdline_storage::{LogStore, MemoryEngine, SnapshotStore, StateReader, Table};
use parking_lot::Mutex;

use crate::net::HostId;

/// Observes the nodes' writes as they happen.
pub trait DiskObserver: Send + Sync {
    /// Called when a log entry becomes durable on a node.
    fn durable(&self, host: HostId, index: u64, entry: &Bytes);

    /// Called when the entries `from..to` are removed from a node's log. `purged` distinguishes
    /// compaction from truncation.
    fn removed(&self, host: HostId, from: u64, to: u64, purged: bool);

    /// Called when a checkpoint or a snapshot brings a node's tables, with the given hash, to the
    /// applied mark `mark`.
    fn stored(&self, host: HostId, mark: &[u8], hash: StateHash);

    /// Called when a node has published a snapshot of a checkpoint that is not durable.
    fn published_early(&self, host: HostId);

    /// Called when a node has opened its state and its log.
    fn opened(&self, host: HostId, state: StateReader, log: LogStore);

    /// Called when a node may have applied entries, which writes nothing to its disk.
    fn observe(&self, host: HostId);
}

/// Hashes of the replicated state. Each is the sum of its records' hashes, so it can be updated
/// incrementally.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct StateHash {
    /// The hash of all state tables except CDRs.
    pub without_cdrs: u64,
    /// The hash of the CDRs; `None` while the node has gaps to backfill.
    pub cdrs: Option<u64>,
}

impl StateHash {
    /// Returns whether the hashes are consistent with equal states.
    #[must_use]
    pub fn matches(self, other: Self) -> bool {
        let cdrs = self.cdrs.zip(other.cdrs);
        self.without_cdrs == other.without_cdrs && cdrs.is_none_or(|(one, other)| one == other)
    }
}

/// A handle to a disk. Clones share the disk.
#[derive(Clone)]
pub struct Disk {
    host: HostId,
    engine: MemoryEngine,
    observer: Arc<dyn DiskObserver>,
    shared: Arc<Mutex<Shared>>,
}

#[derive(Debug, Default)]
struct Shared {
    /// The running sums behind [`StateHash`].
    without_cdrs: u64,
    cdrs: u64,
    /// Log writes since the last sync.
    buffered: Vec<Op>,
    sync_ms: u64,
    /// Whether syncs are acknowledged without being performed.
    lies: bool,
    interruption: Option<Interruption>,
    /// The snapshot directory of the running node.
    snapshots: Option<SnapshotStore>,
    /// The applied marks of the node's own checkpoints since the last flush.
    unflushed: Vec<Bytes>,
}

/// When the power fails during a checkpoint.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Interruption {
    /// The checkpoint is written, and lost.
    BeforeFlush,
    /// The checkpoint is durable, but the node never learns that.
    AfterFlush,
}

impl Disk {
    /// Creates an empty disk.
    #[must_use]
    pub fn new(host: HostId, observer: Arc<dyn DiskObserver>) -> Self {
        Self { host, engine: MemoryEngine::new(), observer, shared: Arc::default() }
    }

    /// Returns the disk as it is after a power failure.
    #[must_use]
    pub fn crash(&self) -> Self {
        if !self.shared.lock().lies {
            self.check_snapshot();
        }
        let engine = self.engine.crash();
        let sync_ms = self.shared.lock().sync_ms;
        let lies = self.shared.lock().lies;
        let of = |are_cdrs| {
            let tables = Table::STATE.iter().filter(|table| (**table == Table::Cdrs) == are_cdrs);
            tables.fold(0_u64, |hash, table| hash.wrapping_add(sum(&engine, *table, EVERYTHING)))
        };
        let without_cdrs = of(false);
        let cdrs = of(true);
        let shared = Shared { without_cdrs, cdrs, sync_ms, lies, ..Shared::default() };
        let observer = Arc::clone(&self.observer);
        Self { host: self.host, engine, observer, shared: Arc::new(Mutex::new(shared)) }
    }

    /// Returns an empty disk for the same host.
    #[must_use]
    pub fn replacement(&self) -> Self {
        Self::new(self.host, Arc::clone(&self.observer))
    }

    /// Shows the observer the state and the log that the node has opened on this disk.
    pub fn opened(&self, state: StateReader, log: LogStore, snapshots: SnapshotStore) {
        self.shared.lock().snapshots = Some(snapshots);
        self.observer.opened(self.host, state, log);
    }

    /// Lets the observer check what the node has applied. The caller must hold no lock of the state.
    pub fn observe(&self) {
        self.observer.observe(self.host);
    }

    /// Makes the disk fail during the next checkpoint, or cancels that with `None`.
    pub fn interrupt_checkpoint(&self, when: Option<Interruption>) {
        self.shared.lock().interruption = when;
    }

    /// Returns whether [`Disk::interrupt_checkpoint`] still waits for a checkpoint.
    #[must_use]
    pub fn awaits_checkpoint(&self) -> bool {
        self.shared.lock().interruption.is_some()
    }

    /// Acknowledges syncs and flushes without performing them from now on.
    pub fn lie(&self) {
        self.shared.lock().lies = true;
    }

    /// Sets the sync latency.
    pub fn set_sync(&self, ms: u64) {
        self.shared.lock().sync_ms = ms;
    }

    /// Returns the sync latency.
    #[must_use]
    pub fn sync_time(&self) -> Duration {
        Duration::from_millis(self.shared.lock().sync_ms)
    }

    /// Returns the hash of the replicated state.
    #[must_use]
    pub fn state_hash(&self) -> StateHash {
        let gaps = self.engine.get(Table::CdrIndex, &CDR_GAPS);
        let shared = self.shared.lock();
        let cdrs = matches!(gaps, Ok(None)).then_some(shared.cdrs);
        StateHash { without_cdrs: shared.without_cdrs, cdrs }
    }

    /// Makes the next write fail.
    pub fn fail(&self, fault: DiskFault) {
        self.engine.inject(fault);
    }

    /// Returns the amount by which `op` changes the state hash. It is 0 for node-local tables, such
    /// as the CDR index.
    fn change(&self, op: &Op) -> u64 {
        let (Op::Put(table, ..) | Op::Delete(table, _) | Op::DeleteRange(table, ..)) = op;
        if !Table::STATE.contains(table) {
            return 0;
        }
        let held = |table, key: &[u8]| {
            let value = self.engine.get(table, key).ok().flatten();
            value.map_or(0, |value| record(table, key, &value))
        };
        match op {
            Op::Put(table, key, value) => {
                record(*table, key, value).wrapping_sub(held(*table, key))
            }
            Op::Delete(table, key) => 0_u64.wrapping_sub(held(*table, key)),
            Op::DeleteRange(table, from, to) => {
                let range = KeyRange { from, to };
                0_u64.wrapping_sub(sum(&self.engine, *table, range))
            }
        }
    }

    /// Returns the applied mark of the snapshot that a restart would find.
    fn newest_snapshot(&self) -> Option<Bytes> {
        let snapshots = self.shared.lock().snapshots.clone()?;
        Some(snapshots.newest(GroupId(0)).ok()??.header().applied.clone())
    }

    /// Checks that a power loss would leave no snapshot that is newer than the checkpoint.
    fn check_snapshot(&self) {
        let unflushed = std::mem::take(&mut self.shared.lock().unflushed);
        if !unflushed.is_empty()
            && self.newest_snapshot().is_some_and(|mark| unflushed.contains(&mark))
        {
            self.observer.published_early(self.host);
        }
    }

    /// Flushes or fails after a write of the state.
    fn after_write(&self, is_checkpoint: bool) -> Result<(), EngineError> {
        let interruption = self.shared.lock().interruption.take_if(|_| is_checkpoint);
        // `os` derives this number from the seed.
        let is_full = getrandom::u64().is_ok_and(|number| number.is_multiple_of(FLUSH_ONE_IN));
        if interruption.map_or(is_full, |when| when == Interruption::AfterFlush) {
            self.flush_state()?;
        }
        if interruption.is_some() {
            self.fail(DiskFault::Io);
        }
        Ok(())
    }

    fn report(&self, ops: &[Op]) {
        for (position, op) in ops.iter().enumerate() {
            match op {
                Op::Put(Table::Log, key, entry) => {
                    self.observer.durable(self.host, index(key), entry);
                }
                Op::DeleteRange(Table::Log, from, to) => {
                    // A purge writes its mark in the next operation.
                    let next = ops.get(position + 1);
                    let purged = matches!(next, Some(Op::Put(Table::Vote, key, _)) if key.last() == Some(&PURGE_MARK));
                    self.observer.removed(self.host, index(from), index(to), purged);
                }
                Op::Put(..) | Op::Delete(..) | Op::DeleteRange(..) => {}
            }
        }
    }
}

impl Read for Disk {
    fn get(&self, table: Table, key: &[u8]) -> Result<Option<Vec<u8>>, EngineError> {
        self.engine.get(table, key)
    }

    fn scan(
        &self,
        table: Table,
        range: KeyRange<'_>,
        direction: ScanOrder,
        visit: Visit<'_>,
    ) -> Result<(), EngineError> {
        self.engine.scan(table, range, direction, visit)
    }
}

impl Engine for Disk {
    fn write(&self, batch: EngineBatch, durability: Durability) -> Result<(), EngineError> {
        let ops = batch.ops().to_vec();
        if durability == Durability::State {
            // Apply the operations one at a time, because later ones may touch the same keys.
            let mut mark = None;
            for op in ops {
                let change = self.change(&op);
                let written = op.table();
                let mut one = EngineBatch::new();
                match op {
                    Op::Put(table, key, value) => {
                        if table == Table::Meta && key[..] == APPLIED_MARK {
                            mark = Some(value.clone());
                        }
                        one.put(table, key, value);
                    }
                    Op::Delete(table, key) => one.delete(table, key),
                    Op::DeleteRange(table, from, to) => one.delete_range(table, from, to),
                }
                self.engine.write(one, durability)?;
                let mut shared = self.shared.lock();
                let hash = if written == Table::Cdrs {
                    &mut shared.cdrs
                } else {
                    &mut shared.without_cdrs
                };
                *hash = hash.wrapping_add(change);
            }
            if let Some(mark) = &mark {
                self.observer.stored(self.host, mark, self.state_hash());
                // A received snapshot is published first, and then installed.
                let is_node = self.shared.lock().snapshots.is_some();
                if is_node && self.newest_snapshot().as_ref() != Some(mark) {
                    self.shared.lock().unflushed.push(mark.clone());
                }
            }
            return self.after_write(mark.is_some());
        }
        let lies = self.shared.lock().lies;
        let durability = if lies { Durability::Buffered } else { durability };
        self.engine.write(batch, durability)?;
        let mut shared = self.shared.lock();
        shared.buffered.extend(ops);
        if durability == Durability::Synced {
            let durable = std::mem::take(&mut shared.buffered);
            drop(shared);
            self.report(&durable);
        }
        Ok(())
    }

    fn view(&self) -> Box<dyn Read + '_> {
        self.engine.view()
    }

    fn flush_state(&self) -> Result<(), EngineError> {
        if self.shared.lock().lies {
            return Ok(());
        }
        self.check_snapshot();
        self.engine.flush_state()?;
        let durable = std::mem::take(&mut self.shared.lock().buffered);
        self.report(&durable);
        Ok(())
    }
}

impl fmt::Debug for Disk {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Disk").field("host", &self.host).finish_non_exhaustive()
    }
}

fn sum(engine: &MemoryEngine, table: Table, range: KeyRange<'_>) -> u64 {
    let mut sum = 0_u64;
    // Reads from the memory engine cannot fail.
    let _read = engine.scan(table, range, ScanOrder::Forward, &mut |key, value| {
        sum = sum.wrapping_add(record(table, key, value));
        std::ops::ControlFlow::Continue(())
    });
    sum
}

fn record(table: Table, key: &[u8], value: &[u8]) -> u64 {
    let hash = fnv1a(&[table.ordinal()]);
    fnv1a_extend(fnv1a_extend(fnv1a_extend(hash, key), &[0xff]), value)
}

/// Extracts the index from a log key, which consists of the group and the index.
fn index(key: &[u8]) -> u64 {
    key.last_chunk::<8>().map_or(0, |index| u64::from_be_bytes(*index))
}

/// The disk flushes by itself after one in this many writes of the state.
const FLUSH_ONE_IN: u64 = 8;

const EVERYTHING: KeyRange<'_> = KeyRange { from: &[], to: &[0xff; 32] };

/// The first group's key in `storage/store/src/tables/cdr_gaps`.
const CDR_GAPS: [u8; 4] = [0, 0, 0, 1];

/// The first group's key in `storage/store/src/tables/meta.rs`.
const APPLIED_MARK: [u8; 3] = [0; 3];

/// See `storage/store/src/log/keys.rs`.
const PURGE_MARK: u8 = 2;
