//! Writes the node's recordings to the store, and commits how far each has got.
//!
//! One task serves all of them. They share each read barrier and each commit, and take turns at the
//! store. A recording has at most one write in progress.
//!
//! Invariant: the task that feeds a [`Sink`] never waits for the store or for a quorum.

use std::collections::{BTreeMap, VecDeque};
use std::mem::take;
use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;
use futures::stream::FuturesUnordered;
use futures::{FutureExt as _, StreamExt as _};
use holdline_model::recording::{
    Channels, MAX_PER_COMMAND, Manifest, Place, RecordingChange, RecordingCommand, RecordingId,
    Run, Written,
};
use holdline_model::{Command, Millis, Name, NodeId};
use holdline_recording::{Recordings, Tape};
use holdline_runtime::active_config::ActiveConfig;
use holdline_runtime::clock::Clock;
use holdline_runtime::rejections::RejectionLog;
use holdline_runtime::{NodeRuntime, Replica};
use holdline_storage::StateReader;
use parking_lot::Mutex;
use tokio::sync::{Notify, oneshot, watch};
use tokio::time::{MissedTickBehavior, interval, sleep, timeout};
use tracing::warn;

use super::pool::Pool;
use super::spool::{Buffered, Horizon, Spool, claim};

/// The handle of the writer's task.
#[derive(Debug)]
pub struct Recorder {
    pub(super) recordings: Recordings,
    clock: Clock,
    unread: Mutex<Unread>,
    changed: Notify,
}

#[derive(Debug, Default)]
struct Unread {
    opened: Vec<Entry>,
    /// Set when the node stops. It is dropped once everything is committed.
    flush: Option<oneshot::Sender<()>>,
}

/// Takes the audio of one recording. Dropping it ends this node's part in that recording.
#[derive(Debug)]
pub(super) struct Sink {
    feed: Arc<Mutex<Feed>>,
    clock: Clock,
}

#[derive(Debug)]
struct Feed {
    tape: Tape,
    closed_at: Option<Millis>,
    failure: Option<&'static str>,
}

#[derive(Debug)]
struct Entry {
    feed: Arc<Mutex<Feed>>,
    spool: Spool,
    /// Whether it waits for its turn at the store, or is writing.
    is_busy: bool,
    retry_at: Millis,
    /// The node that gets the second copy.
    mirror: Option<NodeId>,
}

impl Recorder {
    /// Starts the writer. On a node with a relay, it also probes the store.
    pub fn start(
        runtime: &NodeRuntime,
        replica: Replica,
        recordings: Recordings,
        config: Option<watch::Receiver<Arc<ActiveConfig>>>,
    ) -> Arc<Self> {
        if let Some(config) = config {
            runtime.spawn(probe(recordings.clone(), config));
        }
        runtime.spawn(recordings.clone().probe_transcription());
        let recorder = Arc::new(Self {
            recordings: recordings.clone(),
            clock: runtime.clock.clone(),
            unread: Mutex::default(),
            changed: Notify::new(),
        });
        let writer = Writer {
            runtime: runtime.clone(),
            replica,
            recordings,
            memory: Pool::new(MAX_BUFFERED_BYTES),
            entries: BTreeMap::new(),
            last_entry: 0,
            turns: VecDeque::new(),
            reports: VecDeque::new(),
            work: FuturesUnordered::new(),
            writes: 0,
            is_checking: false,
            is_committing: false,
            flush: None,
            log: RejectionLog::default(),
        };
        runtime.spawn(writer.run(Arc::clone(&recorder)));
        recorder
    }

    pub(super) fn open(&self, id: RecordingId, tenant: &Name, channels: Channels) -> Sink {
        let now = self.clock.now();
        let feed = Feed { tape: Tape::new(channels, now), closed_at: None, failure: None };
        let feed = Arc::new(Mutex::new(feed));
        let spool = Spool::new(id, tenant.clone(), now);
        let entry =
            Entry { feed: Arc::clone(&feed), spool, is_busy: false, retry_at: now, mirror: None };
        self.unread.lock().opened.push(entry);
        self.changed.notify_one();
        Sink { feed, clock: self.clock.clone() }
    }

    /// Stops all recordings of this node, and waits briefly until their audio is stored and committed.
    pub async fn flush(&self) {
        let (flush, flushed) = oneshot::channel();
        self.unread.lock().flush = Some(flush);
        self.changed.notify_one();
        let _late = timeout(FLUSH_TIMEOUT, flushed).await;
    }
}

