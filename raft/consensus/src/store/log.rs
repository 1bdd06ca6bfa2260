//! openraft's log storage, implemented on [`LogStore`].
//!
//! An append hands its bytes to the flusher thread and returns; openraft is notified when they are
//! durable. Nothing here blocks on the disk, except for reads of recent entries that happen to have
//! left memory. Entries are purged only after the state that includes them is durable.

use std::fmt::Debug;
use std::io;
use std::ops::{Bound, Range, RangeBounds};
use std::sync::Arc;

use bytes::Bytes;
use holdline_storage::{LogError, LogStore, OnDurable, StateStore};
use openraft::entry::RaftEntry;
use openraft::storage::{IOFlushed, LogState, RaftLogStorage};
use openraft::{OptionalSend, RaftLogReader};
use parking_lot::Mutex;
use tokio::sync::oneshot;
use tokio_util::task::TaskTracker;

use crate::offload;
use crate::options::MAX_APPEND_BYTES;
use crate::store::mark::{from_bytes, to_bytes};
use crate::store::newest::NewestEntries;
use crate::store::waiters::{SyncNotice, Waiters};
use crate::store::{PendingSyncs, decode};
use crate::types::{LogEntry, LogId, TypeConfig, Vote};

/// Writes the log.
#[derive(Debug)]
pub(crate) struct LogStorage {
    reader: LogReader,
    state: Arc<StateStore>,
    /// The entry up to which the log will be purged once the state is flushed. While this is
    /// `Some`, a purge task is running.
    purging: Arc<Mutex<Option<LogId>>>,
    pending: PendingSyncs,
    waiters: Waiters,
    /// The last saved vote. openraft saves votes and appends entries in the order it accepts them.
    vote: Option<Vote>,
}

/// Reads the log. Each replication stream has its own reader.
#[derive(Clone, Debug)]
pub(crate) struct LogReader {
    log: LogStore,
    newest: NewestEntries,
    tasks: TaskTracker,
}

/// This many of the newest entries are in memory unless they are very large, so reading them does
/// not block.
const IN_MEMORY: u64 = 4_096;

impl LogStorage {
    pub(crate) fn new(
        log: LogStore,
        state: Arc<StateStore>,
        tasks: TaskTracker,
        pending: PendingSyncs,
        waiters: Waiters,
    ) -> Self {
        // An unreadable vote fails `read_vote`, and with it the start.
        let vote: Option<Vote> = log.vote().and_then(|bytes| from_bytes(&bytes).ok());
        Self {
            reader: LogReader { log, newest: NewestEntries::default(), tasks },
            state,
            purging: Arc::default(),
            pending,
            waiters,
            vote,
        }
    }

    /// Hands a change to the flusher and waits until it is durable.
    async fn durable(
        &self,
        change: impl FnOnce(&LogStore, OnDurable) -> Result<(), LogError>,
    ) -> io::Result<()> {
        let (done, durable) = oneshot::channel();
        let on_durable = self.pending.register(move |outcome| {
            // The receiver is gone only if the node is stopping.
            let _ = done.send(outcome);
        });
        change(&self.reader.log, on_durable).map_err(io::Error::other)?;
        match durable.await {
            Ok(outcome) => outcome.map_err(io::Error::other),
            Err(_) => Err(io::Error::other(LogError::Closed)),
        }
    }

    /// Flushes the state and then purges the log, repeating while further purges are requested.
    async fn purge_when_flushed(
        reader: LogReader,
        state: Arc<StateStore>,
        purging: Arc<Mutex<Option<LogId>>>,
    ) {
        let wanted = || *purging.lock();
        while let Some(log_id) = wanted() {
            let purged = match reader.flush_state(&state).await {
                Ok(()) => reader.purge_to(log_id),
                Err(error) => Err(error),
            };
            if let Err(error) = purged {
                // A failing disk stops the node at the next append.
                tracing::warn!(event = "log.purge_failed", %error, "failed to purge the Raft log");
            }
            let mut wanted = purging.lock();
            *wanted = wanted.filter(|later| *later != log_id);
        }
    }
}

impl LogReader {
    fn purge_to(&self, log_id: LogId) -> io::Result<()> {
        self.newest.clear();
        self.log.purge_to(log_id.index, to_bytes(&log_id)?).map_err(io::Error::other)
    }

