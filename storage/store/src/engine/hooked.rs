//! A memory engine that lets a test act between the steps of the code under test.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use crate::engine::{
    DiskFault, Durability, Engine, EngineBatch, EngineError, KeyRange, MemoryEngine, Read,
    ScanOrder, Table, Visit,
};

/// The moment at which the hook runs.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Moment {
    BeforeWrite,
    AfterWrite(Durability),
    BeforeFlush,
    AfterView,
}

pub(crate) struct Hooked<F>(pub(crate) MemoryEngine, pub(crate) F);

/// Simulates a power failure: all writes and flushes fail after `writes` of them have succeeded.
pub(crate) fn power_cut(writes: usize, engine: &MemoryEngine) -> Arc<dyn Engine> {
    let disk = engine.clone();
    let left = AtomicUsize::new(writes);
    Arc::new(Hooked(engine.clone(), move |moment| {
        let counts = matches!(moment, Moment::BeforeWrite | Moment::BeforeFlush);
        if counts && left.fetch_sub(1, Ordering::SeqCst) == 0 {
            disk.inject(DiskFault::Io);
        }
        // Simulate the worst case, in which every state write is flushed immediately.
        if moment == Moment::AfterWrite(Durability::State) {
            disk.flush_state().unwrap();
        }
    }))
}

impl<F> Read for Hooked<F> {
    fn get(&self, table: Table, key: &[u8]) -> Result<Option<Vec<u8>>, EngineError> {
        self.0.get(table, key)
    }

    fn scan(
        &self,
        table: Table,
        range: KeyRange<'_>,
        direction: ScanOrder,
        visit: Visit<'_>,
    ) -> Result<(), EngineError> {
        self.0.scan(table, range, direction, visit)
    }
}

impl<F: Fn(Moment) + Send + Sync> Engine for Hooked<F> {
    fn write(&self, batch: EngineBatch, durability: Durability) -> Result<(), EngineError> {
        self.1(Moment::BeforeWrite);
        self.0.write(batch, durability).inspect(|()| self.1(Moment::AfterWrite(durability)))
    }

    fn view(&self) -> Box<dyn Read + '_> {
        let view = self.0.view();
        self.1(Moment::AfterView);
        view
    }

    fn flush_state(&self) -> Result<(), EngineError> {
        self.1(Moment::BeforeFlush);
        self.0.flush_state()
    }
}

impl<F> std::fmt::Debug for Hooked<F> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        self.0.fmt(f)
    }
}