impl Sink {
    /// Adds a frame of µ-law that has just arrived.
    pub(super) fn push(&self, is_inbound: bool, mulaw: &[u8]) {
        let now = self.clock.now();
        let mut feed = self.feed.lock();
        if feed.closed_at.is_none() {
            feed.tape.push(now, is_inbound, mulaw);
        }
    }

    /// Notes a frame that must not be recorded.
    pub(super) fn skip(&self) {
        self.feed.lock().tape.skip();
    }

    /// Returns, once, why audio was lost. A tenant may see it.
    pub(super) fn take_failure(&self) -> Option<&'static str> {
        self.feed.lock().failure.take()
    }
}

impl Drop for Sink {
    fn drop(&mut self) {
        let now = self.clock.now();
        self.feed.lock().close(now);
    }
}

impl Feed {
    fn close(&mut self, now: Millis) {
        self.closed_at = self.closed_at.or(Some(now));
        self.tape.flush();
    }
}

struct Writer {
    runtime: NodeRuntime,
    replica: Replica,
    recordings: Recordings,
    memory: Pool,
    /// By a number of their own, because a recording may return while its earlier audio still waits.
    entries: BTreeMap<u64, Entry>,
    last_entry: u64,
    /// The entries that wait for their turn at the store.
    turns: VecDeque<u64>,
    reports: VecDeque<Written>,
    work: FuturesUnordered<BoxFuture<'static, Done>>,
    /// What `work` contains.
    writes: usize,
    is_checking: bool,
    is_committing: bool,
    flush: Option<oneshot::Sender<()>>,
    log: RejectionLog<Name>,
}

enum Done {
    /// The manifests that could be read after a barrier.
    Checked(Vec<(u64, Horizon, Option<Manifest>)>),
    Written {
        entry: u64,
        buffered: Buffered,
        run: Run,
        is_stored: bool,
    },
    /// It has the reports that must be repeated.
    Committed(Vec<Written>),
}

impl Writer {
    async fn run(mut self, recorder: Arc<Recorder>) {
        let mut ticks = interval(Duration::from_millis(Tape::POLL_MS));
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        loop {
            let is_idle = self.entries.is_empty() && self.reports.is_empty() && !self.is_committing;
            if is_idle {
                self.flush = None;
            }
            tokio::select! {
                () = recorder.changed.notified() => self.read(&recorder),
                Some(done) = self.work.next() => self.finish(done),
                _ = ticks.tick(), if !is_idle => self.tick(),
            }
            self.start_writes();
            // Under load, the reports wait for the tick and so form fewer entries.
            if self.writes == 0 || self.reports.len() >= MAX_PER_COMMAND {
                self.start_commit();
            }
        }
    }

    fn read(&mut self, recorder: &Recorder) {
        let Unread { opened, flush } = take(&mut *recorder.unread.lock());
        for entry in opened {
            self.last_entry += 1;
            self.entries.insert(self.last_entry, entry);
        }
        self.flush = flush.or(self.flush.take());
    }

    fn tick(&mut self) {
        let now = self.runtime.clock.now();
        for (number, entry) in &mut self.entries {
            entry.poll(now, &self.memory, self.flush.is_some());
            if let Some(cause) = entry.spool.failure.take() {
                entry.feed.lock().failure = Some(cause);
                let Spool { id, tenant, .. } = &entry.spool;
                let failure = Some(cause.to_owned());
                self.reports.push_back(Written { id: *id, run: None, failure, is_last: false });
                holdline_metrics::audio_failures_total("recording").increment(1);
                if self.log.may_log(now, tenant.clone(), cause) {
                    warn!(event = "recording.audio_lost", recording = %id, %tenant, cause, "a recording has lost audio");
                }
            }
            self.turns.extend(entry.wants_turn(now).then_some(*number));
        }
        let reports = &mut self.reports;
        self.entries.retain(|_, entry| {
            let is_done = !entry.is_busy && entry.spool.is_done(now);
            if is_done {
                // The recording may have been deleted meanwhile. This has its copy deleted too.
                let mirror = entry.mirror.map(Place::Directory);
                reports.extend(mirror.map(|place| Written::claim(entry.spool.id, place)));
                reports.extend(entry.spool.last_report());
            }
            !is_done
        });
        self.recordings.set_behind(self.entries.values().any(|entry| entry.spool.is_behind(now)));
        // A later report on a run replaces an earlier one.
        let excess = self.reports.len().saturating_sub(MAX_REPORTS);
        self.reports.drain(..excess);
        self.start_check();
        self.start_commit();
    }