    /// Writes a durable checkpoint, and reports its index to the log store.
    async fn flush_state(&self, state: &Arc<StateStore>) -> io::Result<()> {
        let state = Arc::clone(state);
        let flush = move || -> io::Result<Option<LogId>> {
            // Read the index first, because the flush may miss entries that are applied while it
            // runs.
            let applied = state.applied();
            state.flush().map_err(io::Error::other)?;
            applied.map(|mark| from_bytes(&mark)).transpose()
        };
        let applied = offload(&self.tasks, flush).await.map_err(io::Error::other)??;
        if let Some(applied) = applied {
            self.log.note_state_flushed(applied.index);
        }
        Ok(())
    }
}

impl RaftLogStorage<TypeConfig> for LogStorage {
    type LogReader = LogReader;

    async fn get_log_state(&mut self) -> io::Result<LogState<TypeConfig>> {
        let log = &self.reader.log;
        let purged = log.purged().map(|purged| from_bytes(&purged.mark)).transpose()?;
        let last = match log.last_index() {
            Some(index) => self.reader.read(index..index.saturating_add(1), usize::MAX).await?,
            None => Vec::new(),
        };
        let last_log_id = last.last().map(|entry| entry.log_id());
        Ok(LogState { last_purged_log_id: purged, last_log_id: last_log_id.or(purged) })
    }

    async fn get_log_reader(&mut self) -> LogReader {
        self.reader.clone()
    }

    async fn save_vote(&mut self, vote: &Vote) -> io::Result<()> {
        let bytes = to_bytes(vote)?;
        self.vote = Some(*vote);
        self.durable(|log, on_durable| log.save_vote(bytes, on_durable)).await
    }

    async fn save_committed(&mut self, committed: Option<LogId>) -> io::Result<()> {
        // The commit index never goes back to `None`.
        let Some(committed) = committed else { return Ok(()) };
        self.reader.log.save_committed(to_bytes(&committed)?).map_err(io::Error::other)
    }

    async fn read_committed(&mut self) -> io::Result<Option<LogId>> {
        self.reader.log.committed().map(|bytes| from_bytes(&bytes)).transpose()
    }

    async fn append<I>(&mut self, entries: I, callback: IOFlushed<TypeConfig>) -> io::Result<()>
    where
        I: IntoIterator<Item = LogEntry> + OptionalSend,
        I::IntoIter: OptionalSend,
    {
        let mut notices: Vec<SyncNotice> = Vec::new();
        let encode = |entry: LogEntry| {
            notices.extend(self.waiters.appending(&entry, self.vote.as_ref()));
            let index = entry.index();
            let bytes = to_bytes(&entry)?;
            // Caching before the append is safe, because a failed append stops Raft.
            self.reader.newest.push(entry, bytes.len());
            Ok((index, bytes))
        };
        let entries = entries.into_iter().map(encode).collect::<io::Result<Vec<(u64, Bytes)>>>()?;
        let on_durable = self.pending.register(move |outcome| {
            let is_durable = outcome.is_ok();
            callback.io_completed(outcome.map_err(io::Error::other));
            if is_durable {
                notices.into_iter().for_each(SyncNotice::send);
            }
        });
        self.reader.log.append(entries, on_durable).map_err(io::Error::other)
    }

    async fn truncate_after(&mut self, last_log_id: Option<LogId>) -> io::Result<()> {
        let last = last_log_id.map(|id| id.index);
        self.reader.newest.clear();
        self.durable(|log, on_durable| log.truncate_after(last, on_durable)).await
    }

    async fn purge(&mut self, log_id: LogId) -> io::Result<()> {
        let Self { reader, state, purging, .. } = self;
        // After a snapshot is installed, the next append follows the snapshot, so the purge cannot
        // be deferred.
        if reader.log.last_index().is_none_or(|last| last < log_id.index) {
            reader.flush_state(state).await?;
        }
        if reader.log.is_state_flushed(log_id.index) {
            return reader.purge_to(log_id);
        }
        // Flush in the background, because a flush is slow and Raft waits for this method.
        let before = purging.lock().replace(log_id);
        if before.is_none() {
            let state = Arc::clone(state);
            let purging = Arc::clone(purging);
            reader.tasks.spawn(Self::purge_when_flushed(reader.clone(), state, purging));
        }
        Ok(())
    }
}

