//! `GET` and `POST /v1/members`, `DELETE /v1/members/{id}`, its `promote`, `demote` and `replace`, and
//! `POST /v1/leader/transfer`.

use std::net::SocketAddr;

use axum::Json;
use axum::extract::State;
use axum::http::StatusCode;
use holdline_model::{MemberStanding, Name, NodeId, NodeRole, RosterEntry, limits};
use holdline_raft::{ChangedMembership, MemberChange, Tolerance};
use serde::{Deserialize, Serialize};
use utoipa::{IntoParams, ToSchema};

use crate::cluster_api::{ClusterFacts, MemberFacts};
use crate::health::{judge, majority_of};
use crate::params::{self, NodePath, PathParams, QueryParams};
use crate::problem::kind::{BadRequest, MembersNotChanged, NotFound};
use crate::view::time::{self, Timestamp};
use crate::view::words;
use crate::{AdminOptions, Caller, Problem};

type MembersChanged = Result<Json<MembershipChangeView>, Problem>;

#[derive(Debug, Deserialize, IntoParams)]
#[serde(deny_unknown_fields)]
#[into_params(parameter_in = Query)]
pub(crate) struct ExpectQuery {
    /// Where other nodes will reach it
    #[param(example = "127.0.0.14:7060")]
    rpc: String,
    /// Its site
    #[param(min_length = 1, max_length = 64, default = "default")]
    pop: Option<String>,
    /// Its part: a witness votes, and owns no calls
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
    /// Who gets its home slots and SIP addresses
    #[param(value_type = Option<u64>, minimum = 1)]
    successor: Option<String>,
}

#[derive(Debug, Deserialize, IntoParams)]
#[serde(deny_unknown_fields)]
#[into_params(parameter_in = Query)]
pub(crate) struct ReplaceQuery {
    /// Who comes
    #[param(value_type = u64, minimum = 1, example = 4)]
    with: String,
}

#[derive(Debug, Deserialize, IntoParams)]
#[serde(deny_unknown_fields)]
#[into_params(parameter_in = Query)]
pub(crate) struct TransferQuery {
    /// Which node; the one that is furthest along if not named
    #[param(value_type = Option<u64>, minimum = 1)]
    to: Option<String>,
}

/// The members: who votes, to whom calls may fail over; those that are expected or were removed
#[utoipa::path(
    get, path = "/v1/members", operation_id = "listMembers", tag = "members",
    responses((status = 200, description = "By number", body = MembersView)),
)]
pub(crate) async fn list(
    State(options): State<AdminOptions>,
) -> Result<Json<MembersView>, Problem> {
    Ok(Json(MembersView::from(&options.api.cluster().await?)))
}

/// Give a number to a node that will join from an address
#[utoipa::path(
    post, path = "/v1/members", operation_id = "addMember", tag = "members", params(ExpectQuery),
    responses(
        (status = 201, description = "It has a number", body = MembershipChangeView),
        BadRequest, NotFound, MembersNotChanged,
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
        let detail = format!("pop \"{}\" is no name", params::shortened(pop));
        return Err(BadRequest::problem(detail, "give 1 to 64 characters"));
    }
    let role = match query.role {
        ExpectedRole::Full => NodeRole::Full,
        ExpectedRole::Witness => NodeRole::Witness,
    };
    let change = MemberChange::Expect { rpc, pop: Name::from(pop), role };
    Ok((StatusCode::CREATED, change_members(&options, &caller, change).await?))
}

