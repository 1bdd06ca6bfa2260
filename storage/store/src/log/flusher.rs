//! The flusher thread, which performs all log writes, and its queue.

use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::thread::{self, JoinHandle};
use std::time::Instant;

use bytes::Bytes;
use holdline_metrics::{Counter, Histogram};
use holdline_model::GroupId;
use parking_lot::{Condvar, Mutex, MutexGuard};

use crate::engine::{Durability, Engine, EngineBatch, EngineError, Table};
use crate::log::job::{LogChange, LogJob};
use crate::log::keys::{PurgedMark, store_key, synced_key};
use crate::log::window::LogWindow;
use crate::log::{LogError, LogOptions, SyncMark, SyncedWrites};

/// Called when a change is queued on a log that has no flusher thread. It must arrange for
/// [`LogStore::flush_queued`](crate::LogStore::flush_queued) to be called later, and must not call
/// the log itself.
pub type WakeFlusher = Box<dyn Fn() + Send + Sync>;

/// State shared between the log's handles and the flusher.
pub(super) struct LogShared {
    pub(super) engine: Arc<dyn Engine>,
    pub(super) group: GroupId,
    options: LogOptions,
    inner: Mutex<LogState>,
    /// Signaled when a job is queued or the log is closed.
    work: Condvar,
    /// Signaled when the queue is drained, or the log fails or is closed.
    not_full: Condvar,
    /// Replaces the flusher thread in simulation.
    wake: Option<WakeFlusher>,
    /// The store ID, which distinguishes this store from others that the node has had.
    store: u64,
    /// The number of synced writes.
    synced: AtomicU64,
    /// The file outside the database that also records `synced`.
    mark: Option<SyncMark>,
    meters: LogMeters,
}

/// Cached metric handles. Looking up a metric costs more than recording a value.
struct LogMeters {
    bytes: Counter,
    seconds: Histogram,
}

/// The log as its readers see it, and the write queue.
pub(super) struct LogState {
    pub(super) window: LogWindow,
    pub(super) vote: Option<Bytes>,
    pub(super) committed: Option<Bytes>,
    /// True if the committed marker is newer than the stored one. It is saved with the next write.
    pub(super) committed_unsaved: bool,
    pub(super) purged: Option<PurgedMark>,
    pub(super) state_flushed: Option<u64>,
    queue: VecDeque<LogJob>,
    queued_bytes: usize,
    /// The number of callers blocked on a full queue.
    pub(super) waiting: usize,
    failed: Option<EngineError>,
    closed: bool,
}

/// The flusher thread. Dropping this writes the remaining queue and stops the thread.
pub(super) struct Flusher {
    shared: Arc<LogShared>,
    thread: Option<JoinHandle<()>>,
}

impl Flusher {
    pub(super) fn start(shared: Arc<LogShared>) -> Result<Self, LogError> {
        let worker = Arc::clone(&shared);
        let thread = thread::Builder::new()
            .name(format!("log-flush-{}", shared.group))
            .spawn(move || worker.run())
            .map_err(|error| LogError::NoThread { text: error.to_string() })?;
        Ok(Self { shared, thread: Some(thread) })
    }
}

impl Drop for Flusher {
    fn drop(&mut self) {
        self.shared.lock().closed = true;
        self.shared.work.notify_all();
        self.shared.not_full.notify_all();
        let Some(thread) = self.thread.take() else { return };
        // A callback may drop the last handle on the flusher thread, which cannot join itself.
        if thread.thread().id() != thread::current().id() && thread.join().is_err() {
            tracing::error!(event = "log.flusher_panicked", "the log flusher thread panicked");
        }
    }
}

impl LogState {
    pub(super) fn new(
        window: LogWindow,
        vote: Option<Bytes>,
        committed: Option<Bytes>,
        purged: Option<PurgedMark>,
    ) -> Self {
        Self {
            window,
            vote,
            committed,
            committed_unsaved: false,
            purged,
            state_flushed: None,
            queue: VecDeque::new(),
            queued_bytes: 0,
            waiting: 0,
            failed: None,
            closed: false,
        }
    }

    fn check(&self) -> Result<(), LogError> {
        match &self.failed {
            Some(cause) => Err(LogError::Failed { cause: cause.clone() }),
            None if self.closed => Err(LogError::Closed),
            None => Ok(()),
        }
    }

    /// Drains the queue. If it was not empty, also includes an unsaved committed marker.
    fn take_queued(&mut self) -> VecDeque<LogJob> {
        self.queued_bytes = 0;
        let mut jobs = std::mem::take(&mut self.queue);
        if !jobs.is_empty() {
            jobs.extend(self.unsaved_mark());
        }
        jobs
    }

    /// Returns a job that saves the committed marker, if it has changed.
    fn unsaved_mark(&mut self) -> Option<LogJob> {
        let unsaved = std::mem::take(&mut self.committed_unsaved);
        let mark = self.committed.clone().filter(|_| unsaved)?;
        Some(LogJob { change: LogChange::Committed(mark), on_durable: None })
    }
}

impl LogShared {
    pub(super) fn new(
        engine: Arc<dyn Engine>,
        group: GroupId,
        options: LogOptions,
        inner: LogState,
        synced: SyncedWrites,
        wake: Option<WakeFlusher>,
    ) -> Self {
        let work = Condvar::new();
        let not_full = Condvar::new();
        let inner = Mutex::new(inner);
        let SyncedWrites { store, count } = synced;
        let synced = AtomicU64::new(count);
        let meters = LogMeters {
            bytes: holdline_metrics::storage_written_bytes_total("log"),
            seconds: holdline_metrics::log_sync_duration_seconds(),
        };
        Self {
            engine,
            group,
            options,
            inner,
            work,
            not_full,
            wake,
            store,
            synced,
            mark: None,
            meters,
        }
    }

