//! `/v1/members` and `/v1/leader/transfer`: membership changes and leadership transfer.

use std::net::SocketAddr;

use axum::Json;
use axum::extract::State;
use axum::http::StatusCode;
use holdline_model::{MemberState, Name, NodeId, NodeRole, RosterEntry, limits};
use holdline_raft::{ChangedMembership, MemberChange, Tolerance};
use serde::{Deserialize, Serialize};
use utoipa::{IntoParams, ToSchema};

use crate::cluster_api::{ClusterStatus, MemberStatus};
use crate::health::{evaluate, quorum_of};
use crate::params::{self, NodePath, PathParams, QueryParams};
use crate::problem::kind::{BadRequest, MembershipChangeRejected, NotFound};
use crate::view::enums;
use crate::view::time::{self, Timestamp};
use crate::{AdminOptions, Caller, Problem};

type MembersChanged = Result<Json<MembershipChangeView>, Problem>;

#[derive(Debug, Deserialize, IntoParams)]
#[serde(deny_unknown_fields)]
#[into_params(parameter_in = Query)]
pub(crate) struct ExpectQuery {
    /// The new node's address for inter-node RPC
    #[param(example = "127.0.0.14:7060")]
    rpc: String,
    /// The new node's PoP
    #[param(min_length = 1, max_length = 64, default = "default")]
    pop: Option<String>,
    /// The new node's role; a witness votes but owns no calls
    #[serde(default)]
    #[param(inline)]
    role: ExpectedRole,
}

#[derive(Clone, Copy, Debug, Default, Deserialize, ToSchema)]
#[serde(rename_all = "lowercase")]
#[schema(default = "full")]
enum ExpectedRole {
    #[default]
    Full,
    Witness,
}

#[derive(Debug, Deserialize, IntoParams)]
#[serde(deny_unknown_fields)]
#[into_params(parameter_in = Query)]
pub(crate) struct SuccessorQuery {
    /// The node that inherits the removed node's slots and SIP addresses
    #[param(value_type = Option<u64>, minimum = 1)]
    successor: Option<String>,
    /// Remove the node even if it may have the only copy of some CDRs, which are then lost
    #[param(default = false)]
    #[serde(default)]
    force: bool,
}

#[derive(Debug, Deserialize, IntoParams)]
#[serde(deny_unknown_fields)]
#[into_params(parameter_in = Query)]
pub(crate) struct ReplaceQuery {
    /// The replacement node
    #[param(value_type = u64, minimum = 1, example = 4)]
    with: String,
    /// Remove the node even if it may have the only copy of some CDRs, which are then lost
    #[param(default = false)]
    #[serde(default)]
    force: bool,
}

#[derive(Debug, Deserialize, IntoParams)]
#[serde(deny_unknown_fields)]
#[into_params(parameter_in = Query)]
pub(crate) struct TransferQuery {
    /// The new leader; defaults to the most up-to-date node
    #[param(value_type = Option<u64>, minimum = 1)]
    to: Option<String>,
}

/// List members, including expected and removed ones, with the quorum status
#[utoipa::path(
    get, path = "/v1/members", operation_id = "listMembers", tag = "members",
    responses((status = 200, description = "The members, ordered by id", body = MembersView)),
)]
pub(crate) async fn list(
    State(options): State<AdminOptions>,
) -> Result<Json<MembersView>, Problem> {
    Ok(Json(MembersView::from(&options.api.cluster().await?)))
}

/// Reserve a node id for a node that will join from an address
#[utoipa::path(
    post, path = "/v1/members", operation_id = "addMember", tag = "members", params(ExpectQuery),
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
    let rpc = params::parse::<SocketAddr>("rpc", &query.rpc, "192.0.2.14:7060")?;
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
    post, path = "/v1/members/{id}/promote", operation_id = "promoteMember", tag = "members",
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
    post, path = "/v1/members/{id}/demote", operation_id = "demoteMember", tag = "members",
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
    delete, path = "/v1/members/{id}", operation_id = "removeMember", tag = "members",
    params(NodePath, SuccessorQuery),
    responses(
        (status = 200, description = "The change is committed", body = MembershipChangeView),
        BadRequest, NotFound, MembershipChangeRejected,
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
    change_members(&options, &caller, MemberChange::Remove { node, successor, force: query.force })
        .await
}

/// Replace a node with another member
#[utoipa::path(
    post, path = "/v1/members/{id}/replace", operation_id = "replaceMember", tag = "members",
    params(NodePath, ReplaceQuery),
    responses(
        (status = 200, description = "The change is committed", body = MembershipChangeView),
        BadRequest, NotFound, MembershipChangeRejected,
    ),
)]
pub(crate) async fn replace(
    State(options): State<AdminOptions>,
    caller: Caller,
    PathParams(path): PathParams<NodePath>,
    QueryParams(query): QueryParams<ReplaceQuery>,
) -> MembersChanged {
    let (old, new) = (path.node()?, node("with", &query.with)?);
    change_members(&options, &caller, MemberChange::Replace { old, new, force: query.force }).await
}

/// Transfer leadership to another node
#[utoipa::path(
    post, path = "/v1/leader/transfer", operation_id = "transferLeader", tag = "members",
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
    let changed = MembershipChangeView::from(options.api.change_members(change).await?);
    caller.audit([format!("node {} {what}", changed.node)]);
    caller.changed("members", &changed.before, &changed.after);
    Ok(Json(changed))
}

