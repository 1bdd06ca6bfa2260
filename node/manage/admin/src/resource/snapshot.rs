//! Streams a consistent, unencrypted snapshot of the replicated state
//! (`holdline_storage::backup`). `holdline snapshot save` encrypts it. After a restore, its CDRs come
//! back the same way ([`super::cdr_upload`]).
//!
//! Backups must not disturb calls: only one runs at a time, its rate is limited, and disk reads run
//! off the threads that serve calls. A client that reads nothing for a minute is disconnected,
//! because an open snapshot keeps overwritten data from being reclaimed.

use std::io::{self, Write};
use std::sync::Arc;
use std::time::Duration;

use axum::body::{Body, Bytes};
use axum::http::header::CONTENT_TYPE;
use futures::{StreamExt as _, stream};
use holdline_api::kind::{BadRequest, Unavailable};
use holdline_api::{
    AwaitedCdrsView, AwaitedQuery, BackupQuery, CdrRangeView, LoadCdrsQuery, LoadedCdrsView,
    Problem, Raw, Reply, SnapshotApi,
};
use holdline_control::Control;
use holdline_model::{CdrRange, ClockReading, ClusterId, counted};
use holdline_runtime::{Replica, ReplicaError};
use holdline_storage::backup::{BackupError, BackupMetadata, CdrSelection, OnGap};
use holdline_storage::{CdrReadError, ClockFile, DataDir};
use tokio::sync::mpsc;
use tokio::sync::mpsc::error::TrySendError;
use tokio::time::Instant;
use tracing::Instrument as _;

use super::cdr_upload::{CdrLoader, loadable_losses, unrelated};
use crate::consistency::StaleRead;
use crate::dispatch::Context;
use crate::params;
use crate::pool::Pool;

/// The chunks of a backup, in order. An error ends the stream. A backup is complete only if it ends
/// with its last frame.
type BackupStream = mpsc::Receiver<Result<Bytes, ReplicaError>>;

pub(super) struct Snapshots {
    replica: Replica,
    data_dir: Arc<DataDir>,
    cluster: String,
    backups: Pool,
    loader: CdrLoader,
    /// Held while CDRs are loaded.
    loading: tokio::sync::Mutex<()>,
}

impl SnapshotApi<Context> for Snapshots {
    async fn back_up(
        &self,
        Context { caller, head, .. }: &Context,
        query: BackupQuery,
    ) -> Result<Reply<Raw>, Problem> {
        let selection = self.selection(&query)?;
        let permit = self.backups.take(&caller.holder())?;
        let mut chunks =
            self.start(selection, head.extensions.get::<StaleRead>().is_some()).await?;
        // Read the first chunk before sending the status, so that an immediate failure is reported as
        // a problem.
        let first = chunks.recv().await.unwrap_or_else(|| Ok(Bytes::new()))?;
        tracing::info!(event = "backup.requested", "backup started");
        let rest = stream::unfold(
            (chunks, permit, Instant::now()),
            |(mut chunks, permit, at)| async move {
                tokio::time::sleep_until(at).await;
                let chunk = chunks.recv().await?;
                let bytes = chunk.as_ref().map_or(0, |bytes| bytes.len() as u64);
                if let Err(error) = &chunk {
                    // The 200 has been sent, so aborting the body is the only way to signal the error.
                    tracing::warn!(event = "backup.interrupted", %error, "backup aborted");
                }
                let pause = Duration::from_micros(bytes.saturating_mul(1_000_000) / BYTES_PER_S);
                Some((chunk, (chunks, permit, Instant::now() + pause)))
            },
        );
        let body = Body::from_stream(stream::iter([Ok(first)]).chain(rest));
        Ok(Reply::raw(([(CONTENT_TYPE, "application/octet-stream")], body)))
    }

    async fn get_awaited_cdrs(
        &self,
        _: &Context,
        query: AwaitedQuery,
    ) -> Result<AwaitedCdrsView, Problem> {
        let shared = match query.cluster_id.as_deref().map(cluster_id).transpose()? {
            Some(cluster) => self.replica.state.history_shared_with(cluster).map_err(unrelated)?,
            None => CdrRange::ALL,
        };
        let view = |ranges: Vec<CdrRange>| {
            shared.clip(&ranges).into_iter().map(CdrRangeView::from).collect()
        };
        Ok(AwaitedCdrsView {
            awaited: view(self.replica.raft.cdr_copies().unloaded()),
            lost: view(loadable_losses(&self.replica.state)),
            restored_until: (shared != CdrRange::ALL).then(|| shared.to.to_string()),
        })
    }

    async fn load_cdrs(
        &self,
        Context { caller, .. }: &Context,
        query: LoadCdrsQuery,
        file: Body,
    ) -> Result<LoadedCdrsView, Problem> {
        let cluster = cluster_id(&query.cluster_id)?;
        let _turn = self.loading.try_lock().map_err(|_| {
            Unavailable::problem("this node is already loading CDRs", "wait until that has ended")
        })?;
        let mut loaded = 0;
        let outcome = self.loader.load(cluster, file, &mut loaded).await;
        let cdrs = counted(loaded, "CDR");
        caller.audit([format!("loaded {cdrs} from a backup of the cluster with ID {cluster}")]);
        outcome.map(|()| LoadedCdrsView { loaded })
    }
}