    fn finish(&mut self, done: Done) {
        let now = self.runtime.clock.now();
        match done {
            Done::Checked(manifests) => {
                self.is_checking = false;
                let place = self.recordings.place();
                for (number, horizon, manifest) in manifests {
                    let Some(entry) = self.entries.get_mut(&number) else { continue };
                    entry.spool.check(horizon, manifest.as_ref());
                    if let Some(manifest) = &manifest {
                        self.reports.extend(claim(manifest, &place));
                        self.reports.extend(entry.follow_mirror(
                            &self.recordings,
                            manifest,
                            &place,
                        ));
                    }
                    self.turns.extend(entry.wants_turn(now).then_some(number));
                }
            }
            Done::Written { entry: number, buffered, run, is_stored } => {
                self.writes -= 1;
                let Some(entry) = self.entries.get_mut(&number) else { return };
                entry.is_busy = false;
                entry.retry_at = if is_stored { now } else { now.plus_ms(RETRY_MS) };
                self.reports.extend(entry.spool.written(buffered, run, is_stored));
                self.turns.extend(entry.wants_turn(now).then_some(number));
            }
            Done::Committed(failed) => {
                self.is_committing = false;
                failed.into_iter().rev().for_each(|report| self.reports.push_front(report));
            }
        }
    }

    fn start_check(&mut self) {
        if self.is_checking {
            return;
        }
        let mut wanted = Vec::new();
        for (number, entry) in &self.entries {
            wanted.extend(entry.spool.wants_check().map(|at| (*number, entry.spool.id, at)));
        }
        if !wanted.is_empty() {
            self.is_checking = true;
            self.work.push(check(self.replica.clone(), wanted).boxed());
        }
    }

    fn start_writes(&mut self) {
        if self.turns.is_empty() {
            return;
        }
        let limit = if self.recordings.is_suspect() { MAX_TRIAL_WRITES } else { MAX_WRITES };
        let place = self.recordings.place();
        while self.writes < limit
            && let Some(number) = self.turns.pop_front()
        {
            let Some(entry) = self.entries.get_mut(&number) else { continue };
            let id = entry.spool.id;
            let Some((buffered, run)) = entry.next_write(&self.recordings, &place) else {
                entry.is_busy = false;
                continue;
            };
            let recordings = self.recordings.clone();
            let mirror = entry.mirror;
            self.writes += 1;
            self.work.push(Box::pin(async move {
                let is_stored = recordings.append(id, &run, &buffered.segment, mirror).await;
                Done::Written { entry: number, buffered, run, is_stored }
            }));
        }
    }

    fn start_commit(&mut self) {
        if self.is_committing || self.reports.is_empty() {
            return;
        }
        let count = self.reports.len().min(MAX_PER_COMMAND);
        let reports: Vec<_> = self.reports.drain(..count).collect();
        let change = RecordingChange::Written(reports.clone());
        let at = self.runtime.clock.now();
        let command = Command::Recording(Box::new(RecordingCommand { change, at }));
        let replica = self.replica.clone();
        self.is_committing = true;
        self.work.push(Box::pin(async move {
            if replica.decide(&command).await {
                return Done::Committed(Vec::new());
            }
            sleep(QUORUM_RETRY).await;
            Done::Committed(reports)
        }));
    }
}

impl Entry {
    /// Moves the finished segments to the spool.
    fn poll(&mut self, now: Millis, memory: &Pool, must_close: bool) {
        let mut feed = self.feed.lock();
        if must_close {
            feed.close(now);
        }
        for segment in feed.tape.poll() {
            self.spool.add(segment, memory);
        }
        if feed.closed_at.is_none() && feed.tape.idle_ms() > MAX_IDLE_MS {
            self.spool.fail("the node's audio worker delivers no audio");
        }
        self.spool.close(feed.closed_at);
        self.spool.expire(now);
    }

