//! Writes a checkpoint of the state whenever one is due, and a last one when the node stops.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use holdline_model::NodeId;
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
    pub(crate) fn new(
        state: Arc<StateStore>,
        node: NodeId,
        tuning: &RaftTuning,
        tasks: TaskTracker,
    ) -> Self {
        // Every snapshot writes a checkpoint too, so there is at least one more in between.
        state.set_checkpoint_interval(tuning.snapshot_threshold / 2, interval_percent(node));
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
        self.state.set_checkpoint_interval(1, 100);
    }

    /// Waits until a checkpoint has failed, after which the state accepts no commit. Cancel-safe.
    pub(crate) async fn failed(&self) -> &io::Error {
        self.failure.wait().await
    }
}

/// Returns the length of a node's interval between checkpoints, from 80 to 100% of the longest.
///
/// All nodes apply the same entries. With equal intervals they would flush at the same moment, and no
/// quorum would be fast. 13/21 is close to the golden ratio, which keeps consecutive IDs far apart.
const fn interval_percent(node: NodeId) -> u8 {
    100 - (node.0 % 21 * 13 % 21) as u8
}

#[cfg(test)]
mod tests {
    use holdline_model::GroupId;
    use holdline_storage::{MemoryEngine, SnapshotStore};

    use super::*;

    /// Returns the number of commits after which a node's first checkpoint is due.
    fn commits_until_due(node: u64) -> usize {
        let directory = tempfile::TempDir::new().unwrap();
        let store = SnapshotStore::open(directory.path()).unwrap();
        let engine = Arc::new(MemoryEngine::new());
        let state = Arc::new(StateStore::open(engine, GroupId(0), &store).unwrap());
        let tuning = RaftTuning { snapshot_threshold: 200, ..RaftTuning::default() };
        Checkpoints::new(Arc::clone(&state), NodeId(node), &tuning, TaskTracker::new());
        let commit = || (!state.is_checkpoint_due()).then(|| state.batch().commit(b"x").unwrap());
        std::iter::from_fn(commit).count()
    }

    #[test]
    fn nodes_that_apply_the_same_entries_are_due_at_different_times() {
        for first in [1, 2, 19, 1_000, u64::MAX - 2] {
            let mut due = [0, 1, 2].map(|offset| commits_until_due(first + offset));
            due.sort_unstable();
            assert!(due.array_windows().all(|[one, next]| one + 5 <= *next), "{first}: {due:?}");
            assert!(due.iter().all(|commits| (80..=100).contains(commits)), "{first}: {due:?}");
        }
    }
}
