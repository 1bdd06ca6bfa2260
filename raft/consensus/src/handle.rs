//! The node's interface to Raft: proposals, the lease, leadership and the liveness of members.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use holdline_model::{ClusterId, Command, Incarnation, Millis, NodeId, Reply};
use holdline_rpc::ClusterIdCell;
use holdline_storage::{LogStore, StateReader};
use parking_lot::Mutex;
use tokio::sync::{Notify, watch};

use crate::applied::{Publisher, Subscription};
use crate::cdr_copies::{CdrCopies, CdrSurvey};
use crate::founding::{Founded, Founding, FoundingProblem};
use crate::leadership::{Leadership, Participation, RaftObserver, quorum_age};
use crate::lease::{Contacts, Evidence, Exit, FailureDetector, Lease, Liveness, Stalls};
use crate::network::peers::Peers;
use crate::options::WallClock;
use crate::proposal::{EarlyCommits, Proposals, ProposeError, ReplyTo, SubmitError};
use crate::reachability::Detours;
use crate::round_trips::RoundTrips;
use crate::status::RaftStatus;
use crate::store::{ReplayError, applied_index, time_before};
use crate::sync_history::SyncHistory;
use crate::wire::{Impairment, InitError};
use crate::{RaftInstance, clock};

/// A handle to a running Raft node. Clones refer to the same node.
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
    /// Wakes `elections`.
    pub(crate) exit_received: Notify,
    pub(crate) proposals: Proposals,
    pub(crate) early: Arc<EarlyCommits>,
    pub(crate) reader: StateReader,
    pub(crate) log: LogStore,
    pub(crate) applied: Publisher,
    /// Held during a membership change.
    pub(crate) changing: tokio::sync::Mutex<()>,
    pub(crate) wall: WallClock,
    pub(crate) participation: Participation,
    pub(crate) founding: Founding,
    pub(crate) evicted: watch::Receiver<Option<Eviction>>,
    /// The sync counts that other members have reported, for rollback detection.
    pub(crate) sync_history: SyncHistory,
    pub(crate) fresh: Freshness,
    pub(crate) round_trips: RoundTrips,
    pub(crate) detours: watch::Sender<Detours>,
    pub(crate) cdr_survey: CdrSurvey,
    pub(crate) snapshots: crate::store::Snapshots,
    pub(crate) checkpoints: crate::store::Checkpoints,
}

impl RaftShared {
    pub(crate) const fn evidence(&self) -> &Evidence {
        self.failure_detector.evidence()
    }

    /// Returns when this node last had a quorum as the leader. Its election counts as one.
    pub(crate) fn last_quorum(&self) -> Option<Instant> {
        self.observer.quorum_acked().or_else(|| self.failure_detector.leader_since())
    }
}

/// Prevents a node from getting a lease while it exists. See [`RaftHandle::fence`].
#[must_use = "dropping the fence lifts it"]
#[derive(Debug)]
pub struct Fence {
    shared: Arc<RaftShared>,
    node: NodeId,
    /// The term in which this node, as the leader, set the fence.
    term: u64,
}

impl Drop for Fence {
    fn drop(&mut self) {
        // Everything proposed during the fence that can still take effect is in the log by now.
        self.shared.failure_detector.unfence(self.node, self.shared.observer.last_log());
    }
}

/// Raft stopped after a fatal error. The node must exit.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("Raft has stopped: {cause}")]
pub struct RaftStopped {
    /// The error reported by openraft, with its underlying causes.
    pub cause: String,
}

/// A leadership transfer failed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum TransferError {
    /// Only the leader can transfer leadership.
    #[error("this node is not the leader; the leader is {}", leader.map_or_else(|| "unknown".to_owned(), |id| format!("node {id}")))]
    NotLeader { leader: Option<NodeId> },
    #[error("node {node} is not a voter")]
    NotAVoter { node: NodeId },
    /// The target did not become leader in time. This node may still be the leader.
    #[error("node {node} did not become leader within {after:?}")]
    TimedOut { node: NodeId, after: Duration },
    #[error("Raft has stopped")]
    Stopped,
}

