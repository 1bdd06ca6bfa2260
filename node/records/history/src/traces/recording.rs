//! The recorder task: processes the shards' observations and passes the resulting batches to the
//! disk and the collectors.

use std::sync::Arc;
use std::time::Duration;

use holdline_config::Config;
use holdline_model::{Millis, NodeId};
use holdline_protect::disk::DiskFill;
use holdline_trace::{Recorder, TraceBatch, TraceOptions};
use tokio::sync::{mpsc, oneshot};
use tokio_util::sync::CancellationToken;

use super::Traces;
use super::collector::CollectorLink;
use super::disk::{RingJob, RingThread};

pub(super) struct Recording {
    traces: Arc<Traces>,
    me: NodeId,
    /// The configured size of the ring.
    ring_bytes: u64,
    disk: Option<RingThread>,
    /// The size limit last sent to the ring, and when.
    last_bound: Option<(u64, Millis)>,
    collectors: Vec<CollectorLink>,
}

impl Recording {
    pub(super) fn new(traces: Arc<Traces>, config: &Config) -> Self {
        let start = |_| RingThread::start(traces.reader.clone(), Arc::clone(&traces.loss));
        let disk = traces.fill.as_ref().map(start);
        let me = config.node.id;
        let ring_bytes = config.storage.trace_bytes;
        Self { traces, me, ring_bytes, disk, last_bound: None, collectors: Vec::new() }
    }

    pub(super) async fn run(mut self, mut jobs: mpsc::Receiver<RingJob>, stop: CancellationToken) {
        let keys = self.traces.reader.keys.clone();
        let mut recorder = Box::new(Recorder::new(keys, TraceOptions::default()));
        let mut config = self.traces.config.clone();
        config.mark_changed();
        loop {
            let job = tokio::select! {
                biased;
                () = stop.cancelled() => break,
                job = jobs.recv() => job,
                () = tokio::time::sleep(RECORD_EVERY) => None,
            };
            if config.has_changed().unwrap_or(false) {
                config.mark_unchanged();
                recorder.options = self.traces.options();
                self.connect(&recorder.options);
            }
            let Some(back) = self.round(recorder, job).await else { return };
            recorder = back;
        }
        let (done, written) = oneshot::channel();
        self.round(recorder, Some(RingJob::Flush(done))).await;
        let _or_hangs = tokio::time::timeout(LAST_WRITE_WITHIN, written).await;
    }

    /// Processes the queued observations, and then queues `job`. Returns `None` if the runtime is shutting down.
    async fn round(
        &mut self,
        mut recorder: Box<Recorder>,
        job: Option<RingJob>,
    ) -> Option<Box<Recorder>> {
        let observed = std::mem::take(&mut *self.traces.queue.lock()).items;
        let now = self.traces.clock.utc();
        self.bound(now, &recorder.options);
        if !observed.is_empty() || !recorder.is_idle() {
            let state = self.traces.state.clone();
            let record = move || {
                recorder.limits = state.limits(|table| Arc::clone(table.plan())).ok();
                observed
                    .into_iter()
                    .for_each(|(at, observation)| recorder.observe(at, observation));
                (recorder.finish(now), recorder)
            };
            let batches;
            (batches, recorder) = holdline_raft::offload(&self.traces.tasks, record).await.ok()?;
            batches.into_iter().for_each(|batch| self.dispatch(now, Arc::new(batch)));
        }
        if let Some((disk, job)) = self.disk.as_ref().zip(job) {
            disk.offer(job);
        }
        Some(recorder)
    }

    fn dispatch(&self, now: Millis, batch: Arc<TraceBatch>) {
        self.collectors.iter().for_each(|collector| collector.offer(&batch));
        if let Some(disk) = self.disk.as_ref().filter(|_| self.ring_bytes > 0) {
            disk.offer(RingJob::Write(now, batch));
        }
    }

    /// Updates the ring's limits. As the disk fills up, the ring shrinks to leave space for calls.
    fn bound(&mut self, now: Millis, options: &TraceOptions) {
        let Some((disk, fill)) = self.disk.as_ref().zip(self.traces.fill.as_ref()) else { return };
        let bytes = match *fill.borrow() {
            DiskFill::Enough => self.ring_bytes,
            DiskFill::Warn => self.ring_bytes / 4,
            DiskFill::Protect | DiskFill::Last => 0,
        };
        if self.last_bound.is_none_or(|(last_bound, at)| {
            last_bound != bytes || now.0.abs_diff(at.0) >= TRIM_EVERY_MS
        }) {
            // Until the clock is set, it may be wrong by years.
            let oldest =
                if self.traces.clock.is_set() { self.traces.oldest(options) } else { Millis(0) };
            self.last_bound = disk.offer(RingJob::Bound { bytes, oldest }).then_some((bytes, now));
        }
    }

    /// Updates the collectors. Unchanged ones keep their connections.
    fn connect(&mut self, options: &TraceOptions) {
        self.collectors.retain(|link| options.collectors.contains(&link.to));
        for to in &options.collectors {
            if !self.collectors.iter().any(|link| link.to == *to) {
                self.collectors.push(CollectorLink::start(to.clone(), self.me, &self.traces.tasks));
            }
        }
    }
}

/// The most trace data that is lost when a node is killed.
const RECORD_EVERY: Duration = Duration::from_millis(200);
const TRIM_EVERY_MS: u64 = 10_000;
const LAST_WRITE_WITHIN: Duration = Duration::from_secs(1);