/// Give a learner a vote
#[utoipa::path(
    post, path = "/v1/members/{id}/promote", operation_id = "promoteMember", tag = "members",
    params(NodePath),
    responses(
        (status = 200, description = "It is done", body = MembershipChangeView),
        BadRequest, NotFound, MembersNotChanged,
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

/// Take a voter's vote; its slots move first, and it stays
#[utoipa::path(
    post, path = "/v1/members/{id}/demote", operation_id = "demoteMember", tag = "members",
    params(NodePath),
    responses(
        (status = 200, description = "It is done", body = MembershipChangeView),
        BadRequest, NotFound, MembersNotChanged,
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

/// Remove a node for good; its slots move first
#[utoipa::path(
    delete, path = "/v1/members/{id}", operation_id = "removeMember", tag = "members",
    params(NodePath, SuccessorQuery),
    responses(
        (status = 200, description = "It is done", body = MembershipChangeView),
        BadRequest, NotFound, MembersNotChanged,
    ),
)]
pub(crate) async fn remove(
    State(options): State<AdminOptions>,
    caller: Caller,
    PathParams(path): PathParams<NodePath>,
    QueryParams(query): QueryParams<SuccessorQuery>,
) -> MembersChanged {
    let node = path.node()?;
    let successor = query.successor.as_deref().map(|successor| self::node("successor", successor)).transpose()?;
    change_members(&options, &caller, MemberChange::Remove { node, heir: successor }).await
}

/// Put another member in a node's place
#[utoipa::path(
    post, path = "/v1/members/{id}/replace", operation_id = "replaceMember", tag = "members",
    params(NodePath, ReplaceQuery),
    responses(
        (status = 200, description = "It is done", body = MembershipChangeView),
        BadRequest, NotFound, MembersNotChanged,
    ),
)]
pub(crate) async fn replace(
    State(options): State<AdminOptions>,
    caller: Caller,
    PathParams(path): PathParams<NodePath>,
    QueryParams(query): QueryParams<ReplaceQuery>,
) -> MembersChanged {
    let (old, new) = (path.node()?, node("with", &query.with)?);
    change_members(&options, &caller, MemberChange::Replace { old, new }).await
}

/// Have another node lead
#[utoipa::path(
    post, path = "/v1/leader/transfer", operation_id = "transferLeader", tag = "members",
    params(TransferQuery),
    responses(
        (status = 200, description = "It is done", body = MembershipChangeView),
        BadRequest, NotFound, MembersNotChanged,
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
        "an administrator changes the members"
    );
    let what = if matches!(change, MemberChange::Transfer { .. }) { "leads" } else { "is changed" };
    let changed = MembershipChangeView::from(options.api.change_members(change).await?);
    caller.did([format!("node {} {what}", changed.node)]);
    caller.changed("members", &changed.before, &changed.after);
    Ok(Json(changed))
}

/// The members, those that are expected and those that were removed.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct MembersView {
    /// How many vote, are alive and are needed.
    pub votes: ToleranceView,
    /// What is missing, if something is: one sentence each, with what to do.
    pub warnings: Vec<String>,
    /// The highest number that was ever given to a node.
    pub highest_id: u64,
    /// By number.
    pub members: Vec<MemberView>,
    /// The latest changes that the node which answers was asked for, and what became of them.
    pub changes: Vec<MemberChangeView>,
}

/// A change of the members that was asked for.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct MemberChangeView {
    /// When.
    pub requested_at: Timestamp,
    /// What was to be changed.
    #[schema(example = "remove node 3")]
    pub change: String,
    /// `under way`, `made`, or why not; or that it is not known.
    #[schema(example = "made")]
    pub outcome: String,
}

/// One of them.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct MemberView {
    /// Which node.
    pub id: u64,
    /// `voter`, `learner`, `expected` or `removed`.
    #[schema(value_type = words::MemberKind)]
    pub state: String,
    /// `full` or `witness`.
    #[schema(value_type = words::MemberRole)]
    pub role: String,
    /// Its site.
    pub pop: String,
    /// Where other nodes reach it.
    #[schema(value_type = String)]
    pub rpc: SocketAddr,
    /// Whether it is alive.
    pub alive: bool,
    /// Whether it leads.
    pub leader: bool,
    /// Calls may fail over to it: it votes, is alive and has nearly everything.
    pub failover_ready: bool,
    /// It stays without a vote until it is promoted by hand.
    pub manual_promotion: bool,
    /// Entries it has not got yet; `null` if the node that answers does not know.
    pub lag: Option<u64>,
    /// Slots it owns.
    pub slots_owned: usize,
    /// Slots whose home it is.
    pub slots_preferred: usize,
    /// Calls it owns that are up.
    pub calls: usize,
    /// The round trip from the node that answers, in microseconds; `null` if it is not known.
    pub round_trip_us: Option<u64>,
    /// When it was removed.
    pub removed_at: Option<Timestamp>,
}

