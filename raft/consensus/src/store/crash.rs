//! An entry that crashes apply: finding out which one it is, and saving everything before it.
//!
//! Apply is deterministic, so such an entry stops every node at every start. [`replay_log`] applies
//! the log of a stopped node outside Raft, and stops before that entry.
//!
//! It does not stop at the saved commit index, which may lag behind entries that were acknowledged.
//! The entries beyond it are safe to apply: the log is a prefix of some leader's log, so the result is
//! a state that this leader would have reached. At worst it includes proposals whose outcome no client
//! learned. An entry that crashed apply was committed, so every log that contains it has the same
//! entries before it.
//!
//! Invariant: the result contains no effect of the entry at which the replay stopped.

use std::cell::Cell;
use std::io;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;

use holdline_model::{GroupId, Millis, ServiceHistory};
use holdline_storage::{Engine, LogOptions, LogStore, StateReader, StateStore};
use openraft::EntryPayload;

use crate::store::mark::{applied_index, from_bytes};
use crate::store::replay::Replay;
use crate::types::{LogEntry, LogId};

thread_local! {
    static APPLYING: Cell<Option<u64>> = const { Cell::new(None) };
}

/// Returns the index of the log entry that this thread is applying, for the panic hook.
#[must_use]
pub fn applying_entry() -> Option<u64> {
    APPLYING.try_with(Cell::get).ok().flatten()
}

/// Runs `work`, which applies the entry at `index`.
pub(super) fn applying<T>(index: u64, work: impl FnOnce() -> T) -> T {
    APPLYING.set(Some(index));
    let done = work();
    APPLYING.set(None);
    done
}

/// The state of a stopped node after its log was applied.
#[derive(Debug)]
pub struct ReplayedLog {
    pub state: StateReader,
    /// The index of the last entry that the state includes.
    pub index: u64,
    /// The term of that entry.
    pub term: u64,
    /// The number of entries that were applied on top of the checkpoint.
    pub replayed: u64,
    /// The number of included entries that the node had not recorded as committed.
    pub unconfirmed: u64,
    /// The number of entries after `index`.
    pub left_out: u64,
    /// Why the entry after `index` cannot be applied, if the replay stopped for that reason.
    pub failure: Option<String>,
    /// The latest cluster time up to the entry after `index`. See [`crate::RaftHandle::applied_time`].
    pub now: Millis,
    /// The number of synced writes that the log contains.
    pub synced_writes: u64,
}

/// The reason why a log cannot be replayed.
#[derive(Debug, thiserror::Error)]
pub enum ReplayError {
    #[error("cannot read the node's data: {0}")]
    Storage(Box<dyn std::error::Error + Send + Sync>),
    #[error(
        "the node has no complete state, because it is empty or was installing a snapshot: use another node"
    )]
    NoState,
    #[error(
        "the node's last checkpoint already includes log entry {0}: stop at a later entry, or use another node"
    )]
    Checkpointed(u64),
    #[error("the node's log lacks entry {0}, so its data is corrupt: use another node")]
    Gap(u64),
}

/// Applies a stopped node's log to its last checkpoint, up to the first entry that fails or to
/// `stop_before`. Each call of `open` must return the node's unchanged data, in an engine whose writes
/// do not last. `on_entry` gets each index before it is applied. Blocks on the disk.
///
/// # Errors
/// See [`ReplayError`]. An entry that panics or cannot be decoded is not an error.
pub fn replay_log<E: std::error::Error + Send + Sync + 'static>(
    open: impl Fn() -> Result<Arc<dyn Engine>, E>,
    group: GroupId,
    mut stop_before: Option<u64>,
    on_entry: &mut dyn FnMut(u64),
) -> Result<ReplayedLog, ReplayError> {
    let mut failure = None;
    loop {
        match attempt(open().map_err(storage)?, group, stop_before, on_entry)? {
            Attempt::Done(replayed) => return Ok(ReplayedLog { failure, ..replayed }),
            // The entry may have changed the state before it failed, so start again.
            Attempt::Failed { index, cause } => {
                stop_before = Some(index);
                failure = Some(cause);
            }
        }
    }
}

