//! The members and their PoPs, membership changes, and the transfer of leadership.

use std::sync::Arc;

use holdline_api::kind::{BadRequest, NotFound};
use holdline_api::{
    ExpectQuery, MemberApi, MemberChangeView, MemberKind, MemberRole, MemberView, MembersView,
    MembershipChangeView, PopsView, Problem, ReplaceQuery, SuccessorQuery, ToleranceView,
    TransferQuery, time,
};
use holdline_control::health::rules::{cdr_copies, evaluate, placement, quorum_of};
use holdline_control::{
    ClusterApiError, ClusterMonitor, ClusterStatus, Control, MemberStatus, Membership,
};
use holdline_model::{MemberState, Name, NodeAddress, NodeId, NodeRole, RosterEntry, limits};
use holdline_raft::{ChangedMembership, MemberChange, Tolerance};

use crate::dispatch::Context;
use crate::{Caller, params};

pub(super) struct Members {
    cluster: Arc<ClusterMonitor>,
    membership: Membership,
}

impl MemberApi<Context> for Members {
    async fn list_members(&self, _: &Context) -> Result<MembersView, Problem> {
        Ok(members_view(&self.cluster.status().await?))
    }

    async fn add_member(
        &self,
        Context { caller, .. }: &Context,
        query: ExpectQuery,
    ) -> Result<MembershipChangeView, Problem> {
        let rpc = params::parse::<NodeAddress>("rpc", &query.rpc, "192.0.2.14:7060")?;
        let pop = query.pop.as_deref().unwrap_or("default");
        if pop.is_empty() || pop.len() > limits::MAX_NAME_BYTES {
            let detail = format!("invalid pop \"{}\"", params::shortened(pop));
            return Err(BadRequest::problem(detail, "give 1 to 64 characters"));
        }
        let role = match query.role {
            MemberRole::Full => NodeRole::Full,
            MemberRole::Witness => NodeRole::Witness,
        };
        self.change(caller, MemberChange::Expect { rpc, pop: Name::from(pop), role }).await
    }

    async fn promote_member(
        &self,
        Context { caller, .. }: &Context,
        node: NodeId,
    ) -> Result<MembershipChangeView, Problem> {
        self.change(caller, MemberChange::Promote { node }).await
    }

    async fn demote_member(
        &self,
        Context { caller, .. }: &Context,
        node: NodeId,
    ) -> Result<MembershipChangeView, Problem> {
        self.change(caller, MemberChange::Demote { node }).await
    }

    async fn remove_member(
        &self,
        Context { caller, .. }: &Context,
        node: NodeId,
        query: SuccessorQuery,
    ) -> Result<MembershipChangeView, Problem> {
        let successor = query.successor.map(|text| parse_node("successor", &text)).transpose()?;
        if !query.yes {
            let effect = format!("permanently removes node {node} from the cluster");
            return Err(unconfirmed(&self.cluster.status().await?, &[node], effect, query.force));
        }
        self.change(caller, MemberChange::Remove { node, successor, force: query.force }).await
    }

    async fn replace_member(
        &self,
        Context { caller, .. }: &Context,
        old: NodeId,
        query: ReplaceQuery,
    ) -> Result<MembershipChangeView, Problem> {
        let new = parse_node("with", &query.with)?;
        if !query.yes {
            let effect = format!("permanently removes node {old} and replaces it with node {new}");
            return Err(unconfirmed(
                &self.cluster.status().await?,
                &[old, new],
                effect,
                query.force,
            ));
        }
        self.change(caller, MemberChange::Replace { old, new, force: query.force }).await
    }

    async fn transfer_leader(
        &self,
        Context { caller, .. }: &Context,
        query: TransferQuery,
    ) -> Result<MembershipChangeView, Problem> {
        let to = query.to.map(|text| parse_node("to", &text)).transpose()?;
        self.change(caller, MemberChange::Transfer { to }).await
    }

    async fn list_pops(&self, _: &Context) -> Result<PopsView, Problem> {
        Ok(PopsView::from(&self.cluster.status().await?))
    }
}

impl Members {
    pub(super) fn new(control: &Control) -> Self {
        Self { cluster: Arc::clone(&control.cluster), membership: control.membership.clone() }
    }