impl Snapshots {
    pub(super) fn new(control: &Control, backups: Pool) -> Self {
        Self {
            replica: control.replica.clone(),
            data_dir: Arc::clone(&control.data_dir),
            cluster: control.node_file.cluster.name.clone(),
            backups,
            loader: CdrLoader::new(control),
            loading: tokio::sync::Mutex::default(),
        }
    }

    fn selection(&self, query: &BackupQuery) -> Result<CdrSelection, Problem> {
        match (query.without_cdrs, &query.from, &query.cluster_id) {
            (false, None, None) => Ok(CdrSelection::All),
            (true, None, None) => Ok(CdrSelection::None),
            (false, Some(from), Some(cluster)) => {
                let cluster = cluster_id(cluster)?;
                self.replica.state.history_shared_with(cluster).map_err(unrelated)?;
                Ok(CdrSelection::Since { cluster, from: params::parse("from", from, "4711.0")? })
            }
            _ => Err(BadRequest::problem(
                "the parameters do not select one kind of backup",
                "use without_cdrs alone, or from together with cluster_id",
            )),
        }
    }

    /// Starts a backup of this node's state. Dropping the stream cancels it.
    ///
    /// A stale backup saves whatever the node has: it needs no cluster time, and omits the CDRs that
    /// the node is still fetching.
    async fn start(
        &self,
        selection: CdrSelection,
        is_stale: bool,
    ) -> Result<BackupStream, ReplicaError> {
        let at = self.time(is_stale).await?;
        let gaps = if is_stale { OnGap::Omit } else { OnGap::Fail };
        let metadata = BackupMetadata {
            cluster: self.cluster.clone(),
            applied_index: self.replica.raft.applied_index().unwrap_or(0),
            unconfirmed_from: None,
            at,
            node: self.replica.node,
            version: env!("CARGO_PKG_VERSION").to_owned(),
            estimated_bytes: 0,
        };
        let (send, chunks) = mpsc::channel(QUEUE);
        let replica = self.replica.clone();
        let backup = async move {
            let mut out = Chunks { send: send.clone(), buffer: Vec::new() };
            let saved =
                replica.run(move |state| state.back_up(metadata, selection, gaps, &mut out));
            let outcome = saved.await;
            let error = match outcome {
                Ok(Ok(records)) => {
                    tracing::info!(event = "backup.completed", records, "backup completed");
                    return;
                }
                Ok(Err(BackupError::MissingCdrs(gap))) => CdrReadError::Missing(gap).into(),
                Ok(Err(BackupError::NoState)) => ReplicaError::NoQuorum,
                Ok(Err(error @ BackupError::BehindEarlierBackup { .. })) => {
                    ReplicaError::BehindBackup(error)
                }
                Ok(Err(error)) => ReplicaError::Unreadable(Box::new(error)),
                Err(error) => error,
            };
            // The client may have disconnected.
            let _ = send.send(Err(error)).await;
        };
        self.replica.tasks.spawn(backup.in_current_span());
        Ok(chunks)
    }

    /// Returns the time of a backup, from which a restored cluster continues.
    async fn time(&self, is_stale: bool) -> Result<ClockReading, ReplicaError> {
        let running = self.replica.clock.is_set().then(|| self.replica.clock.read());
        if !is_stale {
            return running.ok_or(ReplicaError::NoQuorum);
        }
        let clock = match running {
            Some(clock) => clock,
            None => self.saved_clock().await?,
        };
        let raft = self.replica.raft.clone();
        let last_entry = self.replica.run(move |_| raft.applied_time()).await?;
        let last_entry = last_entry.map_err(|error| ReplicaError::Unreadable(Box::new(error)))?;
        Ok(BackupMetadata::stale_time(clock, last_entry))
    }

    /// Returns when the node last ran, which is all that it knows after a restart without a quorum.
    async fn saved_clock(&self) -> Result<ClockReading, ReplicaError> {
        let file = ClockFile::new(self.data_dir.path());
        let saved = self.replica.run(move |_| file.read()).await?;
        let saved = saved.map_err(|error| ReplicaError::Unreadable(Box::new(error)))?;
        saved.map(|saved| saved.reading).ok_or(ReplicaError::NoQuorum)
    }
}

fn cluster_id(text: &str) -> Result<ClusterId, Problem> {
    params::parse("cluster_id", text, "4711")
}

/// A writer that sends its output to the client in chunks, with backpressure.
struct Chunks {
    send: mpsc::Sender<Result<Bytes, ReplicaError>>,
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

/// The rate limit of a backup.
const BYTES_PER_S: u64 = 64 << 20;
