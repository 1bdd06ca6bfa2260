//! Removes the traces of a phone number from this node's ring.
//!
//! Invariant: once an erasure is accepted, the traces are removed. If it fails or the node stops,
//! all earlier traces are discarded, because the number is never stored.

use std::io;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use holdline_model::Millis;
use holdline_model::privacy::PersonalNumber;
use holdline_raft::{low_priority, offload};
use holdline_trace::Observation;
use tokio::sync::{Mutex, Semaphore, oneshot};
use tokio::time::timeout;

use super::Traces;
use super::disk::RingJob;

/// The erasures of one node.
#[derive(Debug)]
pub(super) struct Erasures {
    places: Arc<Semaphore>,
    /// Held by the erasure that is running.
    turn: Mutex<()>,
    last_id: AtomicU64,
    failed_at: AtomicU64,
}

impl Default for Erasures {
    fn default() -> Self {
        let last_id = AtomicU64::new(0);
        let failed_at = AtomicU64::new(0);
        Self {
            places: Arc::new(Semaphore::new(MAX_PENDING)),
            turn: Mutex::new(()),
            last_id,
            failed_at,
        }
    }
}

impl Erasures {
    /// Returns when an erasure last failed, or 0.
    pub(super) fn failed_at(&self) -> Millis {
        Millis(self.failed_at.load(Ordering::Relaxed))
    }
}

impl Traces {
    /// Erases the traces that contain a number, and returns how many there were. Returns `None` if
    /// the erasure continues in the background.
    ///
    /// # Errors
    /// The erasure was not accepted, or has failed.
    pub async fn erase(self: &Arc<Self>, number: PersonalNumber) -> io::Result<Option<usize>> {
        if self.fill.is_none() {
            return Ok(Some(0));
        }
        let place =
            Arc::clone(&self.erasures.places).try_acquire_owned().map_err(io::Error::other)?;
        self.run_job(RingJob::Flush).await?;
        let reader = self.reader.clone();
        let id = self.erasures.last_id.fetch_add(1, Ordering::Relaxed);
        let Some(marker) = offload(&self.tasks, move || reader.begin_erasure(id)).await?? else {
            return Ok(Some(0));
        };
        let this = Arc::clone(self);
        let task = self.tasks.spawn(async move {
            let _place = place;
            let _turn = this.erasures.turn.lock().await;
            this.rewrite(number, marker).await.inspect_err(|error| {
                this.erasures.failed_at.store(this.clock.utc().0, Ordering::Relaxed);
                tracing::error!(
                    event = "trace.erase_failed", %error,
                    "cannot erase a number from the traces, so all earlier traces are discarded"
                );
            })
        });
        match timeout(RESPOND_WITHIN, task).await {
            Ok(erased) => erased?.map(Some),
            Err(_) => Ok(None),
        }
    }

    async fn rewrite(&self, number: PersonalNumber, marker: PathBuf) -> io::Result<usize> {
        // Fails if the node is stopping.
        self.run_job(RingJob::Flush).await?;
        let reader = self.reader.clone();
        let found = low_priority(&self.tasks, move || reader.find_number(&number)).await;
        let found = found.map_err(io::Error::other)??;
        // The traces of recent calls may have grown during the search, but not beyond this flush.
        self.observe(Observation::Erased(found.ids()));
        self.run_job(RingJob::Flush).await?;
        let reader = self.reader.clone();
        let erasure = Arc::new(offload(&self.tasks, move || reader.locate(found)).await??);
        for segment in 0..erasure.segments() {
            self.run_job(|done| RingJob::Erase(Arc::clone(&erasure), segment, done)).await?;
        }
        offload(&self.tasks, move || std::fs::remove_file(marker)).await??;
        Ok(erasure.traces())
    }

    async fn run_job(&self, job: impl FnOnce(oneshot::Sender<()>) -> RingJob) -> io::Result<()> {
        let (done, finished) = oneshot::channel();
        self.jobs.send(job(done)).await.map_err(io::Error::other)?;
        timeout(JOB_TIMEOUT, finished).await?.map_err(io::Error::other)
    }
}

/// The maximum number of erasures that are running or waiting.
const MAX_PENDING: usize = 64;
/// Less than the time that another node waits for the response.
const RESPOND_WITHIN: Duration = Duration::from_secs(2);
/// Much longer than the rewriting of one segment takes, unless the disk hangs.
const JOB_TIMEOUT: Duration = Duration::from_secs(60);
