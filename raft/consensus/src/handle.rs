//! What the rest of the node has of Raft: proposing, the lease, who leads, who is silent.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use holdline_model::{Command, Millis, NodeId, Reply, Sweep};
use holdline_storage::StateReader;
use tokio::sync::watch;

use crate::RaftInstance;
use crate::clock;
use crate::join::{Dismissal, Participation, StoreMemory};
use crate::leadership::{Leadership, RaftObserver, quorum_age};
use crate::lease::{Contacts, FailureDetector, Lease, Liveness};
use crate::network::peers::Peers;
use crate::options::WallClock;
use crate::proposal::{Proposals, ProposeError, ReplyTo, SubmitError};
use crate::read::Freshness;
use crate::round_trips::RoundTrips;
use crate::status::RaftStatus;

/// A running Raft node. Clones are the same one.
#[derive(Clone, Debug)]
pub struct RaftHandle {
    pub(crate) shared: Arc<RaftShared>,
}

pub(crate) struct RaftShared {
    pub(crate) raft: RaftInstance,
    pub(crate) peers: Peers,
    pub(crate) observer: RaftObserver,
    pub(crate) leadership: watch::Receiver<Leadership>,
    pub(crate) lease: Lease,
    pub(crate) failure_detector: FailureDetector,
    pub(crate) proposals: Proposals,
    pub(crate) reader: StateReader,
    /// Held while the members are changed.
    pub(crate) changing: tokio::sync::Mutex<()>,
    pub(crate) wall: WallClock,
    pub(crate) participation: Participation,
    pub(crate) dismissed: watch::Receiver<Option<Dismissal>>,
    /// What the others have said of their stores.
    pub(crate) memory: StoreMemory,
    pub(crate) fresh: Freshness,
    pub(crate) round_trips: RoundTrips,
    pub(crate) snapshots: crate::store::Snapshots,
}

/// A dead node gets no lease while this stands; see [`RaftHandle::fence`].
#[must_use = "the fence is taken down when this is dropped"]
#[derive(Debug)]
pub struct Fence {
    shared: Arc<RaftShared>,
    node: NodeId,
}

impl Drop for Fence {
    fn drop(&mut self) {
        // Whatever was proposed behind the fence and may still take effect is in the log by now.
        self.shared.failure_detector.unfence(self.node, self.shared.observer.last_log());
    }
}

/// Raft has stopped by itself: the node must stop, too.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("Raft has stopped: {cause}")]
pub struct RaftStopped {
    /// What openraft says; for a failed disk, what the storage says.
    pub cause: String,
}

/// Leadership was not handed over.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum TransferError {
    /// Only the leader can hand over, and this node is not it.
    #[error("this node does not lead; the leader is {}", leader.map_or_else(|| "unknown".to_owned(), |id| format!("node {id}")))]
    NotLeader {
        /// Who leads.
        leader: Option<NodeId>,
    },
    /// The node is not a member.
    #[error("node {node} is not a voter")]
    NotAVoter {
        /// The node that was to lead.
        node: NodeId,
    },
    /// The other node did not take over in time; this one may lead on.
    #[error("node {node} did not take over within {after:?}")]
    TimedOut {
        /// The node that was to lead.
        node: NodeId,
        /// How long was waited.
        after: Duration,
    },
    /// Raft has stopped.
    #[error("Raft has stopped")]
    Stopped,
}

impl RaftHandle {
    /// How many bytes the disk lacks at least for a snapshot that is due; 0 unless one waits for room.
    #[must_use]
    pub fn snapshot_missing_bytes(&self) -> u64 {
        self.shared.snapshots.missing_bytes()
    }

    /// Proposes a command; its outcome goes to `reply_to`. Does not wait. Proposals in flight at the
    /// same time have no order.
    ///
    /// # Errors
    /// The command was not accepted, has had and will have no effect; nothing goes to `reply_to`.
    pub fn submit(&self, command: &Command, reply_to: ReplyTo) -> Result<(), SubmitError> {
        self.shared.proposals.submit(command, reply_to)
    }

    /// Proposes a command and waits for its reply. Dropping the future leaves the command
    /// proposed.
    ///
    /// # Errors
    /// [`ProposeError::Submit`]: not accepted. [`ProposeError::Undecided`]: accepted, outcome
    /// unknown. That a command was rejected is a [`Reply`].
    pub async fn propose(&self, command: &Command) -> Result<Reply, ProposeError> {
        self.shared.proposals.propose(command).await
    }

