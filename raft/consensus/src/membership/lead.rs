//! Executes membership changes on the leader.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use holdline_model::{
    AdmitNode, Command, Name, NodeAddress, NodeId, NodeRole, RemoveNode, Reply, SetDraining,
    SetManualPromotion, limits,
};
use openraft::ChangeMembers;
use openraft::errors::{ChangeMembershipError, ClientWriteError, RaftError};
use tokio::sync::MutexGuard;
use tokio_util::sync::CancellationToken;

use crate::handle::{RaftHandle, RaftShared};
use crate::lease::Liveness;
use crate::proposal::ProposeError;
use crate::status::{RaftStatus, Role};
use crate::tolerance::Votes;
use crate::types::{Member, TypeConfig};
use crate::wire::{ChangeError, ChangedMembership, MemberChange};
use crate::{RaftInstance, clock};

/// The leader's side of a membership change.
pub(crate) struct MembershipLeader {
    handle: RaftHandle,
}

type ChangeRequest = ChangeMembers<NodeId, Member>;

impl RaftHandle {
    pub(crate) fn lead(&self) -> MembershipLeader {
        MembershipLeader { handle: self.clone() }
    }

    /// Executes a change that this node, the leader, derived from the current membership. It does
    /// not wait for other changes, because they could invalidate that decision.
    ///
    /// # Errors
    /// See [`ChangeError`]; in particular [`ChangeError::Busy`] if another change is in progress.
    pub async fn change_members_now(
        &self,
        change: MemberChange,
    ) -> Result<ChangedMembership, ChangeError> {
        let lead = self.lead();
        lead.change_locked(lead.try_lock()?, change).await
    }
}

impl MembershipLeader {
    /// Executes a requested change after those in progress, and validates it against their result.
    /// The change is dropped if `abandoned` is cancelled before it starts.
    pub(crate) async fn change(
        &self,
        change: MemberChange,
        abandoned: &CancellationToken,
    ) -> Result<ChangedMembership, ChangeError> {
        let guard = tokio::time::timeout(LOCK_TIMEOUT, self.shared().changing.lock()).await;
        let guard = guard.map_err(|_| ChangeError::Busy)?;
        if abandoned.is_cancelled() {
            tracing::info!(
                event = "membership.change_abandoned",
                ?change,
                "abandoned a membership change: the requester has disconnected"
            );
            return Err(ChangeError::NotLeader);
        }
        self.change_locked(guard, change).await
    }

    /// Executes a change while the membership lock is held.
    async fn change_locked(
        &self,
        _guard: MutexGuard<'_, ()>,
        change: MemberChange,
    ) -> Result<ChangedMembership, ChangeError> {
        let outcome = self.make(change.clone()).await;
        match &outcome {
            Ok(done) => tracing::info!(
                event = "membership.changed", ?change, node = %done.node,
                "changed the membership"
            ),
            Err(error) => tracing::info!(
                event = "membership.change_failed", ?change, %error,
                "a membership change failed"
            ),
        }
        outcome
    }

