//! Builds, receives and installs snapshots. A snapshot is built from a checkpoint of the state
//! while apply continues, but installing one pauses apply.

use std::io;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Weak};
use std::time::Duration;

use holdline_model::{GroupId, NodeId};
use holdline_storage::{SnapshotError, SnapshotFile, SnapshotReceiver, SnapshotStore, StateStore};
use openraft::RaftSnapshotBuilder;
use tokio::sync::{Mutex, OwnedMutexGuard};
use tokio_util::task::TaskTracker;

use crate::store::mark::from_bytes;
use crate::types::{LogId, Snapshot, SnapshotData, SnapshotMeta, StoredMembership, TypeConfig};
use crate::{low_priority, offload};

/// The snapshots of this node's group. Clones share one lock, because only one task at a time may
/// build, receive or install a snapshot in the directory.
#[derive(Clone, Debug)]
pub(crate) struct Snapshots {
    store: SnapshotStore,
    group: GroupId,
    exclusive: Arc<Mutex<()>>,
    /// The newest snapshot, fully verified when it was built or first read.
    newest: Arc<parking_lot::Mutex<Option<SnapshotFile>>>,
    /// The data of the last interrupted transfer.
    partial: Arc<parking_lot::Mutex<Option<PartialSnapshot>>>,
    /// The last snapshot that was received whole, until a newer one replaces its file. The sender
    /// offers it again if the response was lost.
    complete: Arc<parking_lot::Mutex<Option<(SnapshotIdentity, SnapshotFile)>>>,
    /// The outgoing transfers. An entry is alive while its transfer runs.
    sending: Arc<parking_lot::Mutex<Vec<Weak<NodeId>>>>,
    /// The additional disk space that a postponed snapshot needs, or 0 if none is postponed.
    missing_bytes: Arc<AtomicU64>,
    pub(super) tasks: TaskTracker,
}

/// A snapshot that is being received, with the lock that permits it.
#[derive(Debug)]
pub(crate) struct SnapshotReception {
    pub(crate) receiver: SnapshotReceiver,
    pub(crate) exclusive: OwnedMutexGuard<()>,
}

/// Identifies a snapshot by its last entry and its size.
type SnapshotIdentity = (Option<LogId>, u64);

/// The data received before a transfer was interrupted.
#[derive(Debug)]
struct PartialSnapshot {
    which: SnapshotIdentity,
    receiver: SnapshotReceiver,
}

/// An incoming snapshot. If it is dropped before completion, the received data is kept for the next
/// attempt.
#[derive(Debug)]
pub(crate) struct ArrivingSnapshot {
    which: SnapshotIdentity,
    receiving: Option<SnapshotReception>,
    partial: Arc<parking_lot::Mutex<Option<PartialSnapshot>>>,
}

impl ArrivingSnapshot {
    pub(crate) fn take(&mut self) -> Option<SnapshotReception> {
        self.receiving.take()
    }

    /// Appends a chunk, and blocks. An error discards the received data.
    pub(crate) fn write(mut self, chunk: &[u8]) -> Result<Self, SnapshotError> {
        if let Some(mut receiving) = self.take() {
            receiving.receiver.write(receiving.receiver.received(), chunk)?;
            self.receiving = Some(receiving);
        }
        Ok(self)
    }
}

impl Drop for ArrivingSnapshot {
    fn drop(&mut self) {
        let Some(SnapshotReception { receiver, exclusive }) = self.receiving.take() else { return };
        let mut partial = self.partial.lock();
        *partial = Some(PartialSnapshot { which: self.which, receiver });
        drop(exclusive);
    }
}

impl Snapshots {
    pub(crate) fn new(store: SnapshotStore, group: GroupId, tasks: TaskTracker) -> Self {
        let (exclusive, newest, partial, complete, sending, missing_bytes) = Default::default();
        Self { store, group, exclusive, newest, partial, complete, sending, missing_bytes, tasks }
    }

    /// Records that a snapshot is being sent to `node`, until the result is dropped.
    pub(crate) fn begin_sending(&self, node: NodeId) -> Arc<NodeId> {
        let transfer = Arc::new(node);
        let mut sending = self.sending.lock();
        sending.retain(|other| other.strong_count() > 0);
        sending.push(Arc::downgrade(&transfer));
        transfer
    }

    /// Returns whether `node` is receiving or installing a snapshot from this node.
    pub(crate) fn is_sending_to(&self, node: NodeId) -> bool {
        self.sending.lock().iter().filter_map(Weak::upgrade).any(|to| *to == node)
    }

    /// Returns how many bytes of this snapshot were received in an earlier attempt. Waits for the
    /// lock, because that attempt may not have ended yet.
    pub(crate) async fn received_bytes(&self, last: Option<LogId>, bytes: u64) -> u64 {
        let _guard = self.exclusive.lock().await;
        if self.received(last, bytes).is_some() {
            return bytes;
        }
        let partial = self.partial.lock();
        let same = partial.as_ref().filter(|partial| partial.which == (last, bytes));
        same.map_or(0, |partial| partial.receiver.received())
    }

