//! The leader's membership tasks: promoting learners that have caught up, rebalancing slots, and
//! completing removals.

use holdline_cluster::ownership::{NodeState, PlanOptions, Presence, balance};
use holdline_model::{Command, Name, NodeId, NodeRole, RemoveNode, SetPreferredOwners};
use holdline_raft::{ChangeError, MemberChange, RaftStatus};
use tracing::{debug, info};

use super::{LeaderLoop, UpSince};

impl LeaderLoop {
    /// Runs the membership tasks. Called once a second on the leader.
    pub(super) async fn reconcile_members(&self, up: &mut UpSince, logged: &mut Option<NodeId>) {
        let status = self.raft.status();
        let nodes = self.nodes(up);
        if nodes.is_empty() || self.finish_removal(&status, &nodes).await {
            return;
        }
        self.rebalance(&nodes).await;
        if self.config.cluster.auto_promote {
            self.promote(&status, &nodes, logged);
        }
        let mut candidates = nodes;
        candidates.retain(|candidate| self.raft.is_well_connected(candidate.node));
        let pops = &self.config.cluster.leader_pops;
        if let Some(node) = better_leader(self.me, &candidates, &status, pops, &self.plan) {
            self.transfer_leadership(node);
        }
    }

    /// Transfers leadership to `node` in the background.
    fn transfer_leadership(&self, node: NodeId) {
        let raft = self.raft.clone();
        info!(
            event = "leader.transferring", %node,
            "transferring leadership to a better placed node"
        );
        self.tasks.spawn(async move {
            let change = MemberChange::Transfer { to: Some(node) };
            if let Err(error) = raft.change_members_now(change).await {
                debug!(%node, %error, "leadership transfer failed");
            }
        });
    }

    /// Reassigns preferred owners so that every member has an equal share of slots.
    async fn rebalance(&self, nodes: &[NodeState]) {
        let slots = self.state.slots();
        // Do not rebalance while a failback is pending.
        let is_alive = |preferred_owner| {
            nodes
                .iter()
                .any(|state| state.node == preferred_owner && state.verdict == Presence::Alive)
        };
        if slots
            .iter()
            .any(|slot| slot.owner != slot.preferred_owner && is_alive(slot.preferred_owner))
        {
            return;
        }
        let preferred_owners = balance(&slots, nodes, &self.plan);
        if preferred_owners.is_empty() {
            return;
        }
        info!(
            event = "slots.rebalanced",
            slots = preferred_owners.len(),
            "rebalancing preferred owners so that every member has an equal share of slots"
        );
        let set = SetPreferredOwners { preferred_owners, at: self.clock.utc() };
        self.propose(Command::SetPreferredOwners(set), "rebalance the slots").await;
    }

    /// Promotes a learner that has caught up. `logged` is the last node whose deferred promotion
    /// was logged.
    fn promote(&self, status: &RaftStatus, nodes: &[NodeState], logged: &mut Option<NodeId>) {
        let Some(cluster) = self.state.cluster() else { return };
        let eligible = |state: &&NodeState| {
            !status.voters.contains(&state.node)
                && status.members.contains_key(&state.node)
                && state.verdict == Presence::Alive
                && state.caught_up
                && !cluster.roster.needs_manual_promotion(state.node)
        };
        let learners: Vec<_> = nodes.iter().filter(eligible).map(|state| state.node).collect();
        let alive =
            nodes.iter().filter(|state| state.voter && state.verdict == Presence::Alive).count();
        let is_settled =
            |node| self.view.borrow().live.get(node).is_some_and(|peer| peer.status.load.settled);
        let can_wait = vote_can_wait(status.voters.len(), alive, learners.len());
        let Some(&node) = learners.iter().find(|node| !can_wait || is_settled(node)) else {
            if let Some(&node) =
                learners.first().filter(|node| logged.replace(**node) != Some(**node))
            {
                info!(
                    event = "member.promotion_deferred", %node,
                    "promotion deferred while a voter is down, until the node has fetched \
                     and indexed the CDRs; `holdline member replace` promotes it in place of \
                     that voter now"
                );
            }
            return;
        };
        let raft = self.raft.clone();
        // A promotion commits two entries, so it must not block the loop.
        self.tasks.spawn(async move {
            match raft.change_members_now(MemberChange::Promote { node }).await {
                Ok(_) => info!(
                    event = "member.promoted", %node,
                    "the node has caught up and is now a voter"
                ),
                Err(ChangeError::Busy | ChangeError::IsVoter { .. }) => {}
                Err(error) => debug!(%node, %error, "the node cannot be promoted yet"),
            }
        });
    }

    /// Completes a removal that a failed leader left unfinished: the node is out of the Raft
    /// membership but not yet recorded as removed. Returns whether there was one.
    async fn finish_removal(&self, status: &RaftStatus, nodes: &[NodeState]) -> bool {
        let slots = self.state.slots();
        let is_gone = |node: &NodeId| {
            !status.members.contains_key(node) && !slots.iter().any(|slot| slot.owner == *node)
        };
        let known = self.state.nodes().into_iter().filter(|record| record.removed.is_none());
        let Some(node) = known.map(|record| record.node).find(is_gone) else { return false };
        let preferred_slots = |successor: NodeId| {
            slots.iter().filter(|slot| slot.preferred_owner == successor).count()
        };
        let eligible =
            nodes.iter().filter(|state| state.may_own && state.verdict == Presence::Alive);
        let successor = eligible
            .map(|state| state.node)
            .min_by_key(|successor| (preferred_slots(*successor), *successor));
        let remove = RemoveNode { node, successor, at: self.clock.utc() };
        self.propose(Command::RemoveNode(remove), "finish the removal of a node").await;
        true
    }
}

