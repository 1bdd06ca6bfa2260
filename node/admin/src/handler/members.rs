//! `/v1/members`, `/v1/leader/transfer` and `/v1/pops`: membership changes, leadership transfer, and
//! the placement of the members.

use axum::Json;
use axum::extract::State;
use axum::http::StatusCode;
use holdline_api as api;
use holdline_api::kind::{BadRequest, ConfirmationRequired, MembershipChangeRejected, NotFound};
use holdline_api::{
    ExpectQuery, ExpectedRole, MemberChangeView, MemberView, MembersView, MembershipChangeView,
    PopsView, Problem, ReplaceQuery, SuccessorQuery, ToleranceView, TransferQuery, time,
};
use holdline_control::health::{cdr_copies, evaluate, placement, quorum_of};
use holdline_control::{
    ChangedMembership, ClusterApiError, ClusterStatus, MemberChange, MemberStatus, Tolerance,
};
use holdline_model::{MemberState, Name, NodeAddress, NodeId, NodeRole, RosterEntry, limits};

use crate::params::{self, NodePath, PathParams, QueryParams};
use crate::{AdminOptions, Caller};

type MembersChanged = Result<Json<MembershipChangeView>, Problem>;

/// List members, including expected and removed ones, with the quorum status
#[utoipa::path(
    get, path = api::list_members::PATH, operation_id = "listMembers", tag = "members",
    responses((status = 200, description = "The members, ordered by id", body = MembersView)),
)]
pub(crate) async fn list(
    State(options): State<AdminOptions>,
) -> Result<Json<MembersView>, Problem> {
    Ok(Json(members_view(&options.api.cluster().await?)))
}

/// Reserve a node id for a node that will join from an address
#[utoipa::path(
    post, path = api::add_member::PATH, operation_id = "addMember", tag = "members", params(ExpectQuery),
    responses(
        (status = 201, description = "The id is reserved", body = MembershipChangeView),
        BadRequest, NotFound, MembershipChangeRejected,
    ),
)]
pub(crate) async fn expect(
    State(options): State<AdminOptions>,
    caller: Caller,
    QueryParams(query): QueryParams<ExpectQuery>,
) -> Result<(StatusCode, Json<MembershipChangeView>), Problem> {
    let rpc = params::parse::<NodeAddress>("rpc", &query.rpc, "192.0.2.14:7060")?;
    let pop = query.pop.as_deref().unwrap_or("default");
    if pop.is_empty() || pop.len() > limits::MAX_NAME_BYTES {
        let detail = format!("invalid pop \"{}\"", params::shortened(pop));
        return Err(BadRequest::problem(detail, "give 1 to 64 characters"));
    }
    let role = match query.role {
        ExpectedRole::Full => NodeRole::Full,
        ExpectedRole::Witness => NodeRole::Witness,
    };
    let change = MemberChange::Expect { rpc, pop: Name::from(pop), role };
    Ok((StatusCode::CREATED, change_members(&options, &caller, change).await?))
}

/// Promote a learner to voter
#[utoipa::path(
    post, path = api::promote_member::PATH, operation_id = "promoteMember", tag = "members",
    params(NodePath),
    responses(
        (status = 200, description = "The change is committed", body = MembershipChangeView),
        BadRequest, NotFound, MembershipChangeRejected,
    ),
)]
pub(crate) async fn promote(
    State(options): State<AdminOptions>,
    caller: Caller,
    PathParams(path): PathParams<NodePath>,
) -> MembersChanged {
    let node = path.node()?;
    change_members(&options, &caller, MemberChange::Promote { node }).await
}

/// Demote a voter to learner, after moving its slots
#[utoipa::path(
    post, path = api::demote_member::PATH, operation_id = "demoteMember", tag = "members",
    params(NodePath),
    responses(
        (status = 200, description = "The change is committed", body = MembershipChangeView),
        BadRequest, NotFound, MembershipChangeRejected,
    ),
)]
pub(crate) async fn demote(
    State(options): State<AdminOptions>,
    caller: Caller,
    PathParams(path): PathParams<NodePath>,
) -> MembersChanged {
    let node = path.node()?;
    change_members(&options, &caller, MemberChange::Demote { node }).await
}

/// Remove a node permanently, after moving its slots
#[utoipa::path(
    delete, path = api::remove_member::PATH, operation_id = "removeMember", tag = "members",
    params(NodePath, SuccessorQuery),
    responses(
        (status = 200, description = "The change is committed", body = MembershipChangeView),
        BadRequest, NotFound, MembershipChangeRejected, ConfirmationRequired,
    ),
)]
pub(crate) async fn remove(
    State(options): State<AdminOptions>,
    caller: Caller,
    PathParams(path): PathParams<NodePath>,
    QueryParams(query): QueryParams<SuccessorQuery>,
) -> MembersChanged {
    let node = path.node()?;
    let successor = query
        .successor
        .as_deref()
        .map(|successor| self::node("successor", successor))
        .transpose()?;
    if !query.yes {
        let effect = format!("permanently removes node {} from the cluster", node.0);
        return Err(unconfirmed(&options.api.cluster().await?, &[node], effect, query.force));
    }
    change_members(&options, &caller, MemberChange::Remove { node, successor, force: query.force })
        .await
}