/// The current, expected and removed members.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct MembersView {
    /// The quorum status.
    pub votes: ToleranceView,
    /// Weaknesses in the number or placement of voters, each with a fix.
    pub warnings: Vec<String>,
    /// The highest node id ever assigned.
    pub highest_id: u64,
    /// The members, ordered by id.
    pub members: Vec<MemberView>,
    /// Recent membership changes requested through the responding node.
    pub changes: Vec<MemberChangeView>,
}

/// A requested membership change.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct MemberChangeView {
    /// When the change was requested.
    pub requested_at: Timestamp,
    /// A description of the change.
    #[schema(example = "remove node 3")]
    pub change: String,
    /// `in progress`, `done`, or the error.
    #[schema(example = "made")]
    pub outcome: String,
}

/// A current, expected or removed member.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct MemberView {
    /// The node id.
    pub id: u64,
    /// `voter`, `learner`, `expected` or `removed`.
    #[schema(value_type = enums::MemberKind)]
    pub state: String,
    /// `full` or `witness`.
    #[schema(value_type = enums::MemberRole)]
    pub role: String,
    /// The member's PoP.
    pub pop: String,
    /// The address for inter-node RPC.
    #[schema(value_type = String)]
    pub rpc: SocketAddr,
    /// Whether the member is alive.
    pub alive: bool,
    /// Whether the member is the leader.
    pub leader: bool,
    /// Whether calls can fail over to the member: it is a voter, alive and caught up.
    pub failover_ready: bool,
    /// Whether the member stays a learner until an operator promotes it.
    pub manual_promotion: bool,
    /// Replication lag in log entries; `null` if the responding node does not know it.
    pub lag: Option<u64>,
    /// Whether the member has a copy of all CDRs; `null` if it has not reported.
    pub has_all_cdrs: Option<bool>,
    /// The number of slots that the member owns.
    pub slots_owned: usize,
    /// The number of slots whose preferred owner it is.
    pub slots_preferred: usize,
    /// The number of active calls that it owns.
    pub calls: usize,
    /// The round-trip time from the responding node, in microseconds; `null` if unknown.
    pub round_trip_us: Option<u64>,
    /// When the member was removed.
    pub removed_at: Option<Timestamp>,
}

/// The quorum status.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct ToleranceView {
    /// The number of voters.
    pub voters: u32,
    /// The number of voters that are alive.
    pub alive: u32,
    /// The number of voters needed for a quorum.
    pub quorum: u32,
    /// How many more voters can fail before the quorum is lost.
    pub failure_tolerance: u32,
}

/// A committed membership change.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct MembershipChangeView {
    /// The affected node, or the new leader.
    pub node: u64,
    /// The quorum status before the change.
    pub before: ToleranceView,
    /// The quorum status after the change.
    pub after: ToleranceView,
}

impl From<Tolerance> for ToleranceView {
    fn from(tolerance: Tolerance) -> Self {
        let Tolerance { voters, alive, needed } = tolerance;
        Self {
            voters,
            alive,
            quorum: needed,
            failure_tolerance: tolerance.failure_tolerance().unwrap_or(0),
        }
    }
}

impl From<ChangedMembership> for MembershipChangeView {
    fn from(changed: ChangedMembership) -> Self {
        let ChangedMembership { node, before, after } = changed;
        Self { node: node.0, before: before.into(), after: after.into() }
    }
}

impl From<&ClusterStatus> for MembersView {
    fn from(cluster: &ClusterStatus) -> Self {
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
            cluster.members.iter().map(|member| MemberView::new(member, cluster)).collect();
        let others = cluster.roster.entries.iter();
        let others = others.filter(|it| !cluster.members.iter().any(|known| known.node == it.node));
        members.extend(others.map(MemberView::absent));
        members.sort_by_key(|member| member.id);
        let highest_id = members.iter().map(|member| member.id).max().unwrap_or_default();
        let highest_id = cluster.roster.highest.0.max(highest_id);
        let changes = cluster.changes.iter().map(|known| MemberChangeView {
            requested_at: time::format(known.at),
            change: known.change.clone(),
            outcome: known.outcome.clone(),
        });
        let warnings = crate::placement::warnings(cluster);
        Self { votes, warnings, highest_id, members, changes: changes.collect() }
    }
}

impl MemberView {
    fn new(member: &MemberStatus, cluster: &ClusterStatus) -> Self {
        let held = cluster.roster.needs_manual_promotion(member.node) && !member.voter;
        Self {
            id: member.node.0,
            state: if member.voter { "voter" } else { "learner" }.to_owned(),
            role: member.role.as_str().to_owned(),
            pop: member.pop.to_string(),
            rpc: member.rpc,
            alive: member.alive,
            leader: cluster.leader == Some(member.node),
            failover_ready: member.safe,
            manual_promotion: held,
            lag: member.log_lag,
            has_all_cdrs: crate::cdr_copies::has_all(cluster, member.node),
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
    fn absent(entry: &RosterEntry) -> Self {
        let state = match entry.state {
            MemberState::Expected | MemberState::Admitted => "expected",
            MemberState::Removed => "removed",
        };
        let removed = entry.state == MemberState::Removed;
        Self {
            id: entry.node.0,
            state: state.to_owned(),
            role: entry.role.as_str().to_owned(),
            pop: entry.pop.to_string(),
            rpc: entry.rpc,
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
}