/// Returns whether another voter would only enlarge the quorum while voters are down. The failure
/// tolerance would not improve, and every commit would wait for the new voter.
const fn vote_can_wait(voters: usize, alive: usize, learners: usize) -> bool {
    learners == 1 && alive < voters && alive * 2 == voters + 1
}

/// Returns a healthy voter that should lead instead of this node. Full nodes rank above witnesses,
/// and then by the order of `pops`.
fn better_leader(
    me: NodeId,
    nodes: &[NodeState],
    status: &RaftStatus,
    pops: &[Name],
    options: &PlanOptions,
) -> Option<NodeId> {
    let rank = |node: NodeId| {
        let member = status.members.get(&node)?;
        let preference = pops.iter().position(|pop| *pop == member.pop).unwrap_or(pops.len());
        Some((member.role == NodeRole::Witness, preference))
    };
    let own = rank(me)?;
    let eligible = nodes.iter().filter(|state| {
        state.node != me
            && state.voter
            && state.verdict == Presence::Alive
            && state.caught_up
            && !state.draining
            && u128::from(state.up_for_ms) >= options.failback_delay.as_millis()
    });
    let best = eligible.filter_map(|state| Some((rank(state.node)?, state.node))).min()?;
    (best.0 < own).then_some(best.1)
}

#[cfg(test)]
mod tests {
    use std::collections::{BTreeMap, BTreeSet};
    use std::time::Duration;

    use holdline_raft::{Member, Role};

    use super::*;

    const OPTIONS: PlanOptions = PlanOptions { failback_delay: Duration::from_secs(1) };

    /// Builds nodes 1, 2, … with one PoP letter each. A capital letter is a witness.
    fn cluster(pops: &str) -> (Vec<NodeState>, RaftStatus) {
        let mut members = BTreeMap::new();
        let mut nodes = Vec::new();
        for (pop, id) in pops.chars().zip(1_u64..) {
            let node = NodeId(id);
            let is_witness = pop.is_uppercase();
            let pop = Name::from(pop.to_lowercase().to_string());
            let role = if is_witness { NodeRole::Witness } else { NodeRole::Full };
            let rpc = ([127, 0, 0, 1], 7060).into();
            members.insert(node, Member { rpc, pop: pop.clone(), role });
            nodes.push(NodeState {
                node,
                pop,
                address_scope: holdline_model::AddressScope::Pop,
                verdict: Presence::Alive,
                caught_up: true,
                up_for_ms: 1_000,
                draining: false,
                media_overloaded: false,
                is_leader: false,
                voter: true,
                may_own: !is_witness,
            });
        }
        let status = RaftStatus {
            changing: Default::default(),
            node: NodeId(1),
            role: Role::Leader,
            term: 1,
            leader: Some(NodeId(1)),
            last_log: None,
            committed: None,
            applied: None,
            snapshot: None,
            purged: None,
            voters: members.keys().copied().collect::<BTreeSet<_>>(),
            members,
            lag: BTreeMap::new(),
            quorum_age: None,
            failures_tolerated: None,
        };
        (nodes, status)
    }

    fn found(me: u64, pops: &str, preferred: &[&str]) -> Option<u64> {
        let (nodes, status) = cluster(pops);
        let preferred: Vec<Name> = preferred.iter().map(|pop| Name::from(*pop)).collect();
        better_leader(NodeId(me), &nodes, &status, &preferred, &OPTIONS).map(|node| node.0)
    }

    #[test]
    fn leadership_moves_to_the_most_preferred_pop_with_a_healthy_voter() {
        assert_eq!(found(1, "abc", &[]), None);
        assert_eq!(found(1, "abc", &["c", "b"]), Some(3));
        assert_eq!(found(2, "abc", &["c", "b"]), Some(3));
        assert_eq!(found(3, "abc", &["c", "b"]), None);
        assert_eq!(found(1, "aabb", &["b"]), Some(3), "the lowest ID wins a tie");
        assert_eq!(found(1, "abc", &["d"]), None, "a PoP without members");
    }

    #[test]
    fn defers_only_a_promotion_that_adds_no_failure_tolerance() {
        assert!(vote_can_wait(3, 2, 1) && vote_can_wait(5, 3, 1));
        for (voters, alive, learners) in
            [(1, 1, 1), (2, 2, 1), (3, 3, 1), (3, 2, 2), (4, 3, 1), (5, 4, 1)]
        {
            assert!(!vote_can_wait(voters, alive, learners), "{alive} of {voters}, {learners}");
        }
    }

    #[test]
    fn a_witness_does_not_lead_if_another_can() {
        assert_eq!(found(3, "abC", &[]), Some(1));
        assert_eq!(found(1, "abC", &["c"]), None, "not even in the preferred PoP");
    }

    #[test]
    fn an_ineligible_node_does_not_receive_leadership() {
        let preferred = [Name::from("b")];
        for change in [
            (|node| node.caught_up = false) as fn(&mut NodeState),
            |node| node.draining = true,
            |node| node.voter = false,
            |node| node.up_for_ms = 999,
            |node| node.verdict = Presence::Suspect,
        ] {
            let (mut nodes, status) = cluster("aab");
            change(&mut nodes[2]);
            assert_eq!(better_leader(NodeId(1), &nodes, &status, &preferred, &OPTIONS), None);
        }
    }
}