enum Attempt {
    Done(ReplayedLog),
    Failed { index: u64, cause: String },
}

fn attempt(
    engine: Arc<dyn Engine>,
    group: GroupId,
    stop_before: Option<u64>,
    on_entry: &mut dyn FnMut(u64),
) -> Result<Attempt, ReplayError> {
    let store = StateStore::open_checkpoint(Arc::clone(&engine), group).map_err(storage)?;
    let store = store.ok_or(ReplayError::NoState)?;
    let log = LogStore::open(engine, group, LogOptions::default()).map_err(storage)?;
    let mut last: Option<LogId> =
        store.applied().map(|mark| from_bytes(&mark)).transpose().map_err(storage)?;
    let first = last.map_or(0, |id| id.index.saturating_add(1));
    if let Some(index) = stop_before.filter(|index| *index < first) {
        return Err(ReplayError::Checkpointed(index));
    }
    let end = log.last_index().map_or(first, |index| index.saturating_add(1));
    let mut replay = Replay::new(store);
    let mut now = time_before(&log, &replay.reader(), first)?;
    for index in first..end {
        let read = log.read(index..index + 1, usize::MAX).map_err(storage)?;
        let (_, bytes) = read.first().ok_or(ReplayError::Gap(index))?;
        let entry: Option<LogEntry> = from_bytes(bytes).ok();
        now = now.max(time_of(entry.as_ref()));
        if stop_before == Some(index) {
            break;
        }
        on_entry(index);
        let applied = catch_unwind(AssertUnwindSafe(|| replay.apply(bytes)));
        if let Err(error) = applied.unwrap_or_else(|_| Err(io::Error::other("it crashes apply"))) {
            return Ok(Attempt::Failed { index, cause: error.to_string() });
        }
        last = entry.map(|entry| entry.log_id);
    }
    let last = last.ok_or(ReplayError::NoState)?;
    let next = last.index.saturating_add(1);
    let committed =
        log.committed().map(|mark| applied_index(&mark)).transpose().map_err(storage)?;
    let confirmed = committed.map_or(0, |index| index.saturating_add(1)).max(first);
    Ok(Attempt::Done(ReplayedLog {
        state: replay.reader(),
        index: last.index,
        term: last.leader_id.term,
        replayed: next.saturating_sub(first),
        unconfirmed: next.saturating_sub(confirmed),
        left_out: end.saturating_sub(next),
        failure: None,
        now,
        synced_writes: log.synced().count,
    }))
}

/// See [`crate::RaftHandle::applied_time`]. `state` includes the entries before `end`.
pub(crate) fn time_before(
    log: &LogStore,
    state: &StateReader,
    end: u64,
) -> Result<Millis, ReplayError> {
    for index in (log.first_index().unwrap_or(end)..end).rev() {
        let read = log.read(index..index + 1, usize::MAX).map_err(storage)?;
        let entry = read.first().and_then(|(_, bytes)| from_bytes(bytes).ok());
        let now = time_of(entry.as_ref());
        if now > Millis(0) {
            return Ok(now);
        }
    }
    // Installing a snapshot empties the log. `InService` lags by up to a second, and is not proposed
    // while there are no calls, so it may be much older than the first of them.
    let newest_call =
        state.limits(|table| table.calls_after(None).map(|(_, call)| call.started_at).max());
    let Some(started_at) = newest_call.map_err(storage)? else { return Ok(Millis(0)) };
    let history: ServiceHistory = state.keyed(&[]).map_err(storage)?.unwrap_or_default();
    Ok(history.in_service_at.max(started_at))
}

/// Returns the cluster time of an entry, or 0 if it has none.
pub(crate) fn time_of(entry: Option<&LogEntry>) -> Millis {
    let payload = entry.map(|entry| &entry.payload);
    if let Some(EntryPayload::Normal(batch)) = payload { batch.now } else { Millis(0) }
}

fn storage(error: impl Into<Box<dyn std::error::Error + Send + Sync>>) -> ReplayError {
    ReplayError::Storage(error.into())
}