    /// Chooses the node for the second copy. If the manifest does not name it yet, returns the report
    /// that adds it.
    fn follow_mirror(
        &mut self,
        recordings: &Recordings,
        manifest: &Manifest,
        place: &Place,
    ) -> Option<Written> {
        let Place::Directory(me) = place else { return None };
        let node = recordings.second_node(manifest, *me);
        let is_named = |node| manifest.runs.iter().any(|run| run.place == Place::Directory(node));
        self.mirror = node.filter(|node| is_named(*node));
        claim(manifest, &Place::Directory(node?))
    }

    /// Returns whether it must be queued for the store. It then counts as busy.
    fn wants_turn(&mut self, now: Millis) -> bool {
        let wants = !self.is_busy && self.retry_at <= now && self.spool.has_checked();
        self.is_busy |= wants;
        wants
    }

    fn next_write(&mut self, recordings: &Recordings, place: &Place) -> Option<(Buffered, Run)> {
        let (buffered, run) = self.spool.take(place)?;
        let run = run.or_else(|| recordings.new_run(self.spool.id, buffered.segment.from).ok());
        if run.is_none() {
            self.spool.fail("the node cannot generate a key");
        }
        Some((buffered, run?))
    }
}

/// Reads manifests after a barrier. Those that cannot be read are left out, and asked for again.
async fn check(replica: Replica, wanted: Vec<(u64, RecordingId, Horizon)>) -> Done {
    if !replica.catch_up(BARRIER_TIMEOUT).await {
        sleep(QUORUM_RETRY).await;
        return Done::Checked(Vec::new());
    }
    let read = move |state: &StateReader| {
        let mut manifests = Vec::new();
        for (number, id, horizon) in wanted {
            manifests.extend(state.recording(id).ok().map(|manifest| (number, horizon, manifest)));
        }
        manifests
    };
    Done::Checked(replica.run(read).await.unwrap_or_default())
}

/// Finds a failure of the store before a call needs it, and its recovery without a call.
async fn probe(recordings: Recordings, config: watch::Receiver<Arc<ActiveConfig>>) {
    let mut rounds_left = 0;
    loop {
        sleep(PROBE_ROUND).await;
        if config.borrow().shared.is_paused {
            continue;
        }
        let is_needed = config.borrow().routing.has_recording() || recordings.place() == Place::S3;
        if recordings.is_suspect() || (is_needed && rounds_left == 0) {
            recordings.probe().await;
            rounds_left = ROUNDS_PER_PROBE;
        }
        rounds_left = u32::saturating_sub(rounds_left, 1);
    }
}

/// The audio that may wait for a quorum or the store: 30 s of 1,100 channels.
const MAX_BUFFERED_BYTES: usize = 256 << 20;
const MAX_REPORTS: usize = 65_536;

/// The number of writes in progress, and that number while the last one has failed. With 1,000
/// recordings, a write may take 500 ms.
const MAX_WRITES: usize = 256;
const MAX_TRIAL_WRITES: usize = 4;
const RETRY_MS: u64 = 1_000;

/// A recording has failed if no frame arrives for this long.
const MAX_IDLE_MS: u64 = 10_000;

const BARRIER_TIMEOUT: Duration = Duration::from_secs(2);
const QUORUM_RETRY: Duration = Duration::from_millis(100);
const FLUSH_TIMEOUT: Duration = Duration::from_secs(3);

/// A store that has failed is probed in each round.
const PROBE_ROUND: Duration = Duration::from_secs(2);
const ROUNDS_PER_PROBE: u32 = 5;

#[cfg(test)]
mod tests {
    use holdline_model::recording::Subject;
    use holdline_model::{CallId, SlotId};

    use super::*;

    fn entry() -> Entry {
        let subject = Subject::Call(CallId { slot: SlotId(0), nonce: 1 });
        let spool = Spool::new(RecordingId { subject, number: 1 }, "acme".into(), Millis(0));
        let tape = Tape::new(Channels::Mono, Millis(0));
        let feed = Arc::new(Mutex::new(Feed { tape, closed_at: None, failure: None }));
        Entry { mirror: None, feed, spool, is_busy: false, retry_at: Millis(0) }
    }

    #[test]
    fn a_recording_without_frames_fails_unless_it_is_closed() {
        for must_close in [false, true] {
            let mut entry = entry();
            let memory = Pool::new(1 << 20);
            for poll in 0..=MAX_IDLE_MS / Tape::POLL_MS {
                entry.poll(Millis(poll * Tape::POLL_MS), &memory, must_close);
            }
            assert_eq!(entry.spool.failure.is_some(), !must_close);
        }
    }
}
