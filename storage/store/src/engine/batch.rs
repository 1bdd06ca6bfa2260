//! Atomic write batches.

use bytes::Bytes;

use crate::engine::{Durability, EngineError, Table};

/// Writes that are applied atomically, in the order in which they were added.
#[derive(Clone, Debug, Default)]
pub struct EngineBatch {
    ops: Vec<Op>,
    bytes: usize,
}

/// One write in a batch.
#[derive(Clone, Debug)]
pub enum Op {
    /// Sets a key's value.
    Put(Table, Vec<u8>, Bytes),
    /// Removes a key.
    Delete(Table, Vec<u8>),
    /// Removes a range of keys. The start is inclusive and the end exclusive.
    DeleteRange(Table, Vec<u8>, Vec<u8>),
}

impl EngineBatch {
    #[must_use]
    pub fn new() -> Self {
        Self::default()
    }

    /// Creates an empty batch with capacity for `writes` writes.
    #[must_use]
    pub fn with_capacity(writes: usize) -> Self {
        Self { ops: Vec::with_capacity(writes), bytes: 0 }
    }

    /// Creates a batch that puts the given entries.
    pub(crate) fn of<'a>(
        table: Table,
        entries: impl Iterator<Item = (&'a [u8], &'a [u8])>,
    ) -> Self {
        let mut batch = Self::new();
        entries.for_each(|(key, value)| batch.put(table, key, value.to_vec()));
        batch
    }

    /// Reserves capacity for `writes` more writes.
    pub fn reserve(&mut self, writes: usize) {
        self.ops.reserve(writes);
    }

    /// Sets a key's value.
    pub fn put(&mut self, table: Table, key: impl Into<Vec<u8>>, value: impl Into<Bytes>) {
        self.push(Op::Put(table, key.into(), value.into()));
    }

    /// Removes a key, which need not exist.
    pub fn delete(&mut self, table: Table, key: impl Into<Vec<u8>>) {
        self.push(Op::Delete(table, key.into()));
    }

    /// Removes the keys with `from <= key < to`.
    pub fn delete_range(&mut self, table: Table, from: impl Into<Vec<u8>>, to: impl Into<Vec<u8>>) {
        self.push(Op::DeleteRange(table, from.into(), to.into()));
    }

    /// Returns the writes in order.
    #[must_use]
    pub fn ops(&self) -> &[Op] {
        &self.ops
    }

    /// Consumes the batch and returns the writes in order.
    #[must_use]
    pub fn into_ops(self) -> Vec<Op> {
        self.ops
    }

    /// Returns true if the batch contains no writes.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.ops.is_empty()
    }

    /// Returns the total size of the keys and values, in bytes.
    #[must_use]
    pub fn bytes(&self) -> usize {
        self.bytes
    }

    /// Checks that every table may be written with `durability`.
    pub(super) fn check(&self, durability: Durability) -> Result<(), EngineError> {
        let state = durability == Durability::State;
        let wrong = self.ops.iter().map(Op::table).find(|table| table.is_state() != state);
        wrong.map_or(Ok(()), |table| Err(EngineError::WrongTable { table, durability }))
    }

    fn push(&mut self, op: Op) {
        self.bytes += op.bytes();
        self.ops.push(op);
    }
}

impl Op {
    #[must_use]
    pub const fn table(&self) -> Table {
        match self {
            Self::Put(table, ..) | Self::Delete(table, _) | Self::DeleteRange(table, ..) => *table,
        }
    }

    pub(super) fn bytes(&self) -> usize {
        match self {
            Self::Put(_, key, value) => key.len() + value.len(),
            Self::DeleteRange(_, from, to) => from.len() + to.len(),
            Self::Delete(_, key) => key.len(),
        }
    }
}