impl RaftHandle {
    /// Returns the additional disk space that a postponed snapshot needs, in bytes, or 0 if none is
    /// postponed.
    #[must_use]
    pub fn snapshot_missing_bytes(&self) -> u64 {
        self.shared.snapshots.missing_bytes()
    }

    /// Proposes a command without waiting. Its outcome is sent to `reply_to`. Concurrent proposals
    /// are unordered.
    ///
    /// # Errors
    /// The command was not accepted and will never take effect. Nothing is sent to `reply_to`.
    pub fn submit(&self, command: &Command, reply_to: ReplyTo) -> Result<(), SubmitError> {
        self.shared.proposals.submit(command, reply_to)
    }

    /// Proposes a command and waits for its reply. Dropping the future does not withdraw the
    /// command.
    ///
    /// # Errors
    /// [`ProposeError::Submit`] if the command was not accepted, and [`ProposeError::Undecided`] if
    /// its outcome is unknown. A rejection by apply is a [`Reply`], not an error.
    pub async fn propose(&self, command: &Command) -> Result<Reply, ProposeError> {
        self.shared.proposals.propose(command).await
    }

    /// Like [`Self::propose`], for a decision that rests on `fences`. It is valid only in the term
    /// in which they were set, because another leader grants leases despite them. Without fences,
    /// it is bound to the current term.
    ///
    /// # Errors
    /// Also [`UnknownOutcome::Deposed`](crate::UnknownOutcome::Deposed) if that term ends first.
    pub async fn propose_fenced(
        &self,
        command: &Command,
        fences: &[Fence],
    ) -> Result<Reply, ProposeError> {
        let term = fences.iter().map(|fence| fence.term).min();
        let term = term.unwrap_or_else(|| self.leadership().borrow().term);
        self.shared.proposals.propose_in(Some(term), command).await
    }

    /// Returns the lease that this node must hold to act as the owner of its slots.
    #[must_use]
    pub fn lease(&self) -> Lease {
        self.shared.lease.clone()
    }

    /// Returns the resolver for the host names of the members.
    #[must_use]
    pub fn names(&self) -> &holdline_rpc::NodeNames {
        self.shared.peers.names()
    }

    /// Returns when Raft's main loop has handled a request. That needs no quorum.
    pub async fn ping(&self) {
        // An error means that Raft has stopped, which `fatal` reports.
        let _stopped = self.shared.raft.with_raft_state(|_| ()).await;
    }

    /// Returns a watch of the current leadership.
    #[must_use]
    pub fn leadership(&self) -> watch::Receiver<Leadership> {
        self.shared.leadership.clone()
    }

    /// Returns the last contact and liveness of each other member. Empty unless this node is the
    /// leader. A leader that has lost its quorum declares no node dead.
    #[must_use]
    pub fn contacts(&self) -> Contacts {
        let acked = self.shared.observer.quorum_acked();
        let now = clock::now();
        let limit = self.shared.peers.tuning().election_max();
        let follows = acked.is_some_and(|acked| quorum_age(acked, now, limit).is_some());
        let mut contacts = self.shared.failure_detector.contacts(now);
        for (node, contact) in &mut contacts.nodes {
            if self.has_exited(*node) {
                contact.verdict = Liveness::Dead;
            }
            if !follows {
                contact.verdict = contact.verdict.min(Liveness::Suspect);
            }
        }
        contacts
    }

    /// Records proof that a run of `node` has exited, which ends its lease and its leadership at
    /// once. Only an authenticated statement from that node's host is proof. It may be late or
    /// repeated. That of another run is ignored, so that a replay cannot displace the proof.
    pub fn record_exit(&self, node: NodeId, incarnation: Incarnation) {
        let is_current =
            self.shared.reader.node(node).is_some_and(|record| record.incarnation == incarnation);
        if is_current && self.shared.evidence().exited(node, incarnation, clock::now()) {
            tracing::info!(event = "peer.exited", %node, "a member's process has exited");
            self.shared.exit_received.notify_one();
        }
    }

