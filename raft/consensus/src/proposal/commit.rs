//! Commits one batch of proposals, retrying across leader changes.

use std::sync::Arc;
use std::time::Duration;

use holdline_model::{NodeAddress, NodeId, Reply};
use tokio::sync::watch;
use tokio::time::timeout;
use tokio_util::sync::CancellationToken;

use crate::RaftInstance;
use crate::clock;
use crate::leadership::{Leadership, RaftObserver};
use crate::network::peers::Peers;
use crate::proposal::early::EarlyCommits;
use crate::proposal::queue::PendingProposal;
use crate::proposal::{UnknownOutcome, local, to_leader};
use crate::types::CommandBatch;
use crate::wire::ProposerWait;

/// Commits batches. Each batch uses its own clone.
#[derive(Clone)]
pub(super) struct Decider {
    raft: RaftInstance,
    observer: RaftObserver,
    peers: Peers,
    leadership: watch::Receiver<Leadership>,
    early: Arc<EarlyCommits>,
}

/// The leader that one attempt is sent to.
struct Destination {
    term: u64,
    leader: Option<(NodeId, NodeAddress)>,
    is_me: bool,
}

/// The result of one attempt to commit a batch.
pub(super) enum CommitAttempt {
    /// One reply for each command. `None` or a missing element means that the command must be
    /// retried.
    Decided(Vec<Option<Reply>>),
    /// The batch was too old when it was committed at `index`, so this attempt had no effect.
    Expired { index: u64 },
    /// No leader was known, so nothing was sent.
    NoLeader,
    /// The outcome is unknown. Retry after a pause or a leader change.
    Unknown,
    /// The leader has synced the batch, but this node has not applied it in time. Retry at once.
    Late,
    /// This node's Raft has stopped.
    Stopped,
}

/// The delay before a retry, unless leadership changes first.
const RETRY_PAUSE: Duration = Duration::from_millis(20);

impl Decider {
    pub(super) fn new(
        raft: RaftInstance,
        peers: Peers,
        leadership: watch::Receiver<Leadership>,
        early: Arc<EarlyCommits>,
    ) -> Self {
        Self { observer: RaftObserver::new(&raft), raft, peers, leadership, early }
    }

    /// Retries until every proposal in the batch has a reply or has timed out.
    pub(super) async fn decide(
        mut self,
        mut batch: Vec<PendingProposal>,
        cancel: CancellationToken,
    ) {
        // The proposer of an expired proposal has either retried it or no longer needs it.
        batch = drop_overdue(batch).await;
        // Apply recognizes copies only if they carry the same `seen`, so it must not change once an
        // attempt may have taken effect.
        let mut seen = 0;
        let mut in_doubt = false;
        while !batch.is_empty() {
            let to = self.destination();
            batch = drop_deposed(batch, to.is_me.then_some(to.term)).await;
            if batch.is_empty() {
                return;
            }
            if !in_doubt {
                seen = self.observer.committed().unwrap_or(0).max(seen);
            }
            let attempt = tokio::select! {
                biased;
                attempt = self.attempt(to, seen, &batch, in_doubt) => attempt,
                () = cancel.cancelled() => CommitAttempt::Stopped,
            };
            let is_late = matches!(attempt, CommitAttempt::Late);
            in_doubt |=
                is_late || matches!(attempt, CommitAttempt::Decided(_) | CommitAttempt::Unknown);
            batch = match attempt {
                CommitAttempt::Expired { .. } if in_doubt => {
                    give_up(batch, |_| Some(UnknownOutcome::Expired)).await
                }
                // This node lags behind the log.
                CommitAttempt::Expired { index } => {
                    seen = index;
                    batch
                }
                CommitAttempt::Decided(replies) => complete(batch, replies).await,
                CommitAttempt::NoLeader | CommitAttempt::Unknown | CommitAttempt::Late => batch,
                CommitAttempt::Stopped => give_up(batch, |_| Some(UnknownOutcome::Stopped)).await,
            };
            batch = drop_overdue(batch).await;
            if batch.is_empty() {
                return;
            }
            // Retry as soon as leadership changes, or after the delay. Once it is no longer followed,
            // every wait for it ends at once.
            if !is_late && let Ok(Err(_)) = timeout(RETRY_PAUSE, self.leadership.changed()).await {
                batch = give_up(batch, |_| Some(UnknownOutcome::Stopped)).await;
            }
        }
    }

