//! This node's replica of the cluster's state, as every task but the shards uses it: they read
//! it off the async threads, and change it by committing commands.
//!
//! Every node has all of the state, so every node can serve every request. A read may lag behind the
//! leader unless [`Replica::linearize`] precedes it.
//!
//! Invariant: all methods are cancel-safe. A canceled commit is either proposed in full or not at all.

mod cdrs;
mod error;
mod progress;

use std::time::Duration;

use holdline_cluster::forward::Forwarder;
use holdline_model::{Command, Keyed, NodeId, TrunkRegistration};
use holdline_raft::{RaftHandle, low_priority, offload};
use holdline_storage::StateReader;
use tokio_util::task::TaskTracker;

use crate::NodeRuntime;
use crate::clock::Clock;

pub use cdrs::SearchCdrs;
pub use error::ReplicaError;

pub use progress::{Progress, ProgressStep};

/// Reads the replicated state and commits commands. Clones are cheap.
#[derive(Clone, Debug)]
pub struct Replica {
    /// The node that has this replica.
    pub node: NodeId,
    pub raft: RaftHandle,
    /// Only what it keeps in memory may be read directly. Everything else needs [`Self::read`].
    pub state: StateReader,
    pub clock: Clock,
    pub tasks: TaskTracker,
    pub progress: Progress,
    forwarder: Forwarder,
}

/// One page of a list.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Page<T, C> {
    pub items: Vec<T>,
    /// The cursor for the next page; `None` at the end of the list.
    pub next: Option<C>,
}

impl Replica {
    #[must_use]
    pub fn new(runtime: &NodeRuntime, raft: RaftHandle, forwarder: Forwarder) -> Self {
        Self {
            node: runtime.config.node.id,
            state: raft.state(),
            progress: Progress::default(),
            raft,
            clock: runtime.clock.clone(),
            tasks: runtime.tasks.clone(),
            forwarder,
        }
    }

    /// Reads the state on a blocking thread.
    pub async fn read<T: Send + 'static, E: Into<ReplicaError> + Send + 'static>(
        &self,
        read: impl FnOnce(&StateReader) -> Result<T, E> + Send + 'static,
    ) -> Result<T, ReplicaError> {
        self.run(read).await?.map_err(Into::into)
    }

    /// Like [`Self::read`], for work that cannot fail or has an error type of its own.
    pub async fn run<T: Send + 'static>(
        &self,
        work: impl FnOnce(&StateReader) -> T + Send + 'static,
    ) -> Result<T, ReplicaError> {
        let state = self.state.clone();
        offload(&self.tasks, move || work(&state)).await.map_err(|_| ReplicaError::Stopping)
    }

    /// Like [`Self::run`], for work that takes seconds and must leave the processor to calls.
    pub async fn run_low_priority<T: Send + 'static>(
        &self,
        work: impl FnOnce(&StateReader) -> T + Send + 'static,
    ) -> Result<T, ReplicaError> {
        let state = self.state.clone();
        low_priority(&self.tasks, move || work(&state)).await.map_err(|_| ReplicaError::Stopping)
    }

    /// Returns the only record of a type, such as the alarm table, or its default if none is stored.
    pub async fn singleton<T: Keyed + Default + Send + 'static>(&self) -> Result<T, ReplicaError> {
        Ok(self.read(|state| state.keyed::<T>(&[])).await?.unwrap_or_default())
    }

    /// Returns the cluster's registrations with carriers, which are few enough to be read directly.
    pub fn trunk_registrations(&self) -> Option<Vec<TrunkRegistration>> {
        let records = self.state.scan_keyed(&[], usize::MAX).ok()?;
        Some(records.into_iter().map(|(_, record)| record).collect())
    }

    /// Waits, with a timeout, until this node has applied everything committed before the call.
    pub async fn linearize(&self) -> Result<(), ReplicaError> {
        self.raft.linearize(LINEARIZE_TIMEOUT).await.map_err(ReplicaError::NotCurrent)
    }

    /// Like [`Self::linearize`], as a read barrier of the calls, which is counted. Returns false on failure or
    /// timeout.
    pub async fn catch_up(&self, within: Duration) -> bool {
        let is_current = self.raft.linearize(within).await.is_ok();
        let outcome = if is_current { "ok" } else { "failed" };
        holdline_metrics::read_barriers_total(outcome).increment(1);
        is_current
    }

    /// Commits a command and returns its log index. Waits up to a second for this node to apply it,
    /// so that a client reads its own writes.
    pub async fn committed(&self, command: &Command) -> Result<u64, ReplicaError> {
        let index = self.commit(command).await?;
        self.wait_for_apply(index).await;
        Ok(index)
    }

    /// Commits a command and returns its log index. This node may not have applied it yet.
    pub async fn commit(&self, command: &Command) -> Result<u64, ReplicaError> {
        Ok(self.raft.propose(command).await?.entry().ok_or(ReplicaError::NoQuorum)??)
    }

    /// Commits a command. Returns whether it was decided, also if apply has rejected it. It may be proposed again
    /// otherwise.
    pub async fn decide(&self, command: &Command) -> bool {
        self.raft.propose(command).await.is_ok()
    }

    /// Waits up to a second for this node to apply the entry at `index`.
    pub async fn wait_for_apply(&self, index: u64) {
        self.raft.wait_for_apply(index, APPLY_TIMEOUT).await;
    }
}

/// Longer than an election, and shorter than a client's timeout.
const LINEARIZE_TIMEOUT: Duration = Duration::from_secs(2);

/// How long a write waits for this node to apply it.
const APPLY_TIMEOUT: Duration = Duration::from_secs(1);