/// Replace a node with another member
#[utoipa::path(
    post, path = api::replace_member::PATH, operation_id = "replaceMember", tag = "members",
    params(NodePath, ReplaceQuery),
    responses(
        (status = 200, description = "The change is committed", body = MembershipChangeView),
        BadRequest, NotFound, MembershipChangeRejected, ConfirmationRequired,
    ),
)]
pub(crate) async fn replace(
    State(options): State<AdminOptions>,
    caller: Caller,
    PathParams(path): PathParams<NodePath>,
    QueryParams(query): QueryParams<ReplaceQuery>,
) -> MembersChanged {
    let (old, new) = (path.node()?, node("with", &query.with)?);
    if !query.yes {
        let effect =
            format!("permanently removes node {} and replaces it with node {}", old.0, new.0);
        return Err(unconfirmed(&options.api.cluster().await?, &[old, new], effect, query.force));
    }
    change_members(&options, &caller, MemberChange::Replace { old, new, force: query.force }).await
}

/// Returns the rejection of an unconfirmed removal, which is 404 if one of `nodes` is unknown.
fn unconfirmed(
    cluster: &ClusterStatus,
    nodes: &[NodeId],
    mut effect: String,
    force: bool,
) -> Problem {
    for &node in nodes {
        if !cluster.members.iter().any(|it| it.node == node) && !cluster.roster.is_present(node) {
            let detail = format!("node {} is not a member", node.0);
            return NotFound::problem(detail, "GET /v1/members lists the members");
        }
    }
    if force {
        effect.push_str("; any CDRs that only the removed node has will be lost");
    }
    ClusterApiError::unconfirmed(effect).into()
}

/// Transfer leadership to another node
#[utoipa::path(
    post, path = api::transfer_leader::PATH, operation_id = "transferLeader", tag = "members",
    params(TransferQuery),
    responses(
        (status = 200, description = "The change is committed", body = MembershipChangeView),
        BadRequest, NotFound, MembershipChangeRejected,
    ),
)]
pub(crate) async fn transfer(
    State(options): State<AdminOptions>,
    caller: Caller,
    QueryParams(query): QueryParams<TransferQuery>,
) -> MembersChanged {
    let to = query.to.as_deref().map(|to| node("to", to)).transpose()?;
    change_members(&options, &caller, MemberChange::Transfer { to }).await
}

fn node(name: &str, text: &str) -> Result<NodeId, Problem> {
    params::parse(name, text, "4")
}

async fn change_members(
    options: &AdminOptions,
    caller: &Caller,
    change: MemberChange,
) -> MembersChanged {
    tracing::info!(
        event = "membership.change_requested",
        ?change,
        "membership change requested by an administrator"
    );
    let what = match change {
        MemberChange::Transfer { .. } => "leads",
        MemberChange::Remove { force: true, .. } | MemberChange::Replace { force: true, .. } => {
            "was changed without a check for the last copy of CDRs"
        }
        _ => "was changed",
    };
    let ChangedMembership { node, before, after } = options.api.change_members(change).await?;
    let changed = MembershipChangeView { node: node.0, before: votes(before), after: votes(after) };
    caller.audit([format!("node {} {what}", changed.node)]);
    caller.changed("members", &changed.before, &changed.after);
    Ok(Json(changed))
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
    let others = others.filter(|it| !cluster.members.iter().any(|known| known.node == it.node));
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
    let held = cluster.roster.needs_manual_promotion(member.node) && !member.voter;
    MemberView {
        id: member.node.0,
        state: if member.voter { "voter" } else { "learner" }.to_owned(),
        role: member.role.as_str().to_owned(),
        pop: member.pop.to_string(),
        rpc: member.rpc.to_string(),
        alive: member.alive,
        leader: cluster.leader == Some(member.node),
        failover_ready: member.safe,
        manual_promotion: held,
        lag: member.log_lag,
        has_all_cdrs: cdr_copies::has_all(cluster, member.node),
        slots_owned: member.slots_owned,
        slots_preferred: member.slots_preferred,
        calls: member.calls,
        round_trip_us: cluster
            .round_trips
            .iter()
            .find(|it| (it.from, it.to) == (cluster.served_by, member.node))
            .map(|it| it.micros),
        removed_at: None,
    }
}

/// Returns the view of an expected or removed node.
fn absent_view(entry: &RosterEntry) -> MemberView {
    let state = match entry.state {
        MemberState::Expected | MemberState::Admitted => "expected",
        MemberState::Removed => "removed",
    };
    let removed = entry.state == MemberState::Removed;
    MemberView {
        id: entry.node.0,
        state: state.to_owned(),
        role: entry.role.as_str().to_owned(),
        pop: entry.pop.to_string(),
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
        removed_at: removed.then(|| time::format(entry.at)),
    }
}

/// List PoPs and the measured round-trip times between nodes
#[utoipa::path(
    get, path = api::list_pops::PATH, operation_id = "listPops", tag = "members",
    responses((status = 200, description = "The PoPs, ordered by name", body = PopsView)),
)]
pub(crate) async fn pops(State(options): State<AdminOptions>) -> Result<Json<PopsView>, Problem> {
    Ok(Json(PopsView::from(&options.api.cluster().await?)))
}
