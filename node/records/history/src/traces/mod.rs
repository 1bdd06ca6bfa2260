//! The tasks around `node/platform/trace`: they record what shards observe, write it to the ring, send it to
//! collectors, and serve queries.
//!
//! | module | purpose | runs on |
//! |---|---|---|
//! | `failure_log` | logs one line per failed call | a task, since logging may block |
//! | `recording` | runs the recorder five times a second | one task |
//! | `disk` | writes the ring | a thread, so that a hung disk blocks nothing |
//! | `erasure` | removes the traces of a phone number | one task per erasure |
//! | `collector` | sends HEP3 | one task per collector |
//!
//! Invariant: no stage waits for the next. Excess data is dropped and counted, and ladder diagrams
//! show the gap.

mod collector;
mod disk;
mod erasure;
mod failure_log;
mod recording;

use std::io;
use std::sync::Arc;
use std::time::Duration;

use holdline_config::Config;
use holdline_model::privacy::TraceCutoff;
use holdline_model::{Millis, NodeId};
use holdline_protect::disk::DiskFill;
use holdline_runtime::NodeRuntime;
use holdline_runtime::active_config::ActiveConfig;
use holdline_runtime::clock::Clock;
use holdline_storage::StateReader;
use holdline_storage::encryption::EncryptionKey;
use holdline_trace::{
    NodeTraces, Observation, TraceKeys, TraceLoss, TraceOptions, TraceReader, TraceRequest,
    count_dropped,
};
use parking_lot::Mutex;
use tokio::sync::{Semaphore, mpsc, oneshot, watch};
use tokio_util::task::TaskTracker;

use self::disk::RingJob;
pub use self::failure_log::FailureLog;

/// This node's traces.
#[derive(Debug)]
pub struct Traces {
    me: NodeId,
    reader: TraceReader,
    /// `None` on a machine without a disk, where nothing is stored.
    fill: Option<watch::Receiver<DiskFill>>,
    state: StateReader,
    config: watch::Receiver<Arc<ActiveConfig>>,
    clock: Clock,
    tasks: TaskTracker,
    queue: Mutex<ObservationQueue>,
    /// The period of dropped data that is not yet recorded in the ring.
    loss: Arc<UnwrittenLoss>,
    /// Jobs that run after everything observed so far has been written.
    jobs: mpsc::Sender<RingJob>,
    erasures: erasure::Erasures,
    readers: Arc<Semaphore>,
    failed: mpsc::Sender<failure_log::FailedCall>,
}

/// Observations that are waiting for the recorder. This is not a channel, so that shards wake no
/// task.
#[derive(Debug, Default)]
struct ObservationQueue {
    items: Vec<(Millis, Observation)>,
    bytes: usize,
}

#[derive(Debug, Default)]
struct UnwrittenLoss(Mutex<Option<TraceLoss>>);

impl Traces {
    /// Starts recording.
    pub fn start(
        runtime: &NodeRuntime,
        state: StateReader,
        config: watch::Receiver<Arc<ActiveConfig>>,
        fill: Option<watch::Receiver<DiskFill>>,
    ) -> Arc<Self> {
        let (jobs, queued) = mpsc::channel(READERS);
        let directory = runtime.config.node.data_dir.join("traces");
        let traces = Arc::new(Self {
            reader: TraceReader { directory, keys: keys(&runtime.config) },
            fill,
            state,
            config,
            clock: runtime.clock.clone(),
            tasks: runtime.tasks.clone(),
            queue: Mutex::default(),
            loss: Arc::default(),
            jobs,
            me: runtime.config.node.id,
            erasures: erasure::Erasures::default(),
            failed: failure_log::start(&runtime.tasks, runtime.halt.clone()),
            readers: Arc::new(Semaphore::new(READERS)),
        });
        let recording = recording::Recording::new(Arc::clone(&traces), &runtime.config);
        runtime.tasks.spawn(recording.run(queued, runtime.halt.clone()));
        traces
    }

