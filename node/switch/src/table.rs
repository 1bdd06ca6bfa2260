//! The slot table that routes every message. It is replaced atomically and read without a lock.

use std::sync::Arc;

use arc_swap::ArcSwap;
use holdline_cluster::ownership::SlotTable;

/// The current [`SlotTable`]. Clones share it.
#[derive(Clone, Debug, Default)]
pub struct SharedTable {
    table: Arc<ArcSwap<SlotTable>>,
}

impl SharedTable {
    pub fn load(&self) -> SlotTable {
        SlotTable::clone(&self.table.load())
    }

    pub fn publish(&self, table: SlotTable) {
        self.table.store(Arc::new(table));
    }
}