    fn destination(&mut self) -> Destination {
        let seen = self.leadership.borrow_and_update();
        Destination { term: seen.term, leader: seen.leader.clone(), is_me: seen.is_me }
    }

    async fn attempt(
        &mut self,
        Destination { term, leader, is_me }: Destination,
        seen: u64,
        batch: &[PendingProposal],
        in_doubt: bool,
    ) -> CommitAttempt {
        let waits_for = match batch.iter().all(|pending| pending.is_traffic) {
            true if in_doubt => ProposerWait::Replies,
            true => ProposerWait::LeaderSync,
            false => ProposerWait::OwnApply,
        };
        let now = clock::now();
        let limit = batch.iter().map(|pending| pending.deadline).max();
        let limit = limit.map_or(Duration::ZERO, |at| at.saturating_duration_since(now));
        let commands =
            batch.iter().map(|proposal| (proposal.id, proposal.command.clone())).collect();
        let batch = CommandBatch { seen, commands, ..CommandBatch::default() };
        let mut watch = self.leadership.clone();
        // Stop waiting for the old leader as soon as the term or the leader changes.
        let moved = watch.wait_for(|seen| seen.term != term || seen.leader != leader);
        let unknown = || {
            if leader.is_some() || is_me { CommitAttempt::Unknown } else { CommitAttempt::NoLeader }
        };
        let tried = async {
            match &leader {
                _ if is_me => local::write(&self.raft, &self.peers, batch, limit).await,
                Some((node, address)) => {
                    to_leader::send(
                        &self.peers,
                        &self.early,
                        *node,
                        address,
                        limit,
                        batch,
                        waits_for,
                    )
                    .await
                }
                None => {
                    tokio::time::sleep(limit).await;
                    unknown()
                }
            }
        };
        tokio::select! {
            biased;
            attempt = tried => attempt,
            _ = moved => unknown(),
        }
    }
}

/// Fails the proposals whose deadline has passed, and returns the others in order.
async fn drop_overdue(batch: Vec<PendingProposal>) -> Vec<PendingProposal> {
    let now = clock::now();
    if batch.iter().all(|pending| pending.deadline > now) {
        return batch;
    }
    give_up(batch, |pending| {
        let after = now.saturating_duration_since(pending.submitted);
        (pending.deadline <= now).then_some(UnknownOutcome::TimedOut { after })
    })
    .await
}

/// Fails the proposals that are bound to a term other than `led`, in which this node is the leader.
async fn drop_deposed(batch: Vec<PendingProposal>, led: Option<u64>) -> Vec<PendingProposal> {
    let is_deposed = |pending: &PendingProposal| pending.term.is_some() && pending.term != led;
    if !batch.iter().any(is_deposed) {
        return batch;
    }
    give_up(batch, |pending| is_deposed(pending).then_some(UnknownOutcome::Deposed)).await
}

/// Delivers the available replies, and returns the remaining proposals in order.
async fn complete(
    batch: Vec<PendingProposal>,
    replies: Vec<Option<Reply>>,
) -> Vec<PendingProposal> {
    let mut replies = replies.into_iter();
    let mut rest = Vec::new();
    for pending in batch {
        match replies.next().flatten() {
            Some(reply) => pending.complete(Ok(reply)).await,
            None => rest.push(pending),
        }
    }
    rest
}

/// Fails the proposals for which `why` returns an error, and returns the others in order.
async fn give_up(
    batch: Vec<PendingProposal>,
    why: impl Fn(&PendingProposal) -> Option<UnknownOutcome>,
) -> Vec<PendingProposal> {
    let mut rest = Vec::new();
    for pending in batch {
        match why(&pending) {
            Some(why) => pending.complete(Err(why)).await,
            None => rest.push(pending),
        }
    }
    rest
}
