//! An engine that keeps all state writes in memory, above a database that it only reads. It lets the
//! log of a stopped node be applied without changing or copying the node's data.
//!
//! Invariant: no state write reaches the inner engine.

use std::sync::Arc;

use crate::engine::{
    DeferredEngine, Durability, Engine, EngineBatch, EngineError, KeyRange, Read, ScanOrder, Table,
    Visit,
};

/// An engine whose state writes last until it is dropped. It needs memory for their net effect.
#[derive(Debug)]
pub struct OverlayEngine(DeferredEngine);

impl OverlayEngine {
    /// Wraps an engine whose contents do not change.
    #[must_use]
    pub fn new(inner: Arc<dyn Engine>) -> Self {
        let writes = DeferredEngine::new(inner);
        writes.set_deferring(true);
        Self(writes)
    }
}

impl Read for OverlayEngine {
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

impl Engine for OverlayEngine {
    fn write(&self, batch: EngineBatch, durability: Durability) -> Result<(), EngineError> {
        self.0.write(batch, durability)
    }

    fn view(&self) -> Box<dyn Read + '_> {
        self.0.current_view()
    }

    fn flush_state(&self) -> Result<(), EngineError> {
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::engine::{RocksEngine, RocksOptions};

    fn put(engine: &dyn Engine, key: &[u8], value: &'static [u8]) {
        let mut batch = EngineBatch::new();
        batch.put(Table::Meta, key, value);
        engine.write(batch, Durability::State).unwrap();
        engine.flush_state().unwrap();
    }

    #[test]
    fn writes_are_visible_in_later_views_and_never_reach_the_database() {
        let directory = tempfile::tempdir().unwrap();
        let options = RocksOptions::default();
        put(&RocksEngine::open(directory.path(), &options).unwrap(), b"key", b"stored");
        let open = || {
            let rocks = RocksEngine::open_read_only(directory.path(), &options).unwrap();
            OverlayEngine::new(Arc::new(rocks))
        };
        let overlay = open();
        let before = overlay.view();
        put(&overlay, b"key", b"replayed");
        assert_eq!(overlay.view().get(Table::Meta, b"key").unwrap().unwrap(), b"replayed");
        assert_eq!(before.get(Table::Meta, b"key").unwrap().unwrap(), b"stored");
        assert_eq!(open().get(Table::Meta, b"key").unwrap().unwrap(), b"stored");
    }
}