/// How many voters may fail.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct ToleranceView {
    /// How many vote.
    pub voters: u32,
    /// How many of them are alive.
    pub alive: u32,
    /// How many are needed.
    pub quorum: u32,
    /// How many more may fail.
    pub failure_tolerance: u32,
}

/// A change that was made.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct MembershipChangeView {
    /// The node that was changed, or that leads now.
    pub node: u64,
    /// How it was before.
    pub before: ToleranceView,
    /// How it is now.
    pub after: ToleranceView,
}

impl From<Tolerance> for ToleranceView {
    fn from(tolerance: Tolerance) -> Self {
        let Tolerance { voters, alive, needed } = tolerance;
        Self { voters, alive, quorum: needed, failure_tolerance: tolerance.failure_tolerance().unwrap_or(0) }
    }
}

impl From<ChangedMembership> for MembershipChangeView {
    fn from(changed: ChangedMembership) -> Self {
        let ChangedMembership { node, before, after } = changed;
        Self { node: node.0, before: before.into(), after: after.into() }
    }
}

impl From<&ClusterFacts> for MembersView {
    fn from(facts: &ClusterFacts) -> Self {
        let verdict = judge(facts, &[]);
        let count = |number: usize| u32::try_from(number).unwrap_or(u32::MAX);
        let voters = facts.members.iter().filter(|member| member.voter).count();
        let votes = ToleranceView {
            voters: count(voters),
            alive: count(verdict.voters_alive),
            quorum: count(majority_of(voters)),
            failure_tolerance: count(verdict.failure_tolerance),
        };
        let mut members: Vec<_> =
            facts.members.iter().map(|member| MemberView::new(member, facts)).collect();
        let others = facts.roster.entries.iter();
        let others = others.filter(|it| !facts.members.iter().any(|known| known.node == it.node));
        members.extend(others.map(MemberView::absent));
        members.sort_by_key(|member| member.id);
        let highest_id = members.iter().map(|member| member.id).max().unwrap_or_default();
        let highest_id = facts.roster.highest.0.max(highest_id);
        let changes = facts.changes.iter().map(|known| MemberChangeView {
            requested_at: time::format(known.at),
            change: known.change.clone(),
            outcome: known.outcome.clone(),
        });
        let warnings = crate::spread::advice(facts);
        Self { votes, warnings, highest_id, members, changes: changes.collect() }
    }
}

impl MemberView {
    fn new(member: &MemberFacts, facts: &ClusterFacts) -> Self {
        let held = facts.roster.is_held(member.node) && !member.voter;
        Self {
            id: member.node.0,
            state: if member.voter { "voter" } else { "learner" }.to_owned(),
            role: member.role.as_str().to_owned(),
            pop: member.pop.to_string(),
            rpc: member.rpc,
            alive: member.alive,
            leader: facts.leader == Some(member.node),
            failover_ready: member.safe,
            manual_promotion: held,
            lag: member.log_lag,
            slots_owned: member.slots_owned,
            slots_preferred: member.slots_preferred,
            calls: member.calls,
            round_trip_us: facts
                .round_trips
                .iter()
                .find(|it| (it.from, it.to) == (facts.served_by, member.node))
                .map(|it| it.micros),
            removed_at: None,
        }
    }

    /// One that is no member now.
    fn absent(entry: &RosterEntry) -> Self {
        let standing = match entry.standing {
            MemberStanding::Expected | MemberStanding::Admitted => "expected",
            MemberStanding::Removed => "removed",
        };
        let removed = entry.standing == MemberStanding::Removed;
        Self {
            id: entry.node.0,
            state: standing.to_owned(),
            role: entry.role.as_str().to_owned(),
            pop: entry.pop.to_string(),
            rpc: entry.rpc,
            alive: false,
            leader: false,
            failover_ready: false,
            manual_promotion: entry.held,
            lag: None,
            slots_owned: 0,
            slots_preferred: 0,
            calls: 0,
            round_trip_us: None,
            removed_at: removed.then(|| time::format(entry.at)),
        }
    }
}
