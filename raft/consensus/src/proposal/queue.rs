//! The bounded queue in front of the proposal writer.

use std::hash::{BuildHasher as _, RandomState};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use bytes::Bytes;
use holdline_codec as codec;
use holdline_model::{Command, Reply};
use tokio::sync::{mpsc, watch};
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use crate::leadership::Leadership;
use crate::network::peers::Peers;
use crate::proposal::commit::Decider;
use crate::proposal::early::EarlyCommits;
use crate::proposal::writer::{MAX_WRITES, ProposalWriter};
use crate::proposal::{DecidedProposal, ProposeError, ReplyTo, SubmitError, UnknownOutcome};
use crate::store::is_quick;
use crate::{RaftInstance, clock};

/// Accepts proposals. Clones feed the same writer.
#[derive(Clone, Debug)]
pub(crate) struct Proposals {
    queue: mpsc::Sender<PendingProposal>,
    limit: usize,
    timeout: Duration,
    proposed: ProposalCount,
    /// The ID of the next command. It starts at a random value, so that nodes and restarts differ.
    next_id: Arc<AtomicU64>,
}

/// A proposal that is queued or being written.
#[derive(Debug)]
pub(super) struct PendingProposal {
    /// Identifies the command in all attempts to commit it.
    pub(super) id: u64,
    /// The encoded command.
    pub(super) command: Bytes,
    /// Whether the command comes with the traffic, and may be committed early.
    pub(super) is_traffic: bool,
    /// If set, the command is appended only by this node, while it leads in this term.
    pub(super) term: Option<u64>,
    pub(super) reply_to: ReplyTo,
    pub(super) submitted: Instant,
    pub(super) deadline: Instant,
}

impl Proposals {
    /// Starts the writer. When `cancel` is triggered, it fails all pending proposals with
    /// [`UnknownOutcome::Stopped`] and exits.
    pub(crate) fn start(
        raft: &RaftInstance,
        peers: &Peers,
        leadership: &watch::Receiver<Leadership>,
        early: Arc<EarlyCommits>,
        proposed: ProposalCount,
        tasks: &TaskTracker,
        cancel: &CancellationToken,
    ) -> Self {
        let tuning = peers.tuning();
        let limit = tuning.propose_queue.get();
        let (queue, waiting) = mpsc::channel(limit);
        let decider = Decider::new(raft.clone(), peers.clone(), leadership.clone(), early);
        let stop = cancel.clone();
        let write = move |batch| decider.clone().decide(batch, stop.clone());
        tasks.spawn(ProposalWriter::new(MAX_WRITES).run(waiting, write, cancel.clone()));
        let next_id = Arc::new(AtomicU64::new(RandomState::new().hash_one(peers.node())));
        Self { queue, limit, timeout: tuning.propose_timeout, proposed, next_id }
    }

    /// Queues a command without waiting. Its outcome is sent to `reply_to`.
    ///
    /// # Errors
    /// See [`SubmitError`]. Nothing is sent to `reply_to` in that case.
    pub(crate) fn submit(&self, command: &Command, reply_to: ReplyTo) -> Result<(), SubmitError> {
        self.submit_in(None, command, reply_to)
    }

    fn submit_in(
        &self,
        term: Option<u64>,
        command: &Command,
        reply_to: ReplyTo,
    ) -> Result<(), SubmitError> {
        let encoded = codec::encode_command(command)?.into();
        let submitted = clock::now();
        self.push(PendingProposal {
            id: self.next_id.fetch_add(1, Ordering::Relaxed),
            command: encoded,
            is_traffic: is_quick(command),
            term,
            reply_to,
            submitted,
            deadline: submitted + self.timeout,
        })?;
        self.proposed.one();
        Ok(())
    }

    /// Proposes a command and waits for its reply. Dropping the future does not withdraw the
    /// command.
    pub(crate) async fn propose(&self, command: &Command) -> Result<Reply, ProposeError> {
        self.propose_in(None, command).await
    }

    /// Like [`Self::propose`]. With a `term`, the command is never forwarded to another leader.
    pub(crate) async fn propose_in(
        &self,
        term: Option<u64>,
        command: &Command,
    ) -> Result<Reply, ProposeError> {
        let (to, mut decided) = mpsc::channel(1);
        self.submit_in(term, command, ReplyTo { token: 0, to })?;
        match decided.recv().await {
            Some(DecidedProposal { outcome, .. }) => Ok(outcome?),
            None => Err(UnknownOutcome::Stopped.into()),
        }
    }

    fn push(&self, pending: PendingProposal) -> Result<(), SubmitError> {
        self.queue.try_send(pending).map_err(|rejected| match rejected {
            mpsc::error::TrySendError::Full(_) => {
                holdline_metrics::queue_overflows_total("proposals").increment(1);
                SubmitError::QueueFull { limit: self.limit }
            }
            mpsc::error::TrySendError::Closed(_) => SubmitError::Stopped,
        })
    }
}

impl PendingProposal {
    /// Delivers the outcome to the proposer.
    pub(super) async fn complete(self, outcome: Result<Reply, UnknownOutcome>) {
        let waited = clock::now().saturating_duration_since(self.submitted);
        match &outcome {
            Ok(_) => holdline_metrics::commit_duration_seconds().record(waited),
            Err(_) => holdline_metrics::proposals_undecided_total().increment(1),
        }
        let ReplyTo { token, to } = self.reply_to;
        let sent = to.try_send(DecidedProposal { token, outcome });
        if let Err(mpsc::error::TrySendError::Full(decided)) = sent {
            holdline_metrics::queue_overflows_total("proposal_replies").increment(1);
            // If the proposer has gone away, the command's effect on the state remains.
            let _or_gone = to.send(decided).await;
        }
    }
}

/// Counts the commands that this node has proposed since its last report to the leader. Clones
/// share the counter.
#[derive(Clone, Debug, Default)]
pub(crate) struct ProposalCount(Arc<AtomicU64>);

impl ProposalCount {
    pub(crate) fn one(&self) {
        self.0.fetch_add(1, Ordering::Relaxed);
    }

    pub(crate) fn take(&self) -> u64 {
        self.0.swap(0, Ordering::Relaxed)
    }
}