    /// The lease, without which this node must not act as owner.
    #[must_use]
    pub fn lease(&self) -> Lease {
        self.shared.lease.clone()
    }

    /// Who leads, and its changes.
    #[must_use]
    pub fn leadership(&self) -> watch::Receiver<Leadership> {
        self.shared.leadership.clone()
    }

    /// On the leader: when each other member was heard, and what to think of it. A leader that has
    /// itself lost its majority takes nobody for dead.
    #[must_use]
    pub fn contacts(&self) -> Contacts {
        let acked = self.shared.observer.quorum_acked();
        let now = clock::now();
        let limit = self.shared.peers.tuning().election_max;
        let follows = acked.is_some_and(|acked| quorum_age(acked, now, limit).is_some());
        let mut contacts = self.shared.failure_detector.contacts(now);
        for node in contacts.nodes.values_mut().filter(|_| !follows) {
            node.verdict = node.verdict.min(Liveness::Suspect);
        }
        contacts
    }

    /// Fences a dead node before its slots are moved: it gets no lease while the fence stands, nor
    /// afterwards before it has applied what was proposed behind the fence. Otherwise a node that is
    /// heard again just then would hold a lease without knowing that its slots are gone. Keep
    /// the fence until the move is decided or undecided.
    ///
    /// `None` if this node does not lead a majority, or does not take the other one for dead.
    pub fn fence(&self, node: NodeId) -> Option<Fence> {
        let verdict = self.contacts().nodes.get(&node).map(|it| it.verdict);
        let dead = verdict.is_some_and(Liveness::holds_nothing);
        self.put_up_fence(node, dead, false)
    }

    /// The same for a node that is alive, this one included, while slots are taken from it by plan: the lease that it
    /// holds runs on, and it gets the next one when it knows what it has lost. `None` if this node does not lead.
    pub fn fence_alive(&self, node: NodeId) -> Option<Fence> {
        self.put_up_fence(node, true, true)
    }

    fn put_up_fence(&self, node: NodeId, may: bool, is_alive: bool) -> Option<Fence> {
        let fenced = may && self.shared.failure_detector.fence(node, is_alive, clock::now());
        fenced.then(|| Fence { shared: Arc::clone(&self.shared), node })
    }

    /// Whether this node follows the cluster's time: before, nothing is to be stamped with its clock.
    #[must_use]
    pub fn knows_time(&self) -> bool {
        self.shared.peers.time().is_known()
    }

    /// How far away the other members are, as far as they have answered: the shortest of the latest
    /// round trips.
    #[must_use]
    pub fn round_trips(&self) -> BTreeMap<NodeId, Duration> {
        self.shared.round_trips.best()
    }

    /// When each other member last answered this node, which asks every two seconds.
    #[must_use]
    pub fn answered(&self) -> BTreeMap<NodeId, Instant> {
        self.shared.round_trips.answered()
    }

    /// The state of the group as this node sees it.
    #[must_use]
    pub fn status(&self) -> RaftStatus {
        let acked = self.shared.observer.quorum_acked();
        let silent_after = self.shared.peers.tuning().election_max;
        RaftStatus::read(&self.shared.observer.metrics(), acked, clock::now(), silent_after)
    }

    /// Reads the replicated state as this node has applied it.
    #[must_use]
    pub fn state(&self) -> StateReader {
        self.shared.reader.clone()
    }

    /// Whether the disk has room for so many bytes beside what is kept for the log: what can wait is written only then.
    pub async fn has_room(&self, bytes: u64) -> bool {
        self.shared.snapshots.blocking(move |store, _| store.has_room(bytes)).await.is_ok()
    }

    /// Waits until this node is told that it has no place in the cluster as it is, and why: it was turned away
    /// or removed, or its store was set back. Then it must stop. Cancel-safe.
    pub async fn dismissed(&self) -> Dismissal {
        let mut dismissed = self.shared.dismissed.clone();
        let told = dismissed.wait_for(Option::is_some).await.ok().and_then(|why| why.clone());
        match told {
            Some(why) => why,
            // Nobody is left who could say so.
            None => std::future::pending().await,
        }
    }

