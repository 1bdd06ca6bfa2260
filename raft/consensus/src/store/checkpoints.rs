//! Writes a checkpoint of the state whenever one is due, and a last one when the node stops.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use holdline_storage::StateStore;
use holdline_storage::tables::CHECKPOINT_DUE_BYTES;
use tokio::sync::SetOnce;
use tokio_util::task::TaskTracker;

use crate::store::snapshot::Snapshots;
use crate::{RaftTuning, clock, offload};

/// How often to check whether a checkpoint is due. Apply is not the only writer, so it is polled.
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// The disk space that a checkpoint needs beyond the log's headroom. It covers one that is due.
const MIN_FREE_BYTES: u64 = CHECKPOINT_DUE_BYTES as u64;

/// The checkpoints of this node's state. Clones share state.
#[derive(Clone, Debug)]
pub(crate) struct Checkpoints {
    state: Arc<StateStore>,
    tasks: TaskTracker,
    failure: Arc<SetOnce<io::Error>>,
}

impl Checkpoints {
    pub(crate) fn new(state: Arc<StateStore>, tuning: &RaftTuning, tasks: TaskTracker) -> Self {
        // Every snapshot writes a checkpoint too, so there is at least one more in between.
        state.set_checkpoint_interval(tuning.snapshot_threshold / 2);
        Self { state, tasks, failure: Arc::new(SetOnce::new()) }
    }

    /// Writes the checkpoints that are due, until one fails. On a full disk they wait until they are
    /// overdue, because the log needs the remaining space to end and bill the active calls.
    pub(crate) async fn run(self, snapshots: Snapshots) {
        while !self.failure.initialized() {
            tokio::time::sleep(POLL_INTERVAL).await;
            if self.state.is_checkpoint_due() && snapshots.has_free_space(MIN_FREE_BYTES).await {
                self.write().await;
            }
        }
    }

    /// Writes a checkpoint and waits until it is durable. See [`Checkpoints::failed`] for errors.
    pub(crate) async fn write(&self) {
        let began = clock::now();
        let state = Arc::clone(&self.state);
        let flush = move || state.flush().map_err(io::Error::other);
        match offload(&self.tasks, flush).await.map_err(io::Error::other).flatten() {
            Ok(()) => tracing::debug!(
                event = "state.checkpoint",
                duration_ms = crate::millis::whole(clock::now() - began),
                "wrote a checkpoint"
            ),
            // The first error is the cause of any later ones.
            Err(error) => drop(self.failure.set(error)),
        }
    }

    /// Makes a checkpoint due after every commit.
    #[cfg(test)]
    pub(crate) fn make_due(&self) {
        self.state.set_checkpoint_interval(1);
    }

    /// Waits until a checkpoint has failed, after which the state accepts no commit. Cancel-safe.
    pub(crate) async fn failed(&self) -> &io::Error {
        self.failure.wait().await
    }
}
