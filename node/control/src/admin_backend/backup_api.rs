//! Admin API backend: streams a backup.

use std::io::{self, Write};
use std::time::Duration;

use bytes::Bytes;
use holdline_storage::backup::{BackupError, BackupMetadata, OnGap};
use holdline_storage::{CdrReadError, ClockFile};
use tokio::sync::mpsc;
use tokio::sync::mpsc::error::TrySendError;
use tracing::Instrument as _;

use super::api::NodeApi;
use crate::error::ClusterApiError;

/// The chunks of a backup, in order. An error ends the stream. A backup is complete only if it ends
/// with its footer.
pub(crate) type BackupStream = mpsc::Receiver<Result<Bytes, ClusterApiError>>;

impl NodeApi {
    /// Streams a snapshot of this node's state. Dropping the stream cancels the backup.
    ///
    /// A stale backup saves whatever the node has: it needs no cluster time, and records the CDRs
    /// that the node is still fetching as lost.
    pub async fn back_up(&self, is_stale: bool) -> Result<BackupStream, ClusterApiError> {
        // A restored cluster continues from the backup's time.
        let at = if self.clock.is_set() {
            self.clock.read()
        } else if is_stale {
            // Without a quorum, a restarted node knows only when it last ran.
            let file = ClockFile::new(self.data_dir.path());
            let saved = holdline_raft::offload(&self.tasks, move || file.read()).await;
            let saved = saved.map_err(|_| ClusterApiError::Stopping)?;
            let saved = saved.map_err(|error| ClusterApiError::Unreadable(Box::new(error)))?;
            saved.ok_or(ClusterApiError::NoQuorum)?
        } else {
            return Err(ClusterApiError::NoQuorum);
        };
        let gaps = if is_stale { OnGap::RecordAsLost } else { OnGap::Fail };
        let metadata = BackupMetadata {
            cluster: self.cluster.to_string(),
            applied_index: self.raft.applied_index().unwrap_or(0),
            at,
            node: self.me,
            version: env!("CARGO_PKG_VERSION").to_owned(),
            estimated_bytes: 0,
        };
        let (send, chunks) = mpsc::channel(QUEUE);
        let (state, tasks) = (self.state.clone(), self.tasks.clone());
        let stream = async move {
            let ended = send.clone();
            let work = move || {
                let mut out = Chunks { send, buffer: Vec::new() };
                state.back_up(metadata, gaps, &mut out)
            };
            let outcome = holdline_raft::offload(&tasks, work).await;
            let error = match outcome {
                Ok(Ok(records)) => {
                    tracing::info!(event = "backup.started", records, "backup started");
                    return;
                }
                Ok(Err(BackupError::MissingCdrs(gap))) => CdrReadError::Missing(gap).into(),
                Ok(Err(BackupError::NoState)) => ClusterApiError::NoQuorum,
                Ok(Err(error)) => ClusterApiError::Unreadable(Box::new(error)),
                Err(_) => ClusterApiError::Stopping,
            };
            // The client may have disconnected.
            let _ = ended.send(Err(error)).await;
        };
        self.tasks.spawn(stream.in_current_span());
        Ok(chunks)
    }
}

/// A writer that sends its output to the client in chunks, with backpressure.
struct Chunks {
    send: mpsc::Sender<Result<Bytes, ClusterApiError>>,
    buffer: Vec<u8>,
}

impl Write for Chunks {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.buffer.extend_from_slice(bytes);
        if self.buffer.len() >= CHUNK {
            self.flush()?;
        }
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        if self.buffer.is_empty() {
            return Ok(());
        }
        let mut chunk = Ok(Bytes::from(std::mem::take(&mut self.buffer)));
        for _ in 0..MAX_ATTEMPTS {
            match self.send.try_send(chunk) {
                Ok(()) => return Ok(()),
                Err(TrySendError::Closed(_)) => return Err(io::ErrorKind::BrokenPipe.into()),
                Err(TrySendError::Full(back)) => chunk = back,
            }
            pause();
        }
        Err(io::Error::new(io::ErrorKind::TimedOut, "the client read no data for one minute"))
    }
}

#[expect(
    clippy::disallowed_methods,
    reason = "runs on a blocking thread, which may wait for a slow client"
)]
fn pause() {
    std::thread::sleep(PAUSE);
}

/// The size of a chunk in bytes.
const CHUNK: usize = 256 << 10;

/// The number of chunks that may be queued for the client.
const QUEUE: usize = 4;

/// The pause between attempts to queue a chunk. `MAX_ATTEMPTS` pauses add up to one minute.
const PAUSE: Duration = Duration::from_millis(5);
const MAX_ATTEMPTS: u32 = 12_000;