    /// Takes the membership lock, or fails if another change is in progress.
    pub(crate) fn try_lock(&self) -> Result<MutexGuard<'_, ()>, ChangeError> {
        self.shared().changing.try_lock().map_err(|_| ChangeError::Busy)
    }

    async fn make(&self, change: MemberChange) -> Result<ChangedMembership, ChangeError> {
        if self.status().role != Role::Leader {
            return Err(ChangeError::NotLeader);
        }
        match change {
            MemberChange::Expect { rpc, pop, role } => self.expect(rpc, pop, role).await,
            MemberChange::Promote { node } => self.promote(node).await,
            MemberChange::Demote { node } => self.demote(node).await,
            MemberChange::Remove { node, successor, force } => {
                self.remove(node, None, successor, force).await
            }
            MemberChange::Replace { old, new, force } => self.replace(old, new, force).await,
            MemberChange::Transfer { to } => self.transfer(to).await,
        }
    }

    async fn expect(
        &self,
        rpc: NodeAddress,
        pop: Name,
        role: NodeRole,
    ) -> Result<ChangedMembership, ChangeError> {
        self.check_capacity()?;
        let at = self.shared().wall.utc();
        let admit =
            AdmitNode { node: None, expected: true, rpc, pop, role, manual_promotion: false, at };
        let node = admit_node(&self.handle, admit).await?;
        Ok(self.unchanged(node))
    }

    async fn promote(&self, node: NodeId) -> Result<ChangedMembership, ChangeError> {
        let status = self.status();
        if status.voters.contains(&node) {
            return Err(ChangeError::IsVoter { node });
        }
        self.check_eligible(&status, node)?;
        let (before, after) = self.check(Some(node), None)?;
        self.write(ChangeMembers::AddVoterIds(BTreeSet::from([node])), true).await?;
        let is_held =
            self.state().cluster().is_some_and(|record| record.roster.needs_manual_promotion(node));
        if is_held {
            self.hold(node, false).await?;
        }
        Ok(ChangedMembership { node, before, after })
    }

    async fn demote(&self, node: NodeId) -> Result<ChangedMembership, ChangeError> {
        self.check_voter(node)?;
        let (before, after) = self.check(None, Some(node))?;
        self.step_down_if_self(node, None).await?;
        self.drain_and_wait(node).await?;
        self.hold(node, true).await?;
        let written = self.write(ChangeMembers::RemoveVoters(BTreeSet::from([node])), true).await;
        self.drain(node, false).await?;
        if let Err(error) = written {
            self.hold(node, false).await?;
            return Err(error);
        }
        Ok(ChangedMembership { node, before, after })
    }

    async fn remove(
        &self,
        node: NodeId,
        replaced_by: Option<NodeId>,
        successor: Option<NodeId>,
        force: bool,
    ) -> Result<ChangedMembership, ChangeError> {
        let status = self.status();
        let is_member = status.members.contains_key(&node);
        let cluster = self.state().cluster();
        let is_expected =
            cluster.is_some_and(|cluster| !is_member && cluster.roster.is_present(node));
        if !is_member && !is_expected {
            return Err(ChangeError::UnknownNode { node });
        }
        let successor = self.successor(&status, node, successor)?;
        let add = replaced_by.filter(|new| !status.voters.contains(new));
        let (before, after) = self.check(add, Some(node))?;
        if is_member && !force {
            self.check_cdr_copies(node).await?;
        }
        self.step_down_if_self(node, replaced_by).await?;
        self.drain_and_wait(node).await?;
        let gone = BTreeSet::from([node]);
        let written = if status.voters.contains(&node) {
            let mut steps: Vec<ChangeRequest> = Vec::new();
            if let Some(new) = add {
                steps.push(ChangeMembers::AddVoterIds(BTreeSet::from([new])));
            }
            steps.push(ChangeMembers::RemoveVoters(gone));
            self.write(ChangeMembers::Batch(steps), false).await
        } else if is_member {
            self.write(ChangeMembers::RemoveNodes(gone), false).await
        } else {
            Ok(())
        };
        if let Err(error) = written {
            self.drain(node, false).await?;
            return Err(error);
        }
        self.record_removal(node, successor).await?;
        Ok(ChangedMembership { node, before, after })
    }

    async fn replace(
        &self,
        old: NodeId,
        new: NodeId,
        force: bool,
    ) -> Result<ChangedMembership, ChangeError> {
        let status = self.status();
        let role = |node| status.members.get(&node).map(|member: &Member| member.role);
        let (Some(old_role), Some(new_role)) = (role(old), role(new)) else {
            let node = if role(old).is_none() { old } else { new };
            return Err(ChangeError::UnknownNode { node });
        };
        if old_role == NodeRole::Full && new_role == NodeRole::Witness {
            return Err(ChangeError::Witness { node: new });
        }
        self.check_eligible(&status, new)?;
        let successor = (new_role == NodeRole::Full).then_some(new);
        let done = self.remove(old, Some(new), successor, force).await?;
        Ok(ChangedMembership { node: new, ..done })
    }

    async fn transfer(&self, to: Option<NodeId>) -> Result<ChangedMembership, ChangeError> {
        let status = self.status();
        let node = match to {
            Some(node) => node,
            // If no member is eligible, pick any other one, so that the error explains why it
            // cannot lead.
            None => {
                let others = status.members.keys().find(|id| **id != status.node).copied();
                self.next_leader(&status).or(others).unwrap_or(status.node)
            }
        };
        if node == status.node {
            return Ok(self.unchanged(node));
        }
        if !status.voters.contains(&node) {
            return Err(ChangeError::NoVoter { node });
        }
        if !self.votes().alive.contains(&node) {
            return Err(ChangeError::NotAlive { node });
        }
        self.hand_over(node).await?;
        Ok(self.unchanged(node))
    }

    /// Records a node's removal, and gives its preferred slots to its successor.
    pub(crate) async fn record_removal(
        &self,
        node: NodeId,
        successor: Option<NodeId>,
    ) -> Result<(), ChangeError> {
        let at = self.shared().wall.utc();
        let remove = RemoveNode { node, successor, at };
        self.propose(&Command::RemoveNode(remove)).await.map(drop)
    }

    /// Adds a learner.
    pub(crate) async fn add(&self, node: NodeId, member: Member) -> Result<(), ChangeError> {
        let nodes = BTreeMap::from([(node, member)]);
        self.write(ChangeMembers::AddNodes(nodes), true).await
    }

    /// Demotes a member that lost its data. It is promoted again when it has caught up.
    pub(crate) async fn demote_for_rejoin(&self, node: NodeId) -> Result<(), ChangeError> {
        if !self.status().voters.contains(&node) {
            return Ok(());
        }
        let mut votes = self.votes();
        votes.alive.remove(&node);
        let before = votes.tolerance();
        let after = votes.after(None, Some(node)).tolerance();
        if before.failure_tolerance().is_none() || after.failure_tolerance().is_none() {
            return Err(ChangeError::LosesQuorum { before, after });
        }
        self.write(ChangeMembers::RemoveVoters(BTreeSet::from([node])), true).await
    }

    /// Fails if the cluster already has the maximum number of members.
    pub(crate) fn check_capacity(&self) -> Result<(), ChangeError> {
        let limit = limits::MAX_MEMBERS;
        if self.status().members.len() < limit {
            return Ok(());
        }
        Err(ChangeError::TooMany { limit: u32::try_from(limit).unwrap_or(u32::MAX) })
    }

    /// Fails if `node` has, or may have, CDRs that no other member is known to have.
    async fn check_cdr_copies(&self, node: NodeId) -> Result<(), ChangeError> {
        match self.shared().cdr_survey.survey().await.only_on(node) {
            None => Ok(()),
            Some(copies) if copies.holders.contains(&node) => {
                Err(ChangeError::HasOnlyCopy { node, records: copies.range })
            }
            Some(copies) => Err(ChangeError::MayHaveOnlyCopy { node, records: copies.range }),
        }
    }

    fn check_voter(&self, node: NodeId) -> Result<(), ChangeError> {
        let status = self.status();
        if !status.members.contains_key(&node) {
            return Err(ChangeError::UnknownNode { node });
        }
        if !status.voters.contains(&node) {
            return Err(ChangeError::NoVoter { node });
        }
        Ok(())
    }

    /// Fails unless `node` is a member, alive and caught up.
    fn check_eligible(&self, status: &RaftStatus, node: NodeId) -> Result<(), ChangeError> {
        if !status.members.contains_key(&node) {
            return Err(ChangeError::UnknownNode { node });
        }
        if node == status.node {
            return Ok(());
        }
        if !self.votes().alive.contains(&node) {
            return Err(ChangeError::NotAlive { node });
        }
        match status.lag.get(&node) {
            Some(lag) if *lag <= CAUGHT_UP => Ok(()),
            lag => {
                let entries = lag.copied().unwrap_or(status.last_log.unwrap_or(0));
                Err(ChangeError::CatchingUp { node, entries })
            }
        }
    }

    /// Fails unless a quorum is alive both before and after the change.
    fn check(
        &self,
        add: Option<NodeId>,
        remove: Option<NodeId>,
    ) -> Result<(crate::Tolerance, crate::Tolerance), ChangeError> {
        let votes = self.votes();
        let before = votes.tolerance();
        let after = votes.after(add, remove).tolerance();
        if before.failure_tolerance().is_none()
            || after.failure_tolerance().is_none()
            || after.voters == 0
        {
            return Err(ChangeError::LosesQuorum { before, after });
        }
        Ok((before, after))
    }

    fn votes(&self) -> Votes {
        let contacts = self.handle.contacts();
        let alive = contacts.nodes.iter().filter(|(_, contact)| contact.verdict == Liveness::Alive);
        let status = self.status();
        let alive = alive.map(|(node, _)| *node).chain([status.node]).collect();
        Votes { voters: status.voters, alive }
    }

    fn unchanged(&self, node: NodeId) -> ChangedMembership {
        let now = self.votes().tolerance();
        ChangedMembership { node, before: now, after: now }
    }

    /// Returns the node that inherits the preferred slots of `node`: the named one, or else the
    /// eligible node with the fewest.
    fn successor(
        &self,
        status: &RaftStatus,
        node: NodeId,
        named: Option<NodeId>,
    ) -> Result<Option<NodeId>, ChangeError> {
        let slots = self.state().slots();
        let may = |successor: &NodeId| {
            *successor != node
                && status.voters.contains(successor)
                && status.members.get(successor).is_some_and(|member| member.role == NodeRole::Full)
                && self.state().node(*successor).is_some()
        };
        if let Some(successor) = named {
            // The named successor need not be a voter yet, because a replacement is promoted by the
            // same change.
            let known = status.members.get(&successor);
            return match known.map(|member| member.role) {
                None => Err(ChangeError::UnknownNode { node: successor }),
                Some(NodeRole::Witness) => Err(ChangeError::Witness { node: successor }),
                Some(NodeRole::Full) => Ok(Some(successor)),
            };
        }
        let preferred_slots = |successor: &NodeId| {
            slots.iter().filter(|slot| slot.preferred_owner == *successor).count()
        };
        let successor = status
            .members
            .keys()
            .copied()
            .filter(may)
            .min_by_key(|node| (preferred_slots(node), *node));
        Ok(successor)
    }

    /// Drains a node, and waits until it owns no slots.
    async fn drain_and_wait(&self, node: NodeId) -> Result<(), ChangeError> {
        if self.owned(node) == 0 {
            return Ok(());
        }
        self.drain(node, true).await?;
        let deadline = clock::now() + DRAIN_TIMEOUT;
        while self.owned(node) > 0 {
            if clock::now() >= deadline {
                let slots = self.owned(node);
                self.drain(node, false).await?;
                return Err(ChangeError::SlotsStay { node, slots });
            }
            if self.status().role != Role::Leader {
                return Err(ChangeError::NotLeader);
            }
            tokio::time::sleep(POLL).await;
        }
        Ok(())
    }

    fn owned(&self, node: NodeId) -> u32 {
        let slots = self.state().slots();
        let owned = slots.iter().filter(|slot| slot.owner == node).count();
        u32::try_from(owned).unwrap_or(u32::MAX)
    }

    async fn drain(&self, node: NodeId, draining: bool) -> Result<(), ChangeError> {
        if self.state().node(node).is_none_or(|record| record.draining == draining) {
            return Ok(());
        }
        let at = self.shared().wall.utc();
        self.propose(&Command::SetDraining(SetDraining { node, draining, at })).await.map(drop)
    }

    async fn hold(&self, node: NodeId, manual_promotion: bool) -> Result<(), ChangeError> {
        let at = self.shared().wall.utc();
        self.propose(&Command::SetManualPromotion(SetManualPromotion {
            node,
            manual_promotion,
            at,
        }))
        .await
        .map(drop)
    }

    /// If `node` is this leader, transfers leadership and fails with `NotLeader`, so that the
    /// caller retries at the new leader.
    async fn step_down_if_self(
        &self,
        node: NodeId,
        preferred: Option<NodeId>,
    ) -> Result<(), ChangeError> {
        let status = self.status();
        if node != status.node {
            return Ok(());
        }
        let preferred = preferred.filter(|next| status.voters.contains(next));
        let next = preferred.or_else(|| self.next_leader(&status)).ok_or(ChangeError::NotLeader)?;
        self.hand_over(next).await?;
        Err(ChangeError::NotLeader)
    }

    async fn hand_over(&self, node: NodeId) -> Result<(), ChangeError> {
        let handed = self.handle.transfer_leader(node).await;
        handed.map_err(|error| match error {
            crate::TransferError::TimedOut { node, .. } => ChangeError::NotTakenOver { node },
            crate::TransferError::NotAVoter { node } => ChangeError::NoVoter { node },
            crate::TransferError::NotLeader { .. } | crate::TransferError::Stopped => {
                ChangeError::NotLeader
            }
        })
    }

    /// Returns the best next leader: a live voter, preferably not a witness, with the least lag.
    fn next_leader(&self, status: &RaftStatus) -> Option<NodeId> {
        let alive = self.votes().alive;
        let may = status.voters.iter().filter(|id| **id != status.node && alive.contains(id));
        let rank = |id: &&NodeId| {
            let witness =
                status.members.get(id).is_some_and(|member| member.role == NodeRole::Witness);
            (witness, status.lag.get(id).copied().unwrap_or(u64::MAX), **id)
        };
        may.min_by_key(rank).copied()
    }

    async fn write(&self, change: ChangeRequest, retain: bool) -> Result<(), ChangeError> {
        let write = write(&self.shared().raft, change, retain);
        match tokio::time::timeout(WRITE_TIMEOUT, write).await {
            Ok(outcome) => outcome,
            Err(_) => Err(ChangeError::Undecided),
        }
    }

    async fn propose(&self, command: &Command) -> Result<Reply, ChangeError> {
        propose(&self.handle, command).await
    }

    fn status(&self) -> RaftStatus {
        self.handle.status()
    }

    fn state(&self) -> &holdline_storage::StateReader {
        &self.shared().reader
    }

    fn shared(&self) -> &Arc<RaftShared> {
        &self.handle.shared
    }
}

