//! Commits large changes, such as rate decks and number tables, in throttled chunks.

use std::time::Duration;

use holdline_model::Command;
use holdline_replica::{Replica, ReplicaError};

/// Discards what a change has staged, also if its request is abandoned. The command must have no effect on
/// a change that has been committed.
#[derive(Debug)]
pub struct DiscardOnDrop(Replica, Option<Command>);

impl DiscardOnDrop {
    #[must_use]
    pub fn new(replica: &Replica, discard: Command) -> Self {
        Self(replica.clone(), Some(discard))
    }

    /// Tells it that nothing is left to discard.
    pub fn disarm(&mut self) {
        self.1 = None;
    }
}

impl Drop for DiscardOnDrop {
    fn drop(&mut self) {
        if let Some(discard) = self.1.take() {
            let raft = self.0.raft.clone();
            // If this fails, the leader discards it later.
            self.0.tasks.spawn(async move { raft.propose(&discard).await.ok() });
        }
    }
}

/// Commits one chunk of a large change, and returns how long to pause before the next one.
///
/// It does not wait for this node to apply the chunk. A follower outside the quorum receives entries
/// late on purpose, so that wait says nothing about the cluster's load.
pub async fn stage_chunk(replica: &Replica, command: &Command) -> Result<Duration, ReplicaError> {
    let began = replica.clock.monotonic();
    commit_with_retry(replica, command).await?;
    let took = replica.clock.monotonic().saturating_duration_since(began);
    Ok((took * PAUSE_PER_COMMIT).clamp(MIN_PAUSE, MAX_PAUSE))
}

/// Commits an idempotent command, and waits up to a second for this node to apply it.
pub async fn commit_idempotent(replica: &Replica, command: &Command) -> Result<(), ReplicaError> {
    replica.wait_for_apply(commit_with_retry(replica, command).await?).await;
    Ok(())
}

/// Returns the command's log index. Retries once if the outcome is unknown, so that staging survives
/// a leader change.
async fn commit_with_retry(replica: &Replica, command: &Command) -> Result<u64, ReplicaError> {
    match replica.commit(command).await {
        Err(ReplicaError::Undecided) => replica.commit(command).await,
        outcome => outcome,
    }
}

/// The pause after each chunk, as a multiple of the time that its commit took.
const PAUSE_PER_COMMIT: u32 = 3;
const MIN_PAUSE: Duration = Duration::from_millis(10);
const MAX_PAUSE: Duration = Duration::from_millis(200);