    async fn change(
        &self,
        caller: &Caller,
        change: MemberChange,
    ) -> Result<MembershipChangeView, Problem> {
        tracing::info!(
            event = "membership.change_requested",
            ?change,
            "membership change requested by an administrator"
        );
        let what = match change {
            MemberChange::Transfer { .. } => "leads",
            MemberChange::Remove { force: true, .. }
            | MemberChange::Replace { force: true, .. } => {
                "was changed without a check for the last copy of CDRs"
            }
            _ => "was changed",
        };
        let ChangedMembership { node, before, after } = self.membership.change(change).await?;
        let changed =
            MembershipChangeView { node: node.0, before: votes(before), after: votes(after) };
        caller.audit([format!("node {node} {what}")]);
        caller.changed("members", &changed.before, &changed.after);
        Ok(changed)
    }
}

fn parse_node(name: &str, text: &str) -> Result<NodeId, Problem> {
    params::parse(name, text, "4")
}

/// Returns the rejection of an unconfirmed removal, which is 404 if one of `nodes` is unknown.
fn unconfirmed(
    cluster: &ClusterStatus,
    nodes: &[NodeId],
    mut effect: String,
    force: bool,
) -> Problem {
    for &node in nodes {
        if !cluster.members.iter().any(|member| member.node == node)
            && !cluster.roster.is_present(node)
        {
            let detail = format!("node {node} is not a member");
            return NotFound::problem(detail, "GET /v1/members lists the members");
        }
    }
    if force {
        effect.push_str("; any CDRs that only the removed node has will be lost");
    }
    ClusterApiError::unconfirmed(effect).into()
}

fn votes(tolerance: Tolerance) -> ToleranceView {
    let Tolerance { voters, alive, needed } = tolerance;
    ToleranceView {
        voters,
        alive,
        quorum: needed,
        failure_tolerance: tolerance.failure_tolerance().unwrap_or(0),
    }
}

fn members_view(cluster: &ClusterStatus) -> MembersView {
    let verdict = evaluate(cluster);
    let count = |number: usize| u32::try_from(number).unwrap_or(u32::MAX);
    let voters = cluster.members.iter().filter(|member| member.voter).count();
    let votes = ToleranceView {
        voters: count(voters),
        alive: count(verdict.voters_alive),
        quorum: count(quorum_of(voters)),
        failure_tolerance: count(verdict.failure_tolerance),
    };
    let mut members: Vec<_> =
        cluster.members.iter().map(|member| member_view(member, cluster)).collect();
    let others = cluster.roster.entries.iter();
    let others =
        others.filter(|entry| !cluster.members.iter().any(|known| known.node == entry.node));
    members.extend(others.map(absent_view));
    members.sort_by_key(|member| member.id);
    let highest_id = members.iter().map(|member| member.id).max().unwrap_or_default();
    let highest_id = cluster.roster.highest.0.max(highest_id);
    let changes = cluster.changes.iter().map(|known| MemberChangeView {
        requested_at: time::format(known.at),
        change: known.change.clone(),
        outcome: known.outcome.clone(),
    });
    let warnings = placement::warnings(cluster);
    MembersView { votes, warnings, highest_id, members, changes: changes.collect() }
}

fn member_view(member: &MemberStatus, cluster: &ClusterStatus) -> MemberView {
    MemberView {
        id: member.node.0,
        state: if member.voter { MemberKind::Voter } else { MemberKind::Learner },
        role: member.role.into(),
        pop: member.pop.clone(),
        rpc: member.rpc.to_string(),
        alive: member.alive,
        leader: cluster.leader == Some(member.node),
        failover_ready: member.safe,
        manual_promotion: cluster.roster.needs_manual_promotion(member.node) && !member.voter,
        lag: member.log_lag,
        has_all_cdrs: cdr_copies::has_all(cluster, member.node),
        slots_owned: member.slots_owned,
        slots_preferred: member.slots_preferred,
        calls: member.calls,
        round_trip_us: cluster
            .round_trips
            .iter()
            .find(|trip| trip.from == cluster.served_by && trip.to == member.node)
            .map(|trip| trip.micros),
        removed_at: None,
    }
}

/// Returns the view of an expected or removed node.
fn absent_view(entry: &RosterEntry) -> MemberView {
    let state = match entry.state {
        MemberState::Expected | MemberState::Admitted => MemberKind::Expected,
        MemberState::Removed => MemberKind::Removed,
    };
    MemberView {
        id: entry.node.0,
        state,
        role: entry.role.into(),
        pop: entry.pop.clone(),
        rpc: entry.rpc.to_string(),
        alive: false,
        leader: false,
        failover_ready: false,
        manual_promotion: entry.manual_promotion,
        lag: None,
        has_all_cdrs: None,
        slots_owned: 0,
        slots_preferred: 0,
        calls: 0,
        round_trip_us: None,
        removed_at: (state == MemberKind::Removed).then(|| time::format(entry.at)),
    }
}