/// Assigns a node ID.
pub(crate) async fn admit(handle: &RaftHandle, request: AdmitNode) -> Result<NodeId, ChangeError> {
    admit_node(handle, request).await
}

/// Returns whether a member is close enough to the end of the log to take over calls immediately.
pub(crate) fn ready(last_log: Option<u64>, applied: Option<u64>) -> bool {
    let behind = last_log.unwrap_or(0).saturating_sub(applied.unwrap_or(0));
    applied.is_some() && behind <= CAUGHT_UP
}

async fn admit_node(handle: &RaftHandle, request: AdmitNode) -> Result<NodeId, ChangeError> {
    match propose(handle, &Command::AdmitNode(Box::new(request))).await? {
        Reply::Node(node) => Ok(node),
        // Apply never gives any other reply to this command.
        _ => Err(ChangeError::Undecided),
    }
}

async fn propose(handle: &RaftHandle, command: &Command) -> Result<Reply, ChangeError> {
    match handle.propose(command).await {
        Ok(Reply::Rejected(rejection)) => Err(ChangeError::Rejected(rejection)),
        Ok(reply) => Ok(reply),
        Err(ProposeError::Submit(_)) => Err(ChangeError::NotLeader),
        Err(ProposeError::Undecided(_)) => Err(ChangeError::Undecided),
    }
}