    /// Returns whether this node has proof that the current run of `node` has exited.
    #[must_use]
    pub fn has_exited(&self, node: NodeId) -> bool {
        self.exit_of(node).is_some()
    }

    /// Returns the exit of the run of `node` that the state names. The `lease` module explains why
    /// no other exit counts.
    pub(crate) fn exit_of(&self, node: NodeId) -> Option<Exit> {
        let exit = self.shared.evidence().exit(node)?;
        (self.shared.reader.node(node)?.incarnation == exit.incarnation).then_some(exit)
    }

    /// Returns how often `node` has again been silent for longer than a lease, and then returned
    /// within seconds, during the last two minutes. The result is at most 4.
    #[must_use]
    pub fn repeated_flaps(&self, node: NodeId) -> u32 {
        self.shared.evidence().repeated_flaps(node, clock::now())
    }

    /// Returns the stalls of this process that ended within `window`, or within ten minutes.
    #[must_use]
    pub fn stalls(&self, window: Duration) -> Stalls {
        self.shared.evidence().stalls_within(window, clock::now())
    }

    /// Returns the members that are running but cannot serve calls, according to the leader.
    #[must_use]
    pub fn impairments(&self) -> BTreeMap<NodeId, Impairment> {
        self.shared.failure_detector.impairments(clock::now())
    }

    /// Fences a dead node before its slots are moved. The node gets no lease while the fence
    /// exists, nor afterwards until it has applied everything proposed in the meantime. Otherwise a
    /// node that reappears at that moment could hold a lease without knowing that it has lost its
    /// slots. Keep the fence until the move's proposal has an outcome.
    ///
    /// Returns `None` unless this node is a leader with a quorum and considers `node` dead or
    /// stuck. Read the epochs that the move expects *before* this call.
    pub fn fence(&self, node: NodeId) -> Option<Fence> {
        let verdict = self.contacts().nodes.get(&node)?.verdict;
        verdict.lease_expired().then(|| self.set_fence(node, self.has_exited(node)))?
    }

    /// Fences a live node, possibly this one, during a planned slot move. Its current lease runs
    /// out normally, and it gets the next one after it has applied the move. Returns `None` if this
    /// node is not the leader.
    pub fn fence_alive(&self, node: NodeId) -> Option<Fence> {
        self.set_fence(node, true)
    }

    fn set_fence(&self, node: NodeId, is_forced: bool) -> Option<Fence> {
        let term = self.shared.failure_detector.fence(node, is_forced, clock::now())?;
        Some(Fence { shared: Arc::clone(&self.shared), node, term })
    }

    /// Returns whether this node is synchronised with the cluster time. Until it is, its clock must
    /// not be used for timestamps.
    #[must_use]
    pub fn knows_time(&self) -> bool {
        self.shared.peers.time().is_known()
    }

    /// Returns the minimum recent round-trip time to each member that has responded.
    #[must_use]
    pub fn round_trips(&self) -> BTreeMap<NodeId, Duration> {
        self.shared.round_trips.best()
    }

    /// Returns when each member last responded to this node's probe, which is sent every two
    /// seconds.
    #[must_use]
    pub fn last_response(&self) -> BTreeMap<NodeId, Instant> {
        self.shared.round_trips.last_response()
    }

    /// Returns this node's view of the Raft group.
    #[must_use]
    pub fn status(&self) -> RaftStatus {
        let acked = self.shared.observer.quorum_acked();
        let silent_after = self.shared.peers.tuning().election_max();
        RaftStatus::read(&self.shared.observer.metrics(), acked, clock::now(), silent_after)
    }

    /// Returns the index of the last entry that is visible through [`RaftHandle::state`]. Unlike
    /// the index in [`RaftHandle::status`], it comes from the state itself, so it never lags behind
    /// an earlier read.
    #[must_use]
    pub fn applied_index(&self) -> Option<u64> {
        let mark = self.shared.reader.applied()?;
        applied_index(&mark).ok()
    }

