//! Commits large changes, such as rate decks and number tables, in throttled chunks.

use std::time::Duration;

use holdline_model::Command;
use holdline_runtime::{Replica, ReplicaError};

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

/// Commits the chunks of one large change. It pauses between them while others use the log.
#[derive(Debug)]
pub struct Stager<'a> {
    replica: &'a Replica,
    pace: Pace,
}

impl<'a> Stager<'a> {
    #[must_use]
    pub fn new(replica: &'a Replica) -> Self {
        Self { replica, pace: Pace::default() }
    }

    /// Commits chunk `index` of `count`, and reports the progress.
    ///
    /// It does not wait for this node to apply the chunk. A follower outside the quorum receives entries
    /// late on purpose, so that wait says nothing about the cluster's load.
    pub async fn commit(
        &mut self,
        index: usize,
        count: usize,
        command: &Command,
    ) -> Result<(), ReplicaError> {
        self.replica.progress.set("replicating", index, count);
        if let Some(pause) = self.pace.pause {
            tokio::time::sleep(pause).await;
        }
        let began = self.replica.clock.monotonic();
        let entry = commit_with_retry(self.replica, command).await?;
        self.pace.record(entry, self.replica.clock.monotonic().saturating_duration_since(began));
        Ok(())
    }
}

#[derive(Debug, Default)]
struct Pace {
    /// The log index of the previous chunk.
    previous: Option<u64>,
    /// The pause before the next chunk.
    pause: Option<Duration>,
}

impl Pace {
    fn record(&mut self, entry: u64, took: Duration) {
        let is_alone = self.previous.replace(entry).is_some_and(|previous| entry == previous + 1);
        self.pause = (!is_alone).then(|| (took * PAUSE_PER_COMMIT).clamp(MIN_PAUSE, MAX_PAUSE));
    }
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

/// The pause after a chunk, as a multiple of the time that its commit took.
const PAUSE_PER_COMMIT: u32 = 3;
const MIN_PAUSE: Duration = Duration::from_millis(10);
const MAX_PAUSE: Duration = Duration::from_millis(200);

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_change_pauses_only_while_others_use_the_log() {
        let mut pace = Pace::default();
        let pauses = [(7, 1), (8, 1), (10, 5), (11, 5), (20, 900)].map(|(entry, ms)| {
            pace.record(entry, Duration::from_millis(ms));
            pace.pause.map(|pause| pause.as_millis())
        });
        assert_eq!(pauses, [Some(10), None, Some(15), None, Some(200)]);
    }
}
