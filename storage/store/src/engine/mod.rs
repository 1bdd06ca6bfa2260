//! The storage engine interface: ordered key-value tables with atomic batches.
//!
//! [`RocksEngine`] is used in production and [`MemoryEngine`] in simulation. One test suite runs
//! against both. Engines know nothing about records or Raft.
//!
//! Invariant: a batch is atomic, even across a crash.
//!
//! Invariant: a crash rolls all state tables back to the same flush, because [`Durability::State`]
//! writes are flushed atomically across tables.

mod batch;
mod deferred;
mod encrypted;
mod error;
#[cfg(test)]
pub(crate) mod hooked;
mod memory;
mod overlay;
mod rocks;
mod rocks_filter;
mod rocks_options;
mod table;

use std::fmt;
use std::ops::ControlFlow;
use std::sync::Arc;

use holdline_model::GroupId;

pub use batch::{EngineBatch, Op};
pub use deferred::DeferredEngine;
pub use encrypted::{EncryptedEngine, ReencryptionProgress};
pub use error::{EngineCause, EngineError};
pub use memory::{DiskFault, MemoryEngine};
pub use overlay::OverlayEngine;
pub use rocks::{OnCorruption, RocksEngine};
pub use rocks_options::RocksOptions;
pub use table::Table;

/// A scan callback. It receives each key and value in order until it returns `Break`.
pub type Visit<'a> = &'a mut dyn FnMut(&[u8], &[u8]) -> ControlFlow<()>;

/// Key-value pairs in strictly ascending key order.
pub type SortedEntries<'a, 'b> = &'a mut dyn Iterator<Item = (&'b [u8], &'b [u8])>;

/// Entries prepared by [`Engine::stage_index`]. Empty if the engine staged them in a file.
#[derive(Debug)]
pub struct StagedIndex(EngineBatch);

/// Selects the obsolete entries of [`Table::CdrIndex`], whose key layout the engine does not know.
#[derive(Clone, Copy, Debug)]
pub struct IndexFloor {
    /// The log index below which all CDRs have been purged.
    pub index: u64,
    /// Returns whether a key belongs to a CDR from before the given log index.
    pub is_below: fn(&[u8], u64) -> bool,
}

/// Read access, either to the current state of an [`Engine`] or to a fixed view of it.
pub trait Read {
    /// Returns the value of a key.
    fn get(&self, table: Table, key: &[u8]) -> Result<Option<Vec<u8>>, EngineError>;

    /// Calls `visit` for every key in `range`, in the given order, until it breaks. A scan is not
    /// affected by concurrent writes.
    fn scan(
        &self,
        table: Table,
        range: KeyRange<'_>,
        direction: ScanOrder,
        visit: Visit<'_>,
    ) -> Result<(), EngineError>;
}

/// A database with the tables listed in [`Table`].
///
/// Every method may block on disk I/O. After a failed write the contents are unknown until the
/// engine is reopened, so callers must stop.
pub trait Engine: Read + fmt::Debug + Send + Sync {
    /// Writes a batch atomically.
    ///
    /// # Errors
    /// [`EngineError::WrongTable`] if `durability` is not valid for one of the batch's tables, in
    /// which case nothing is written. After any other error the outcome is unknown.
    fn write(&self, batch: EngineBatch, durability: Durability) -> Result<(), EngineError>;

    /// Returns a consistent view of all tables. Drop it promptly: it prevents overwritten data from
    /// being reclaimed. It lacks the writes that a [`DeferredEngine`] holds, so it shows the last
    /// checkpoint.
    fn view(&self) -> Box<dyn Read + '_>;

    /// Like [`Engine::view`], but includes the deferred writes. It does not wait for a checkpoint.
    fn current_view(&self) -> Box<dyn Read + '_> {
        self.view()
    }

    /// Atomically makes all state written so far durable, together with the log. Like a view, it
    /// leaves out deferred writes.
    fn flush_state(&self) -> Result<(), EngineError>;

    /// Returns the [`DeferredEngine`] below this one. A wrapper that changes keys must have one.
    fn deferred(&self) -> Option<Arc<DeferredEngine>> {
        None
    }

    /// Returns the key for the hashes in [`Table::CdrIndex`]. It is all zeros without encryption at
    /// rest.
    fn index_key(&self) -> [u8; 16] {
        [0; 16]
    }

    /// Returns the estimated size of a table in bytes, or 0 if it is unknown.
    fn estimated_bytes(&self, _table: Table) -> u64 {
        0
    }

    /// Returns the approximate disk space of a key range, including that of deleted keys.
    fn stored_bytes(&self, _table: Table, _range: KeyRange<'_>) -> u64 {
        0
    }

    /// Unlinks the files that hold only keys of `range`, which must have been deleted in a flushed
    /// checkpoint. Does nothing and returns false while a view is open that may be older than
    /// that. After a crash, some keys of the range may exist again until this is repeated.
    fn drop_files(&self, _table: Table, _range: KeyRange<'_>) -> Result<bool, EngineError> {
        Ok(true)
    }

    /// Prepares one or more entries for [`Table::CdrIndex`] without blocking writers. Invalidates
    /// any previously staged entries.
    fn stage_index(&self, entries: SortedEntries<'_, '_>) -> Result<StagedIndex, EngineError> {
        Ok(StagedIndex(EngineBatch::of(Table::CdrIndex, entries)))
    }

    /// Atomically adds the staged entries. They may survive a crash that loses earlier state
    /// writes.
    fn ingest_index(&self, staged: StagedIndex) -> Result<(), EngineError> {
        self.write(staged.0, Durability::State)
    }

    /// Returns true if compaction has caught up enough for another ingestion.
    fn may_ingest_index(&self) -> bool {
        true
    }

    /// Allows the engine to drop [`Table::CdrIndex`] entries below `floor`.
    fn set_index_floor(&self, _group: GroupId, _floor: IndexFloor) {}

    /// Reclaims the space of deleted keys in a range. The duration is proportional to the size of
    /// the range.
    fn compact(&self, _table: Table, _range: KeyRange<'_>) -> Result<(), EngineError> {
        Ok(())
    }
}

/// The durability of a batch when `write` returns.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Durability {
    /// Survives a power failure, as do all earlier [`Durability::Buffered`] writes. For log tables
    /// only.
    Synced,
    /// Survives a process crash, and a power failure after the next synced write. For log tables
    /// only.
    Buffered,
    /// Durable after the next [`Engine::flush_state`]. For state tables only.
    State,
}

/// The keys with `from <= key < to`.
#[derive(Clone, Copy, Debug)]
pub struct KeyRange<'a> {
    /// The inclusive lower bound.
    pub from: &'a [u8],
    /// The exclusive upper bound.
    pub to: &'a [u8],
}

/// The direction of a scan, by key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ScanOrder {
    Forward,
    Backward,
}

#[cfg(test)]
mod suite;
