//! An in-memory engine for tests and simulation that tracks what would survive a crash.
//!
//! It stores everything twice and is not meant for production. It behaves like
//! [`crate::engine::RocksEngine`], except that a crash always loses *all* data that is not yet
//! durable.

use std::collections::BTreeMap;
use std::fmt;
use std::ops::{Bound, ControlFlow};
use std::path::PathBuf;
use std::sync::Arc;

use bytes::Bytes;
use parking_lot::Mutex;

use crate::engine::batch::{EngineBatch, Op};
use crate::engine::{Durability, Engine, EngineError, KeyRange, Read, ScanOrder, Table, Visit};

/// An in-memory database. Clones share the same data.
#[derive(Clone, Default)]
pub struct MemoryEngine {
    shared: Arc<Mutex<MemoryState>>,
}

#[derive(Default)]
struct MemoryState {
    live: MemoryTables,
    durable: MemoryTables,
    /// Writes to the log tables since the last sync, in order.
    unsynced: Vec<Op>,
    syncs: u64,
    fault: Option<DiskFault>,
    failed: bool,
}

/// A disk fault to simulate.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DiskFault {
    /// The next write fails because the disk is full.
    DiskFull,
    /// The next write fails with an I/O error.
    Io,
}

type TableMap = BTreeMap<Vec<u8>, Bytes>;

/// One copy-on-write map per table, so that views are cheap.
#[derive(Clone, Default)]
struct MemoryTables([Arc<TableMap>; Table::ALL.len()]);

impl MemoryEngine {
    #[must_use]
    pub fn new() -> Self {
        Self::default()
    }

    /// Simulates a power failure and returns a new database that contains only the durable data.
    /// This instance rejects all further writes.
    #[must_use]
    pub fn crash(&self) -> Self {
        let mut shared = self.shared.lock();
        shared.failed = true;
        let tables = shared.durable.clone();
        let left = MemoryState { live: tables.clone(), durable: tables, ..MemoryState::default() };
        Self { shared: Arc::new(Mutex::new(left)) }
    }

    /// Makes the next write or flush fail.
    pub fn inject(&self, fault: DiskFault) {
        self.shared.lock().fault = Some(fault);
    }

    /// Returns the number of syncs so far.
    #[must_use]
    pub fn syncs(&self) -> u64 {
        self.shared.lock().syncs
    }
}

impl Read for MemoryEngine {
    fn get(&self, table: Table, key: &[u8]) -> Result<Option<Vec<u8>>, EngineError> {
        self.shared.lock().live.get(table, key)
    }

    fn scan(
        &self,
        table: Table,
        range: KeyRange<'_>,
        direction: ScanOrder,
        visit: Visit<'_>,
    ) -> Result<(), EngineError> {
        // Run the visitor without holding the lock, because it may read other tables.
        let tables = self.shared.lock().live.clone();
        tables.scan(table, range, direction, visit)
    }
}

impl Engine for MemoryEngine {
    fn write(&self, batch: EngineBatch, durability: Durability) -> Result<(), EngineError> {
        batch.check(durability)?;
        let mut shared = self.shared.lock();
        shared.check_fault()?;
        for op in batch.ops() {
            shared.live.apply(op);
        }
        if durability != Durability::State {
            shared.unsynced.extend(batch.into_ops());
        }
        if durability == Durability::Synced {
            shared.sync();
        }
        Ok(())
    }

    fn view(&self) -> Box<dyn Read + '_> {
        Box::new(self.shared.lock().live.clone())
    }

    fn flush_state(&self) -> Result<(), EngineError> {
        let mut shared = self.shared.lock();
        shared.check_fault()?;
        shared.sync();
        shared.durable = shared.live.clone();
        Ok(())
    }
}

impl MemoryState {
    fn sync(&mut self) {
        self.syncs += 1;
        for op in std::mem::take(&mut self.unsynced) {
            self.durable.apply(&op);
        }
    }

    fn check_fault(&mut self) -> Result<(), EngineError> {
        let path = PathBuf::from("(memory)");
        if self.failed {
            return Err(EngineError::Failed { path });
        }
        let Some(fault) = self.fault.take() else { return Ok(()) };
        self.failed = true;
        let kind = match fault {
            DiskFault::DiskFull => std::io::ErrorKind::StorageFull,
            DiskFault::Io => std::io::ErrorKind::Other,
        };
        let cause = Arc::new(std::io::Error::from(kind));
        Err(match fault {
            DiskFault::DiskFull => EngineError::DiskFull { path, cause },
            DiskFault::Io => EngineError::Io { path, cause },
        })
    }
}

impl MemoryTables {
    fn map(&self, table: Table) -> &TableMap {
        &self.0[usize::from(table.ordinal())]
    }

    fn apply(&mut self, op: &Op) {
        let map = Arc::make_mut(&mut self.0[usize::from(op.table().ordinal())]);
        match op {
            Op::Put(_, key, value) => {
                map.insert(key.clone(), value.clone());
            }
            Op::Delete(_, key) => {
                map.remove(key);
            }
            Op::DeleteRange(_, from, to) if from < to => {
                let mut tail = map.split_off(from);
                map.append(&mut tail.split_off(to));
            }
            Op::DeleteRange(..) => {}
        }
    }
}

impl Read for MemoryTables {
    fn get(&self, table: Table, key: &[u8]) -> Result<Option<Vec<u8>>, EngineError> {
        Ok(self.map(table).get(key).map(|value| value.to_vec()))
    }

    fn scan(
        &self,
        table: Table,
        range: KeyRange<'_>,
        direction: ScanOrder,
        visit: Visit<'_>,
    ) -> Result<(), EngineError> {
        if range.from >= range.to {
            return Ok(());
        }
        let bounds = (Bound::Included(range.from), Bound::Excluded(range.to));
        let mut entries = self.map(table).range::<[u8], _>(bounds);
        let next = || match direction {
            ScanOrder::Forward => entries.next(),
            ScanOrder::Backward => entries.next_back(),
        };
        for (key, value) in std::iter::from_fn(next) {
            if visit(key, value) == ControlFlow::Break(()) {
                break;
            }
        }
        Ok(())
    }
}

impl fmt::Debug for MemoryEngine {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("MemoryEngine").finish_non_exhaustive()
    }
}