    /// Returns this snapshot if it has been received whole.
    pub(crate) fn received(&self, last: Option<LogId>, bytes: u64) -> Option<SnapshotFile> {
        let complete = self.complete.lock();
        complete.as_ref().filter(|(which, _)| *which == (last, bytes)).map(|(_, file)| file.clone())
    }

    /// Verifies and keeps a snapshot whose last byte has arrived, even if the future is dropped.
    pub(crate) async fn finish(
        &self,
        last: Option<LogId>,
        reception: SnapshotReception,
    ) -> io::Result<SnapshotFile> {
        let complete = Arc::clone(&self.complete);
        self.blocking(move |_, _| {
            let SnapshotReception { receiver, exclusive: _held } = reception;
            let which = (last, receiver.received());
            receiver.finish().inspect(|file| *complete.lock() = Some((which, file.clone())))
        })
        .await
    }

    /// Waits for the lock, and starts or resumes receiving a snapshot. Partial data of any other
    /// snapshot is discarded.
    pub(crate) async fn receive(
        &self,
        last: Option<LogId>,
        bytes: u64,
        from: u64,
    ) -> io::Result<ArrivingSnapshot> {
        let exclusive = Arc::clone(&self.exclusive).lock_owned().await;
        let which = (last, bytes);
        let partial = self.partial.lock().take();
        let partial =
            partial.filter(|partial| partial.which == which && partial.receiver.received() == from);
        let receiver = match partial {
            Some(partial) => {
                tracing::info!(
                    event = "snapshot.resumed",
                    from,
                    bytes,
                    "resuming an interrupted snapshot transfer"
                );
                partial.receiver
            }
            None if from > 0 => {
                return Err(io::Error::other(
                    "the partially received snapshot is gone: restart the transfer",
                ));
            }
            None => self.blocking(|store, group| store.receive(group)).await?,
        };
        let partial = Arc::clone(&self.partial);
        Ok(ArrivingSnapshot {
            which,
            receiving: Some(SnapshotReception { receiver, exclusive }),
            partial,
        })
    }

    /// Returns the newest snapshot. It is verified only once, because openraft requests it on every
    /// attempt to reach a node and applies no entries meanwhile.
    pub(super) async fn current(&self) -> io::Result<Option<Snapshot>> {
        if let Some(known) = self.newest.lock().clone() {
            return snapshot(known).map(Some);
        }
        let found = self.blocking(|store, group| store.newest(group)).await?;
        self.newest.lock().clone_from(&found);
        found.map(snapshot).transpose()
    }

    /// Forgets the cached snapshot, so that it is verified again before it is next sent.
    pub(crate) fn invalidate(&self) {
        *self.newest.lock() = None;
    }

    /// Returns whether a corrupt snapshot was skipped.
    pub(super) fn has_corrupt_snapshot(&self) -> bool {
        self.store.has_corrupt_snapshot()
    }

    /// Returns whether the disk has `bytes` free beyond the headroom for the log.
    pub(crate) async fn has_free_space(&self, bytes: u64) -> bool {
        self.blocking(move |store, _| store.check_free_space(bytes)).await.is_ok()
    }

    /// Returns whether the disk is less than `percent` full, and has the headroom for the log.
    pub(crate) async fn is_disk_below(&self, percent: u64) -> bool {
        let usage = self.blocking(|store, _| store.check_free_space(1).and(store.disk_usage()));
        usage.await.is_ok_and(|usage| usage.used_percent() < percent)
    }

    pub(crate) async fn has_space_to_compact(&self, bytes: u64) -> bool {
        self.blocking(|store, _| store.compaction_budget()).await.is_ok_and(|most| bytes <= most)
    }

    pub(crate) fn missing_bytes(&self) -> u64 {
        self.missing_bytes.load(Ordering::Relaxed)
    }

    /// Builds a snapshot, waiting for disk space if necessary. The log grows meanwhile, but nothing
    /// else is blocked.
    pub(super) async fn build(&self, state: &Arc<StateStore>) -> io::Result<Snapshot> {
        loop {
            let error = match self.build_now(state).await {
                Err(error) if is_out_of_space(&error) => error,
                built => {
                    self.missing_bytes.store(0, Ordering::Relaxed);
                    return built;
                }
            };
            let last = self.newest.lock().as_ref().map_or(0, SnapshotFile::bytes);
            let missing = self.blocking(move |store, _| store.missing_bytes(last)).await;
            let missing_bytes = missing.unwrap_or(last).max(1);
            self.missing_bytes.store(missing_bytes, Ordering::Relaxed);
            tracing::error!(
                event = "snapshot.no_space", %error, missing_bytes,
                "not enough disk space for a snapshot, so the Raft log keeps growing: free up disk space"
            );
            tokio::time::sleep(RETRY_DELAY).await;
        }
    }