    /// Returns the cluster time of the last applied entry that has one. If the log has none, returns
    /// when the active calls were last known to be served, or 0 without any. Blocks on the disk.
    ///
    /// # Errors
    /// The log or the state cannot be read.
    pub fn applied_time(&self) -> Result<Millis, ReplayError> {
        let end = self.applied_index().map_or(0, |index| index.saturating_add(1));
        time_before(&self.shared.log, &self.shared.reader, end)
    }

    /// Returns the ID of this node's cluster, which is empty until the node has entered one.
    #[must_use]
    pub fn cluster_id(&self) -> ClusterIdCell {
        self.shared.founding.cluster.clone()
    }

    /// Returns what keeps this node and the other members from being one cluster.
    #[must_use]
    pub fn founding_problems(&self) -> Vec<FoundingProblem> {
        let RaftShared { founding, observer, lease, .. } = &*self.shared;
        founding.problems(&observer.leadership().voters, lease.is_valid(clock::now()))
    }

    /// Founds a cluster of the configured members. `fresh` is a random number, which becomes its ID
    /// unless this node was restored from a backup. With `force`, a minority of the members may be
    /// unreachable. Dropping the future does not stop the attempt.
    ///
    /// # Errors
    /// See [`InitError`].
    pub async fn init(&self, fresh: ClusterId, force: bool) -> Result<Founded, InitError> {
        let handle = self.clone();
        let attempt = self.shared.founding.tasks.spawn(async move {
            let RaftShared { founding, raft, participation, .. } = &*handle.shared;
            let is_whole = || handle.founding_problems().is_empty();
            founding.init(raft, participation, fresh, force, is_whole).await
        });
        attempt.await.map_err(|error| InitError::Storage(error.to_string()))?
    }

    /// Allows this node to vote and accept entries. `join::enable_elections` lets it become leader.
    pub(crate) fn participate(&self) {
        self.shared.participation.open();
    }

    /// Returns which members have which CDRs, according to their latest reports. No I/O.
    #[must_use]
    pub fn cdr_copies(&self) -> CdrCopies {
        self.shared.cdr_survey.copies()
    }

    /// Like [`Self::cdr_copies`], but from new reports, for a decision that cannot be undone.
    pub async fn survey_cdr_copies(&self) -> CdrCopies {
        self.shared.cdr_survey.survey().await
    }

    /// Returns a reader of the replicated state, as applied on this node.
    #[must_use]
    pub fn state(&self) -> StateReader {
        self.shared.reader.clone()
    }

    /// Subscribes to the entries that this node applies from now on. Subscribe before the first read
    /// of the state, so that no change falls in between.
    #[must_use]
    pub fn subscribe(&self) -> Subscription {
        self.shared.applied.subscribe()
    }

    /// Returns a channel that changes when a ring with this
    /// [`holdline_model::stream::EventRing::digest`] has a new event. A snapshot does not change it.
    #[must_use]
    pub fn events_recorded(&self, digest: u8) -> watch::Receiver<()> {
        self.shared.applied.subscribe_to_events(digest)
    }

    /// Returns whether the disk has `bytes` free beyond the reserve for the log.
    pub async fn has_free_space(&self, bytes: u64) -> bool {
        self.shared.snapshots.has_free_space(bytes).await
    }

    /// Returns whether the disk has space to fetch or index more CDRs, of which there may be far more
    /// than fit. See [`crate::RaftTuning::pause_disk_percent`].
    pub async fn has_space_for_cdrs(&self) -> bool {
        self.shared.snapshots.is_disk_below(self.shared.peers.tuning().pause_disk_percent).await
    }

    /// Returns whether a compaction that frees space may first write `bytes`. It may use the reserve
    /// for the log, but only up to half of the free space.
    pub async fn has_space_to_compact(&self, bytes: u64) -> bool {
        self.shared.snapshots.has_space_to_compact(bytes).await
    }