    /// Records all further synced writes in `mark`.
    pub(super) fn set_mark(&mut self, mark: SyncMark) {
        self.mark = Some(mark);
    }

    pub(super) fn synced(&self) -> SyncedWrites {
        SyncedWrites { store: self.store, count: self.synced.load(Ordering::Acquire) }
    }

    pub(super) fn lock(&self) -> MutexGuard<'_, LogState> {
        self.inner.lock()
    }

    /// Locks the state, or fails if the log has failed or is closed.
    pub(super) fn usable(&self) -> Result<MutexGuard<'_, LogState>, LogError> {
        let inner = self.lock();
        inner.check()?;
        Ok(inner)
    }

    /// Locks the state once the queue has capacity for another job.
    pub(super) fn wait_for_capacity(&self) -> Result<MutexGuard<'_, LogState>, LogError> {
        let mut inner = self.lock();
        let mut counted = false;
        loop {
            inner.check()?;
            let full = inner.queue.len() >= self.options.queue_jobs.get()
                || inner.queued_bytes >= self.options.queue_bytes.get();
            if !full {
                return Ok(inner);
            }
            if !counted {
                holdline_metrics::queue_overflows_total("raft_log").increment(1);
                counted = true;
            }
            if self.wake.is_some() {
                // There is no flusher thread, so the caller must drain the queue itself.
                drop(inner);
                self.flush_queued();
                inner = self.lock();
                continue;
            }
            inner.waiting += 1;
            self.not_full.wait(&mut inner);
            inner.waiting -= 1;
        }
    }

    pub(super) fn push(&self, mut inner: MutexGuard<'_, LogState>, job: LogJob) {
        inner.queued_bytes += job.change.bytes();
        inner.queue.push_back(job);
        drop(inner);
        match &self.wake {
            Some(wake) => wake(),
            None => _ = self.work.notify_one(),
        }
    }

    /// Writes all queued jobs on the calling thread.
    pub(super) fn flush_queued(&self) {
        let jobs = self.lock().take_queued();
        if !jobs.is_empty() {
            self.process(jobs);
        }
    }

    fn run(&self) {
        while let Some(jobs) = self.take() {
            if !self.process(jobs) {
                return;
            }
        }
    }

    /// Writes the jobs and runs their callbacks. Returns false if the write failed.
    fn process(&self, jobs: VecDeque<LogJob>) -> bool {
        match self.write(&jobs) {
            Ok(()) => {
                self.report_written(jobs);
                true
            }
            Err(cause) => {
                self.report_failed(jobs, cause);
                false
            }
        }
    }

    /// Waits for jobs and drains the queue. Returns `None` once the log is closed and fully
    /// written.
    fn take(&self) -> Option<VecDeque<LogJob>> {
        let mut inner = self.lock();
        while inner.queue.is_empty() {
            if inner.closed {
                return inner.unsaved_mark().map(|job| VecDeque::from([job]));
            }
            self.work.wait(&mut inner);
        }
        let jobs = inner.take_queued();
        // Skip the notification if no caller is waiting.
        let awaited = inner.waiting > 0;
        drop(inner);
        if awaited {
            self.not_full.notify_all();
        }
        Some(jobs)
    }

    fn write(&self, jobs: &VecDeque<LogJob>) -> Result<(), EngineError> {
        let mut batch = EngineBatch::new();
        for job in jobs {
            job.change.write_to(self.group, &mut batch);
        }
        if batch.is_empty() {
            return Ok(());
        }
        let synced = jobs.iter().any(|job| job.change.needs_sync());
        self.meters.bytes.increment(batch.bytes() as u64);
        if !synced {
            return self.engine.write(batch, Durability::Buffered);
        }
        let started = now();
        let number = self.synced.load(Ordering::Acquire).saturating_add(1);
        let bytes = |number: u64| Bytes::copy_from_slice(&number.to_be_bytes());
        batch.put(Table::Vote, synced_key(self.group), bytes(number));
        if number == 1 {
            batch.put(Table::Vote, store_key(self.group), bytes(self.store));
        }
        self.engine.write(batch, Durability::Synced)?;
        self.synced.store(number, Ordering::Release);
        if let Some(mark) = &self.mark {
            mark.record(number);
        }
        self.meters.seconds.record(started.elapsed());
        Ok(())
    }

    fn report_written(&self, jobs: VecDeque<LogJob>) {
        let mut inner = self.lock();
        let entries = self.options.tail_entries;
        let bytes = self.options.tail_bytes;
        for job in &jobs {
            if let LogChange::Append { entries: appended, generation } = &job.change
                && let Some((last, _)) = appended.last()
            {
                inner.window.written(last.saturating_add(1), *generation, entries, bytes);
            }
        }
        drop(inner);
        for on_durable in jobs.into_iter().filter_map(|job| job.on_durable) {
            on_durable(Ok(()));
        }
    }

    fn report_failed(&self, jobs: VecDeque<LogJob>, cause: EngineError) {
        holdline_metrics::storage_errors_total("log_write").increment(1);
        let mut inner = self.lock();
        inner.failed = Some(cause.clone());
        inner.queued_bytes = 0;
        let waiting = std::mem::take(&mut inner.queue);
        drop(inner);
        self.not_full.notify_all();
        for on_durable in jobs.into_iter().chain(waiting).filter_map(|job| job.on_durable) {
            on_durable(Err(LogError::Failed { cause: cause.clone() }));
        }
    }
}

#[expect(clippy::disallowed_methods, reason = "used only for a metric")]
fn now() -> Instant {
    Instant::now()
}