    /// Queries this node's traces, including everything observed so far. Cancel-safe.
    pub async fn read(&self, request: TraceRequest) -> io::Result<NodeTraces> {
        if self.fill.is_none() {
            return Ok(NodeTraces::default());
        }
        let clock = self.clock.clone();
        let until = self.clock.monotonic() + SEARCH_TIMEOUT;
        let read = async {
            let permit =
                Arc::clone(&self.readers).acquire_owned().await.map_err(io::Error::other)?;
            let (done, written) = oneshot::channel();
            self.jobs.send(RingJob::Flush(done)).await.map_err(io::Error::other)?;
            let _or_dropped = written.await;
            let reader = self.reader.clone();
            let oldest = self.oldest(&self.options());
            let loss = *self.loss.0.lock();
            let search =
                move || (reader.query(&request, oldest, || clock.monotonic() > until), permit).0;
            let mut found = holdline_raft::offload(&self.tasks, search).await??;
            found.losses.extend(loss);
            Ok(found)
        };
        tokio::time::timeout(READ_TIMEOUT, read).await?
    }

    /// Records an observation that was made outside the shards.
    pub fn observe(&self, observation: Observation) {
        if self.config.borrow().shared.trace.enabled {
            self.offer(&mut vec![(self.clock.now(), observation)]);
        }
    }

    /// Queues the observations of one shard iteration, or drops them if the queue is full.
    pub fn offer(&self, turn: &mut Vec<(Millis, Observation)>) {
        let Some(&(at, _)) = turn.last() else { return };
        let offset = self.clock.read().offset;
        let at = offset.to_utc(at);
        turn.iter_mut().for_each(|(at, _)| *at = offset.to_utc(*at));
        let bytes: usize = turn.iter().map(|(_, observation)| observation.bytes()).sum();
        let mut queue = self.queue.lock();
        if queue.bytes < QUEUE_BYTES {
            queue.bytes += bytes;
            queue.items.append(turn);
            return;
        }
        drop(queue);
        count_dropped("queue", turn.len());
        self.loss.add(TraceLoss { from: at, until: at });
        turn.clear();
    }

    /// Returns the keys with which traces are found and encrypted.
    pub const fn keys(&self) -> &TraceKeys {
        &self.reader.keys
    }

    /// Returns a failure log for one shard.
    pub fn failure_log(&self) -> FailureLog {
        FailureLog::new(self.failed.clone())
    }

    fn options(&self) -> TraceOptions {
        self.config.borrow().shared.trace.clone()
    }

    /// Returns the time before which traces are neither shown nor kept.
    fn oldest(&self, options: &TraceOptions) -> Millis {
        let missed = self.state.keyed::<TraceCutoff>(&self.me.0.to_be_bytes()).ok().flatten();
        let cutoff = missed.unwrap_or_default().0.max(self.erasures.failed_at());
        Millis(self.clock.utc().since(Millis::from(options.keep))).max(cutoff)
    }
}

impl UnwrittenLoss {
    fn add(&self, more: TraceLoss) {
        let mut loss = self.0.lock();
        let TraceLoss { from, until } = loss.unwrap_or(more);
        *loss = Some(TraceLoss { from: from.min(more.from), until: until.max(more.until) });
    }
}

/// Derives the trace keys from the storage keys. Without storage encryption, it uses the
/// cluster key. Its root opens the traces from before the first rotation.
fn keys(config: &Config) -> TraceKeys {
    let root = EncryptionKey::new(*config.cluster.key.bytes());
    let hashing = root.derive(b"holdline trace hash v1").first_chunk().copied().unwrap_or_default();
    let key = &config.cluster.key;
    let rotated = (key.link() != key.bytes()).then(|| EncryptionKey::new(*key.link()));
    let keys = config.storage.keys.iter().chain(&rotated).chain([&root]);
    TraceKeys {
        hashing,
        encryption: keys.map(|key| key.derive(b"holdline trace ring v1")).collect(),
    }
}

const QUEUE_BYTES: usize = 32 << 20;

/// The maximum number of concurrent queries. Further queries wait.
const READERS: usize = 2;

/// Equal to the time that another node waits for the response.
const READ_TIMEOUT: Duration = Duration::from_secs(3);
const SEARCH_TIMEOUT: Duration = Duration::from_millis(2_500);