    /// Waits until this node learns that it was rejected, removed or rolled back, and returns the
    /// reason. The node must then exit. Cancel-safe.
    pub async fn evicted(&self) -> Eviction {
        let mut evicted = self.shared.evicted.clone();
        let eviction = evicted.wait_for(Option::is_some).await.ok().and_then(|why| why.clone());
        match eviction {
            Some(why) => why,
            // The sender is gone, so no eviction can follow.
            None => std::future::pending().await,
        }
    }

    /// Returns whether this node participates in Raft, which it does once it has passed rollback
    /// detection or been admitted with an empty log.
    #[must_use]
    pub fn participates(&self) -> bool {
        self.shared.participation.is_open()
    }

    /// Suspends or resumes the admission of new nodes. It is suspended during a key rotation, so
    /// that a holder of only the old key cannot become a member. Takes effect while this node is
    /// the leader.
    pub fn suspend_admission(&self, is_closed: bool) {
        self.shared.participation.suspend_admission(is_closed);
    }

    /// Waits until Raft stops after a fatal error. The node must then exit. Cancel-safe.
    pub async fn fatal(&self) -> RaftStopped {
        tokio::select! {
            biased;
            error = self.shared.checkpoints.failed() => RaftStopped { cause: describe(error) },
            stopped = self.stopped() => stopped,
        }
    }

    async fn stopped(&self) -> RaftStopped {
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

    /// Returns why openraft's task ended. It may have published the error just as it ended.
    async fn cause_of_end(&self, observer: &RaftObserver) -> String {
        let cause = match observer.failure() {
            Some(cause) => Some(cause),
            None => self.shared.raft.with_raft_state(|_| ()).await.err(),
        };
        cause.map_or_else(|| "its task ended unexpectedly".to_owned(), |cause| describe(&cause))
    }

    /// Transfers leadership to `node`, and waits up to five election timeouts for it to become
    /// leader.
    ///
    /// # Errors
    /// See [`TransferError`]. This node may still be the leader.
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
        // A restarted node accepts leadership only after its log has grown, because openraft learns
        // the durable position only from an append. A no-op entry is enough.
        let _grown =
            tokio::time::timeout(tuning.election_max(), self.propose(&Command::Noop)).await;
        let trigger = self.shared.raft.trigger();
        trigger.transfer_leader(node).await.map_err(|_| TransferError::Stopped)?;
        let after = tuning.election_max() * 5;
        let leads =
            leadership.wait_for(|now| now.leader.as_ref().is_some_and(|(id, _)| *id == node));
        match tokio::time::timeout(after, leads).await {
            Ok(Ok(_)) => Ok(()),
            Ok(Err(_)) => Err(TransferError::Stopped),
            Err(_) => Err(TransferError::TimedOut { node, after }),
        }
    }

    /// Stops Raft. A leader first transfers leadership to the voter with the least lag, so that the
    /// others need not wait for an election timeout. Pending proposals end with an unknown outcome.
    /// It writes a last checkpoint. The caller's cancellation token ends this crate's tasks.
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
                "failed to transfer leadership before shutdown"
            );
        }
        if let Err(error) = self.shared.raft.shutdown().await {
            tracing::warn!(event = "raft.stop_failed", %error, "Raft did not shut down cleanly");
        }
        // If this fails, the next start replays more of the log.
        self.shared.checkpoints.write().await;
    }
}

/// Formats an error with all of its causes, because openraft's own message often omits the storage
/// error.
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

/// The reason why a node must leave the cluster and exit.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Eviction {
    /// The cluster rejected or removed the node, or the node must restart. Contains the message for
    /// the operator.
    Rejected(String),
    /// The node's store was rolled back and the leader has demoted the node. The store must be
    /// quarantined. Contains a description of the problem.
    RolledBack(String),
}

/// When the state was last known to be up to date.
#[derive(Clone, Debug, Default)]
pub(crate) struct Freshness(Arc<Mutex<Option<Instant>>>);

impl Freshness {
    pub(crate) fn at_least(&self, at: Instant) {
        let mut fresh = self.0.lock();
        *fresh = (*fresh).max(Some(at));
    }

    pub(crate) fn get(&self) -> Option<Instant> {
        *self.0.lock()
    }
}
