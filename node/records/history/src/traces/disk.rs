//! The thread that writes the trace ring. It is never joined, so a node can stop while its disk
//! hangs.

use std::io;
use std::sync::Arc;
use std::sync::mpsc::{self, TrySendError};

use holdline_model::Millis;
use holdline_trace::{
    TraceBatch, TraceErasure, TraceLoss, TraceReader, TraceWriter, count_dropped,
};
use tokio::sync::oneshot;
use tracing::{error, warn};

use super::UnwrittenLoss;

pub(super) struct RingThread {
    jobs: mpsc::SyncSender<RingJob>,
    loss: Arc<UnwrittenLoss>,
}

#[derive(Debug)]
pub(super) enum RingJob {
    Bound {
        bytes: u64,
        oldest: Millis,
    },
    Write(Millis, Arc<TraceBatch>),
    /// Signals when all earlier jobs are done.
    Flush(oneshot::Sender<()>),
    /// Rewrites one segment of an erasure, and signals if that succeeded.
    Erase(Arc<TraceErasure>, usize, oneshot::Sender<()>),
}

impl RingThread {
    /// Starts the thread, which ends when the handle is dropped.
    pub(super) fn start(ring: TraceReader, loss: Arc<UnwrittenLoss>) -> Self {
        let (jobs, queued) = mpsc::sync_channel(QUEUE);
        let lost = Arc::clone(&loss);
        let work = move || match TraceWriter::open(&ring.directory, ring.keys) {
            Ok(writer) => run(writer, &queued, &lost),
            Err(error) => unavailable(&error),
        };
        if let Err(error) = std::thread::Builder::new().name("traces".to_owned()).spawn(work) {
            unavailable(&error);
        }
        Self { jobs, loss }
    }

    /// Queues a job without blocking. Returns false if it is dropped.
    pub(super) fn offer(&self, job: RingJob) -> bool {
        let Err(TrySendError::Full(job) | TrySendError::Disconnected(job)) =
            self.jobs.try_send(job)
        else {
            return true;
        };
        if let RingJob::Write(now, batch) = job {
            dropped(&self.loss, now, &batch);
        }
        false
    }
}

fn run(mut writer: TraceWriter, jobs: &mpsc::Receiver<RingJob>, loss: &UnwrittenLoss) {
    let mut has_warned = false;
    for job in jobs {
        let done = match job {
            RingJob::Bound { bytes, oldest } => writer.set_limits(bytes, oldest),
            RingJob::Write(now, batch) => {
                write(&mut writer, now, &batch, loss).map(|()| has_warned = false)
            }
            RingJob::Erase(erasure, segment, done) => writer.erase(&erasure, segment).map(|()| {
                let _or_gone = done.send(());
            }),
            RingJob::Flush(done) => {
                let _or_gone = done.send(());
                continue;
            }
        };
        holdline_metrics::trace_disk_bytes().set(writer.bytes() as f64);
        if let Err(error) = done
            && !std::mem::replace(&mut has_warned, true)
        {
            warn!(event = "trace.write_failed", %error, "dropping traces: check the disk of the data directory");
        }
    }
}

fn write(
    writer: &mut TraceWriter,
    now: Millis,
    batch: &TraceBatch,
    loss: &UnwrittenLoss,
) -> io::Result<()> {
    writer.write(now, batch).inspect_err(|_| dropped(loss, now, batch))?;
    let Some(lost) = loss.0.lock().take() else { return Ok(()) };
    writer.write_loss(now.max(lost.until), lost).inspect_err(|_| loss.add(lost))
}

fn dropped(loss: &UnwrittenLoss, until: Millis, batch: &TraceBatch) {
    count_dropped("disk", batch.entries.len());
    loss.add(TraceLoss { from: batch.entries.first().map_or(until, |entry| entry.at), until });
}

fn unavailable(error: &io::Error) {
    error!(event = "trace.start_failed", %error, "tracing is disabled: check `traces` in the data directory, and restart the node");
}

/// About 32 MiB of batches.
const QUEUE: usize = 128;