async fn write(
    raft: &RaftInstance,
    change: ChangeRequest,
    retain: bool,
) -> Result<(), ChangeError> {
    match raft.change_membership(change, retain).await {
        Ok(_) => Ok(()),
        Err(RaftError::Fatal(_)) => Err(ChangeError::NotLeader),
        Err(RaftError::APIError(error)) => Err(from_raft_error(error)),
    }
}

fn from_raft_error(error: ClientWriteError<TypeConfig>) -> ChangeError {
    match error {
        // A new leader changes no membership before its first entry is committed. The caller retries.
        ClientWriteError::ForwardToLeader(_)
        | ClientWriteError::ChangeMembershipError(ChangeMembershipError::UncommittedLeaderLog(_)) => {
            ChangeError::NotLeader
        }
        ClientWriteError::ChangeMembershipError(ChangeMembershipError::InProgress(_)) => {
            ChangeError::Busy
        }
        ClientWriteError::ChangeMembershipError(ChangeMembershipError::LearnerNotFound(
            not_found,
        )) => ChangeError::UnknownNode { node: not_found.node_id },
        ClientWriteError::ChangeMembershipError(error) => {
            tracing::warn!(
                event = "membership.change_rejected", %error,
                "Raft rejected a membership change"
            );
            ChangeError::Busy
        }
        ClientWriteError::LogEntryDiscarded(_) | ClientWriteError::PreconditionFailed(_) => {
            ChangeError::Undecided
        }
    }
}

/// A member that lags by at most this many entries counts as caught up.
pub(crate) const CAUGHT_UP: u64 = 1_000;

/// The timeout for moving a node's slots away.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(6);
const POLL: Duration = Duration::from_millis(20);

/// How long a change waits for earlier ones. Shorter than the requester's timeout.
const LOCK_TIMEOUT: Duration = Duration::from_secs(15);

/// The timeout for committing a change.
const WRITE_TIMEOUT: Duration = Duration::from_secs(5);