    /// Builds a snapshot now, or returns `None` if there is not enough disk space.
    pub(super) async fn build_if_space(
        &self,
        state: &Arc<StateStore>,
    ) -> io::Result<Option<Snapshot>> {
        match self.build_now(state).await {
            Err(error) if is_out_of_space(&error) => Ok(None),
            built => built.map(Some),
        }
    }

    async fn build_now(&self, state: &Arc<StateStore>) -> io::Result<Snapshot> {
        let _guard = self.exclusive.lock().await;
        if state.applied().is_none() {
            return Ok(Snapshot {
                meta: SnapshotMeta::default(),
                snapshot: SnapshotData { file: None },
            });
        }
        // A checkpoint briefly excludes apply, so it must not run at a low priority.
        let current = Arc::clone(state);
        self.blocking(move |_, _| current.write_out()).await?;
        let current = Arc::clone(state);
        let store = self.store.clone();
        let written = low_priority(&self.tasks, move || current.write_snapshot(&store)).await?;
        let written = written.map_err(io::Error::other)?;
        let current = Arc::clone(state);
        let file = self.blocking(move |_, _| current.publish_snapshot(written)).await?;
        *self.newest.lock() = Some(file.clone());
        *self.complete.lock() = None;
        tracing::info!(
            event = "snapshot.built",
            bytes = file.bytes(),
            records = file.records(),
            "built a snapshot"
        );
        snapshot(file)
    }

    pub(super) async fn install(
        &self,
        state: &Arc<StateStore>,
        snapshot: SnapshotData,
    ) -> io::Result<()> {
        let Some(file) = snapshot.file else {
            return Err(io::Error::new(io::ErrorKind::InvalidInput, "the snapshot is empty"));
        };
        let _guard = self.exclusive.lock().await;
        let state = Arc::clone(state);
        tracing::info!(
            event = "snapshot.installed",
            bytes = file.bytes(),
            records = file.records(),
            "installing a snapshot"
        );
        self.invalidate();
        let store = self.store.clone();
        let group = self.group;
        let install = move || {
            let own = file.path().parent() == Some(store.dir());
            let file = if own { file } else { adopt(&store, group, &file)? };
            state.install_snapshot(&store, &file)
        };
        low_priority(&self.tasks, install).await?.map_err(io::Error::other)
    }

    /// Runs blocking disk work on a blocking thread.
    pub(crate) async fn blocking<
        T: Send + 'static,
        E: std::error::Error + Send + Sync + 'static,
    >(
        &self,
        run: impl FnOnce(&SnapshotStore, GroupId) -> Result<T, E> + Send + 'static,
    ) -> io::Result<T> {
        let store = self.store.clone();
        let group = self.group;
        let done = offload(&self.tasks, move || run(&store, group)).await;
        done.map_err(io::Error::other)?.map_err(io::Error::other)
    }
}

/// Copies a snapshot from another node's directory into ours. Only openraft's test suite needs
/// this; a snapshot from the network is received in the right directory.
fn adopt(
    store: &SnapshotStore,
    group: GroupId,
    file: &SnapshotFile,
) -> Result<SnapshotFile, SnapshotError> {
    const CHUNK: usize = 1 << 20;
    let mut receiver = store.receive(group)?;
    loop {
        let offset = receiver.received();
        let chunk = file.read_chunk(offset, CHUNK)?;
        if chunk.is_empty() {
            return receiver.finish();
        }
        receiver.write(offset, &chunk)?;
    }
}

/// Builds one snapshot.
#[derive(Debug)]
pub(crate) struct SnapshotBuilder {
    state: Arc<StateStore>,
    snapshots: Snapshots,
}

impl SnapshotBuilder {
    pub(super) fn new(state: &Arc<StateStore>, snapshots: &Snapshots) -> Self {
        Self { state: Arc::clone(state), snapshots: snapshots.clone() }
    }
}

impl RaftSnapshotBuilder<TypeConfig> for SnapshotBuilder {
    type SnapshotData = SnapshotData;

    async fn build_snapshot(&mut self) -> io::Result<Snapshot> {
        self.snapshots.build(&self.state).await
    }
}

/// Converts a snapshot file to openraft's type, taking the metadata from the file header.
fn snapshot(file: SnapshotFile) -> io::Result<Snapshot> {
    let header = file.header();
    let last_membership = match header.membership.is_empty() {
        true => StoredMembership::default(),
        false => from_bytes(&header.membership)?,
    };
    let meta = SnapshotMeta { last_log_id: Some(from_bytes(&header.applied)?), last_membership };
    Ok(Snapshot { meta, snapshot: SnapshotData { file: Some(file) } })
}

/// Returns whether the error was caused by a lack of disk space.
fn is_out_of_space(error: &io::Error) -> bool {
    let inner = error.get_ref().and_then(|inner| inner.downcast_ref::<SnapshotError>());
    inner.is_some_and(SnapshotError::is_out_of_space)
}

/// The delay before retrying a snapshot that did not fit on the disk.
const RETRY_DELAY: Duration = Duration::from_secs(5);
