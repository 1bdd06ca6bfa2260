//! The write buffer: committed calls, CDRs, expiry entries, limits and events that have not reached
//! the engine yet.
//!
//! A call's record changes several times per second during setup. Each engine write would cost an
//! encoding, a copy of a few KiB and memtable space, although only the last version matters.
//! Commits are therefore buffered until there are [`COMMITS`] commits or [`RECORDS`] records, until
//! a buffered table is scanned, or until a commit writes to another table. This does not reduce
//! durability, because a crash also loses the engine's state back to its last flush.
//!
//! Invariant: the engine overlaid with this buffer is the state as of the last commit. The engine
//! alone is an earlier state with a matching applied marker.

use std::collections::BTreeMap;

use bytes::Bytes;
use holdline_limit::{LimitRecord, TableChange};
use holdline_model::{CallId, CallRecord, CdrId, GroupId, Millis};

use crate::engine::{EngineBatch, Table};
use crate::tables::{StateError, applied_key, calls, cdrs, expiry, limits};

/// The maximum number of buffered commits.
const COMMITS: usize = 128;

/// The number of records at which the buffer is written out. It must cover the calls that are being
/// set up at peak load. Otherwise each is written several times, just when CPU time is scarce.
const RECORDS: usize = 1_024;

/// The bufferable writes of one or more batches, by record.
#[derive(Debug, Default)]
pub(super) struct BatchWrites {
    /// Records are boxed because the map moves its entries.
    pub(super) calls: BTreeMap<CallId, Option<Box<CallRecord>>>,
    pub(super) cdrs: BTreeMap<CdrId, Bytes>,
    /// Expiry entries that were added (true) or deleted (false).
    pub(super) expiry: BTreeMap<(Millis, CallId), bool>,
    pub(super) limits: BTreeMap<LimitRecord, Option<TableChange>>,
    /// The records of types with [`holdline_model::Keyed::IS_BUFFERED`].
    pub(super) keyed: KeyedChanges,
}

/// Writes (`Some`) and deletions (`None`) of keyed records, by full key.
pub(super) type KeyedChanges = BTreeMap<Vec<u8>, Option<Bytes>>;

pub(super) fn write_keyed(batch: &mut EngineBatch, changes: &KeyedChanges) {
    for (key, value) in changes {
        match value {
            Some(value) => batch.put(Table::Meta, key.clone(), value.clone()),
            None => batch.delete(Table::Meta, key.clone()),
        }
    }
}

/// The write buffer. See the module documentation.
#[derive(Debug, Default)]
pub(super) struct UnwrittenState {
    writes: BatchWrites,
    /// The applied marker of the last commit, or `None` if the buffer is empty.
    applied: Option<Bytes>,
    commits: usize,
    /// True after a failed write. The buffered commits are lost, so no further commit is accepted.
    failed: bool,
    /// True if buffering is disabled.
    is_unbuffered: bool,
}

impl BatchWrites {
    fn len(&self) -> usize {
        self.calls.len()
            + self.cdrs.len()
            + self.expiry.len()
            + self.limits.len()
            + self.keyed.len()
    }

    /// Merges newer writes into these.
    fn add(&mut self, newer: Self) {
        self.calls.extend(newer.calls);
        self.cdrs.extend(newer.cdrs);
        self.expiry.extend(newer.expiry);
        self.limits.extend(newer.limits);
        self.keyed.extend(newer.keyed);
    }

    fn encode(&self, group: GroupId, batch: &mut EngineBatch) -> Result<(), StateError> {
        for (call, record) in &self.calls {
            let key = calls::key(group, *call);
            match record {
                Some(record) => batch.put(Table::Calls, key, calls::encode(record)?),
                None => batch.delete(Table::Calls, key),
            }
        }
        for (id, bytes) in &self.cdrs {
            batch.put(Table::Cdrs, cdrs::key(group, *id), bytes.clone());
        }
        for ((at, call), present) in &self.expiry {
            let key = expiry::key(group, *at, *call);
            if *present {
                batch.put(Table::Expiry, key, Bytes::from_static(&expiry::VALUE));
            } else {
                batch.delete(Table::Expiry, key);
            }
        }
        write_keyed(batch, &self.keyed);
        limits::write(batch, group, &self.limits)
    }
}

impl UnwrittenState {
    /// Disables buffering, so that every commit is written immediately.
    pub(super) const fn disable_buffering(&mut self) {
        self.is_unbuffered = true;
    }

    /// Fails if an earlier write has failed.
    pub(super) fn check(&self) -> Result<(), StateError> {
        if self.failed { Err(StateError::Abandoned) } else { Ok(()) }
    }

    /// Buffers the writes of a commit.
    pub(super) fn add(&mut self, writes: BatchWrites, applied: &[u8]) {
        if self.writes.len() == 0 {
            self.writes = writes;
        } else {
            self.writes.add(writes);
        }
        self.applied = Some(Bytes::copy_from_slice(applied));
        self.commits += 1;
    }

    /// Drops the buffered CDRs before `before`.
    pub(super) fn purge(&mut self, before: CdrId) {
        self.writes.cdrs = self.writes.cdrs.split_off(&before);
    }

    /// Returns true if the buffer must be written out.
    pub(super) fn is_full(&self) -> bool {
        // Keyed records are small and already encoded, so they must not shorten the stay of calls.
        let keyed = self.writes.keyed.len();
        let records = self.writes.len() - keyed + keyed / 8;
        self.is_unbuffered || self.commits >= COMMITS || records >= RECORDS
    }

    pub(super) const fn is_empty(&self) -> bool {
        self.applied.is_none()
    }

    /// Adds the buffered writes and the applied marker to a batch.
    pub(super) fn encode(&self, group: GroupId, batch: &mut EngineBatch) -> Result<(), StateError> {
        batch.reserve(self.writes.len() + 1);
        self.writes.encode(group, batch)?;
        if let Some(applied) = &self.applied {
            batch.put(Table::Meta, applied_key(group), applied.clone());
        }
        Ok(())
    }

    /// Empties the buffer after a successful write and returns the calls that it contained.
    pub(super) fn written(&mut self) -> BTreeMap<CallId, Option<Box<CallRecord>>> {
        std::mem::replace(self, self.emptied()).writes.calls
    }

    /// Empties the buffer after a failed write and rejects all further commits.
    pub(super) fn fail(&mut self) {
        *self = Self { failed: true, ..self.emptied() };
    }

    fn emptied(&self) -> Self {
        Self { failed: self.failed, is_unbuffered: self.is_unbuffered, ..Self::default() }
    }

    pub(super) const fn keyed(&self) -> &KeyedChanges {
        &self.writes.keyed
    }

    /// Returns a buffered call, or `Some(None)` if its deletion is buffered.
    pub(super) fn call(&self, call: CallId) -> Option<Option<&CallRecord>> {
        self.writes.calls.get(&call).map(Option::as_deref)
    }
}