impl LogReader {
    /// Returns the existing entries of `range`, up to `max_bytes` in total, but at least one if any
    /// exists.
    async fn read(&self, range: Range<u64>, max_bytes: usize) -> io::Result<Vec<LogEntry>> {
        if let Some(entries) = self.newest.read(&range, max_bytes) {
            return Ok(entries);
        }
        let newest = self.log.last_index().map_or(0, |index| index.saturating_add(1));
        let read = if newest.saturating_sub(range.start) <= IN_MEMORY {
            self.log.read(range, max_bytes)
        } else {
            let log = self.log.clone();
            let read = offload(&self.tasks, move || log.read(range, max_bytes));
            read.await.map_err(io::Error::other)?
        };
        let entries = read.map_err(io::Error::other)?;
        entries.iter().map(|(index, bytes)| decode::entry(*index, bytes)).collect()
    }
}

impl RaftLogReader<TypeConfig> for LogReader {
    async fn try_get_log_entries<RB: RangeBounds<u64> + Clone + Debug + OptionalSend>(
        &mut self,
        range: RB,
    ) -> io::Result<Vec<LogEntry>> {
        self.read(half_open(&range), usize::MAX).await
    }

    async fn limited_get_log_entries(&mut self, start: u64, end: u64) -> io::Result<Vec<LogEntry>> {
        self.read(start..end, MAX_APPEND_BYTES).await
    }

    async fn read_vote(&mut self) -> io::Result<Option<Vote>> {
        self.log.vote().map(|bytes| from_bytes(&bytes)).transpose()
    }
}

/// Converts a range to one with an inclusive start and an exclusive end.
fn half_open(range: &impl RangeBounds<u64>) -> Range<u64> {
    let start = match range.start_bound() {
        Bound::Included(start) => *start,
        Bound::Excluded(before) => before.saturating_add(1),
        Bound::Unbounded => 0,
    };
    let end = match range.end_bound() {
        Bound::Included(last) => last.saturating_add(1),
        Bound::Excluded(end) => *end,
        Bound::Unbounded => u64::MAX,
    };
    start..end
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use holdline_model::{GroupId, NodeId};
    use holdline_storage::engine::{
        Durability, EngineBatch, EngineError, KeyRange, Read, ScanOrder, Visit,
    };
    use holdline_storage::{Engine, LogOptions, MemoryEngine, SnapshotStore, Table};
    use openraft::EntryPayload;
    use openraft::impls::leader_id_adv::LeaderId;

    use super::*;

    /// An engine whose flush blocks while the lock is held.
    #[derive(Debug)]
    struct SlowToFlush(MemoryEngine, Arc<Mutex<()>>);

    impl Read for SlowToFlush {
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

    impl Engine for SlowToFlush {
        fn write(&self, batch: EngineBatch, durability: Durability) -> Result<(), EngineError> {
            self.0.write(batch, durability)
        }

        fn view(&self) -> Box<dyn Read + '_> {
            self.0.view()
        }

        fn flush_state(&self) -> Result<(), EngineError> {
            let _may = self.1.lock();
            self.0.flush_state()
        }
    }

    #[tokio::test(flavor = "multi_thread", worker_threads = 1)]
    #[expect(clippy::await_holding_lock, reason = "holding the lock simulates a busy disk")]
    async fn purging_neither_waits_for_a_slow_flush_nor_overtakes_it() {
        let directory = tempfile::TempDir::new().unwrap();
        let flushes = Arc::new(Mutex::new(()));
        let engine = Arc::new(SlowToFlush(MemoryEngine::new(), Arc::clone(&flushes)));
        let snapshots = SnapshotStore::open(directory.path()).unwrap();
        let state = StateStore::open(engine.clone(), GroupId(0), &snapshots).unwrap();
        let log = LogStore::open(engine, GroupId(0), LogOptions::default()).unwrap();
        let id = |index| LogId::new(LeaderId { term: 1, node_id: NodeId(1) }, index);
        let entry = |index| to_bytes(&LogEntry::new(id(index), EntryPayload::Blank)).unwrap();
        let entries = (0..9).map(|index| (index, entry(index))).collect();
        log.append(entries, Box::new(|durable| durable.unwrap())).unwrap();
        state.batch().commit(&to_bytes(&id(8)).unwrap()).unwrap();
        let mut storage = LogStorage::new(
            log.clone(),
            Arc::new(state),
            TaskTracker::new(),
            PendingSyncs::default(),
            Waiters::new(NodeId(1)),
        );
        let busy = flushes.lock();
        for index in [3, 5] {
            let purged = tokio::time::timeout(Duration::from_secs(5), storage.purge(id(index)));
            purged.await.unwrap().unwrap();
        }
        assert_eq!(log.first_index(), Some(0), "the state is not durable yet");
        drop(busy);
        while log.first_index() != Some(6) {
            tokio::time::sleep(Duration::from_millis(1)).await;
        }
    }
}
