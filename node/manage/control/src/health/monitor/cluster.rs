//! The status of the cluster, from Raft, gossip and this node's copy of the replicated state.

use std::sync::Arc;

use holdline_cluster::gossip::{ClusterView, NodeTexts};
use holdline_model::{Name, NodeId, SlotRecord};
use holdline_raft::{Member, RaftStatus, Role};
use holdline_runtime::{Replica, ReplicaError};
use tokio::sync::watch;

use super::member_changes::MemberChanges;
use super::presence::Presence;
use crate::drain::{CallsAtAddress, calls_at_address};
use crate::formats;
use crate::health::status::{CAUGHT_UP, ClusterStatus, MemberStatus};
use crate::raft_timing::RaftTiming;
use crate::round_trips;

/// Reports the cluster as this node sees it.
#[derive(Debug)]
pub struct ClusterMonitor {
    pub(crate) name: Name,
    pub(crate) replica: Replica,
    pub(crate) view: watch::Receiver<ClusterView>,
    pub(crate) gossiped: watch::Receiver<Arc<NodeTexts>>,
    /// On the leader, the reason why slot moves keep being rejected.
    pub(crate) rejected_moves: watch::Receiver<Option<String>>,
    pub(crate) timing: RaftTiming,
    pub(crate) changes: MemberChanges,
}

impl ClusterMonitor {
    /// Returns the status with each member's calls, which reads the disk.
    pub async fn status(&self) -> Result<ClusterStatus, ReplicaError> {
        let counts = self.replica.read(|state| state.count_calls()).await?;
        let mut status = self.status_without_calls();
        let slots = self.replica.state.slots();
        for member in &mut status.members {
            let owned = slots.iter().filter(|slot| slot.owner == member.node);
            for count in owned.filter_map(|slot| counts.get(&slot.slot)) {
                member.calls += usize::try_from(count.active()).unwrap_or(0);
                member.ringing += usize::try_from(count.inviting).unwrap_or(0);
            }
            if member.record.as_ref().is_some_and(|record| record.draining && !record.failed) {
                let node = member.node;
                member.calls_at_address =
                    self.replica.read(move |state| calls_at_address(state, node)).await?;
            }
        }
        Ok(status)
    }

    /// Returns the status from memory, with all call counts set to zero.
    pub fn status_without_calls(&self) -> ClusterStatus {
        let Replica { raft, state, .. } = &self.replica;
        let me = self.replica.node;
        let status = raft.status();
        let slots = state.slots();
        let members = self.members(&status, &slots);
        ClusterStatus {
            cluster: self.name.clone(),
            cluster_id: raft.cluster_id().get(),
            founding_problems: raft.founding_problems(),
            format: state.format(),
            served_by: me,
            leader: status.leader,
            term: status.term,
            committed_index: status.committed.unwrap_or(0),
            // Read late, so that the status reflects no entry beyond this index.
            applied_index: raft.applied_index().unwrap_or(0),
            formed: state.cluster().is_some(),
            configured: state.config().is_some(),
            slots: slots.len(),
            members,
            cdr_copies: raft.cdr_copies(),
            lost_cdrs: state.cdr_retention().lost,
            rejected_moves: self.rejected_moves.borrow().clone(),
            roster: state.cluster().map(|record| record.roster).unwrap_or_default(),
            round_trips: round_trips::matrix(me, &raft.round_trips(), &self.gossiped.borrow()),
            times: self.timing.status(),
            changes: self.changes.all(),
        }
    }

    pub(crate) fn is_alive(&self, node: NodeId) -> bool {
        Presence::read(&self.replica, &self.view).is_alive(node)
    }

    fn members(&self, status: &RaftStatus, slots: &[SlotRecord]) -> Vec<MemberStatus> {
        let Replica { raft, state, clock, .. } = &self.replica;
        let me = self.replica.node;
        let presence = Presence::read(&self.replica, &self.view);
        let now = clock.now();
        let ours = state.node(me);
        let reads = formats::readers(&status.members, state, &presence.view);
        let member = |(node, member): (&NodeId, &Member)| MemberStatus {
            node: *node,
            pop: member.pop.clone(),
            voter: status.voters.contains(node),
            role: member.role,
            rpc: member.rpc.clone(),
            safe: self.is_safe(*node, status, &presence),
            alive: presence.is_alive(*node),
            impairment: presence.impairments.get(node).copied(),
            lost: presence.lost(ours.as_ref(), state.node(*node).as_ref(), now),
            record: state.node(*node).map(|mut record| {
                record.up_at = clock.read().offset.to_utc(record.up_at);
                record
            }),
            reads: reads.get(node).copied().flatten(),
            log_lag: if *node == me {
                Some(status.last_log.unwrap_or(0).saturating_sub(status.applied.unwrap_or(0)))
            } else {
                status.entries_behind(*node, raft.first_index())
            },
            slots_owned: slots.iter().filter(|slot| slot.owner == *node).count(),
            slots_preferred: slots.iter().filter(|slot| slot.preferred_owner == *node).count(),
            calls: 0,
            ringing: 0,
            calls_at_address: CallsAtAddress::default(),
        };
        status.members.iter().map(member).collect()
    }

    /// Returns whether calls can fail over to a node. The leader uses replication lag; other nodes
    /// use gossip.
    fn is_safe(&self, node: NodeId, status: &RaftStatus, presence: &Presence) -> bool {
        let is_caught_up = if node == self.replica.node {
            self.replica.raft.lease().is_safe()
        } else if status.role == Role::Leader {
            status.lag.get(&node).is_some_and(|lag| *lag <= CAUGHT_UP)
        } else {
            presence.view.live.get(&node).is_some_and(|member| member.status.load.safe)
        };
        let votes = status.voters.contains(&node) && !status.changing.contains(&node);
        votes && presence.is_alive(node) && is_caught_up
    }
}