    /// Whether this node takes part in Raft: it has its log, or was let in without one.
    #[must_use]
    pub fn takes_part(&self) -> bool {
        self.shared.participation.is_open()
    }

    /// Has nodes that would join wait, or not any more: while the cluster's key is exchanged, whoever has the old one
    /// alone is to become no member. Counts where this node leads.
    pub fn close_to_new(&self, is_closed: bool) {
        self.shared.participation.close_to_new(is_closed);
    }

    /// Waits until Raft stops by itself: then the node must stop. Cancel-safe.
    pub async fn fatal(&self) -> RaftStopped {
        let mut observer = self.shared.observer.clone();
        loop {
            if let Some(cause) = observer.failure() {
                return RaftStopped { cause: describe(&cause) };
            }
            if !observer.changed().await {
                return RaftStopped { cause: self.cause_of_end(&observer).await };
            }
        }
    }

    /// Why the task has ended. It may have said so at the very moment at which it did.
    async fn cause_of_end(&self, observer: &RaftObserver) -> String {
        let cause = match observer.failure() {
            Some(cause) => Some(cause),
            None => self.shared.raft.with_raft_state(|_| ()).await.err(),
        };
        cause.map_or_else(|| "its task has ended".to_owned(), |cause| describe(&cause))
    }

    /// Hands leadership to `node`, and waits until it leads, for a few election time-outs at most.
    ///
    /// # Errors
    /// See [`TransferError`]; this node may lead on then.
    pub async fn transfer_leader(&self, node: NodeId) -> Result<(), TransferError> {
        let mut leadership = self.shared.leadership.clone();
        let seen = leadership.borrow_and_update().clone();
        if !seen.is_me {
            return Err(TransferError::NotLeader { leader: seen.leader.map(|(id, _)| id) });
        }
        if !self.status().voters.contains(&node) {
            return Err(TransferError::NotAVoter { node });
        }
        if node == self.shared.peers.node() {
            return Ok(());
        }
        let tuning = self.shared.peers.tuning();
        // A node that has started again does not take over before its log has grown: openraft knows by that
        // alone how far it is durable. An entry that changes nothing will do.
        let nothing = Command::Sweep(Sweep { up_to: Millis(0) });
        let _grown = tokio::time::timeout(tuning.election_max, self.propose(&nothing)).await;
        let trigger = self.shared.raft.trigger();
        trigger.transfer_leader(node).await.map_err(|_| TransferError::Stopped)?;
        let after = tuning.election_max * 5;
        let leads = leadership.wait_for(|now| now.leader.is_some_and(|(id, _)| id == node));
        match tokio::time::timeout(after, leads).await {
            Ok(Ok(_)) => Ok(()),
            Ok(Err(_)) => Err(TransferError::Stopped),
            Err(_) => Err(TransferError::TimedOut { node, after }),
        }
    }

    /// Stops Raft. A leader hands leadership to the member with the shortest lag first, so that
    /// the others need not find out that it has gone. Proposals that still wait are undecided; the
    /// caller's cancellation token ends the tasks.
    pub async fn shutdown(&self) {
        let status = self.status();
        if let Some((next, _)) = status
            .lag
            .iter()
            .filter(|(id, _)| status.voters.contains(id))
            .min_by_key(|(_, lag)| **lag)
            && let Err(error) = self.transfer_leader(*next).await
        {
            tracing::warn!(
                event = "leader.transfer_failed", %error,
                "leadership was not handed over before stopping"
            );
        }
        if let Err(error) = self.shared.raft.shutdown().await {
            tracing::warn!(event = "raft.stop_failed", %error, "Raft did not stop in order");
        }
    }
}

/// The whole chain of causes: openraft's text alone often does not name the disk's.
fn describe(cause: &dyn std::error::Error) -> String {
    let mut text = cause.to_string();
    let mut next = cause.source();
    while let Some(cause) = next {
        let add = cause.to_string();
        if !text.contains(&add) {
            text.push_str(": ");
            text.push_str(&add);
        }
        next = cause.source();
    }
    text
}

impl std::fmt::Debug for RaftShared {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("RaftShared").field("node", &self.peers.node()).finish_non_exhaustive()
    }
}
