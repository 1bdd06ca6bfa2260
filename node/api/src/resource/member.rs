//! Members, PoPs and leadership.

use std::collections::BTreeMap;
use std::net::SocketAddr;

use serde::{Deserialize, Serialize};
use utoipa::{IntoParams, ToSchema};

use crate::endpoint::declare;
use crate::enums;
use crate::time::Timestamp;

declare! {
    list_members() -> MembersView: GET "/v1/members", VIEWER, AllTenants, Never;
    add_member() ?ExpectQuery -> MembershipChangeView:
        POST "/v1/members", ADMIN, AllTenants, Change;
    promote_member(id: u64) -> MembershipChangeView:
        POST "/v1/members/{id}/promote", ADMIN, AllTenants, Change;
    demote_member(id: u64) -> MembershipChangeView:
        POST "/v1/members/{id}/demote", ADMIN, AllTenants, Change;
    remove_member(id: u64) ?SuccessorQuery -> MembershipChangeView:
        DELETE "/v1/members/{id}", ADMIN, AllTenants, Change;
    replace_member(id: u64) ?ReplaceQuery -> MembershipChangeView:
        POST "/v1/members/{id}/replace", ADMIN, AllTenants, Change;
    transfer_leader() ?TransferQuery -> MembershipChangeView:
        POST "/v1/leader/transfer", OPERATOR, AllTenants, Urgent;
    list_pops() -> PopsView: GET "/v1/pops", VIEWER, AllTenants, Never;
}

#[derive(Clone, Debug, Default, Serialize, Deserialize, IntoParams)]
#[serde(deny_unknown_fields)]
#[into_params(parameter_in = Query)]
pub struct ExpectQuery {
    /// The new node's address for inter-node RPC
    #[param(example = "127.0.0.14:7060")]
    pub rpc: String,
    /// The new node's PoP
    #[param(min_length = 1, max_length = 64, default = "default")]
    pub pop: Option<String>,
    /// The new node's role; a witness votes but owns no calls
    #[serde(default)]
    #[param(inline)]
    pub role: ExpectedRole,
}

#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "lowercase")]
#[schema(default = "full")]
pub enum ExpectedRole {
    #[default]
    Full,
    Witness,
}

#[derive(Clone, Debug, Default, Serialize, Deserialize, IntoParams)]
#[serde(deny_unknown_fields)]
#[into_params(parameter_in = Query)]
pub struct SuccessorQuery {
    /// The node that inherits the removed node's slots and SIP addresses
    #[param(value_type = Option<u64>, minimum = 1)]
    pub successor: Option<String>,
    /// Remove the node even if it may have the only copy of some CDRs, which are then lost
    #[param(default = false)]
    #[serde(default)]
    pub force: bool,
    /// Confirm the removal, which cannot be undone
    #[param(default = false)]
    #[serde(default)]
    pub yes: bool,
}

#[derive(Clone, Debug, Default, Serialize, Deserialize, IntoParams)]
#[serde(deny_unknown_fields)]
#[into_params(parameter_in = Query)]
pub struct ReplaceQuery {
    /// The replacement node
    #[param(value_type = u64, minimum = 1, example = 4)]
    pub with: String,
    /// Remove the node even if it may have the only copy of some CDRs, which are then lost
    #[param(default = false)]
    #[serde(default)]
    pub force: bool,
    /// Confirm the removal, which cannot be undone
    #[param(default = false)]
    #[serde(default)]
    pub yes: bool,
}

#[derive(Clone, Debug, Default, Serialize, Deserialize, IntoParams)]
#[serde(deny_unknown_fields)]
#[into_params(parameter_in = Query)]
pub struct TransferQuery {
    /// The new leader; defaults to the most up-to-date node
    #[param(value_type = Option<u64>, minimum = 1)]
    pub to: Option<String>,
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
    pub rpc: String,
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

/// The PoPs, and the round-trip times between nodes.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct PopsView {
    /// Weaknesses in the number or placement of voters, each with a fix.
    pub warnings: Vec<String>,
    /// The PoPs, ordered by name.
    pub pops: Vec<PopView>,
    /// Round-trip times as measured by each node, ordered by `from` and `to`.
    pub round_trips: Vec<RoundTripView>,
    /// The longest round trip between voters that the responding node's election and lease timers
    /// tolerate, in milliseconds.
    pub max_round_trip_ms: u64,
}

/// A point of presence.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct PopView {
    /// The PoP's name.
    pub pop: String,
    /// The ids of its members.
    pub nodes: Vec<u64>,
    /// The number of members that are alive.
    pub alive: usize,
    /// The number of voters.
    pub voters: usize,
    /// The number of witnesses.
    pub witnesses: usize,
    /// Whether the leader is in this PoP.
    pub has_leader: bool,
    /// The shortest measured round trip to each other PoP, in microseconds.
    pub round_trips_us: BTreeMap<String, u64>,
}

/// What the loss of a PoP would do, given the members that are up now.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct PopLossView {
    /// The PoP's name.
    pub pop: String,
    /// The worst effect.
    pub outcome: PopLossOutcome,
    /// The effects in one line.
    pub summary: String,
    /// What they mean for carriers and phones.
    pub notes: Vec<String>,
    /// The number of live voters in other PoPs.
    pub voters_left: usize,
    /// The SIP addresses that another PoP would take over. In an outage, this and the following
    /// fields are empty or 0.
    #[schema(value_type = Vec<String>)]
    pub moving_addresses: Vec<SocketAddr>,
    /// The SIP addresses that would be out of service.
    #[schema(value_type = Vec<String>)]
    pub lost_addresses: Vec<SocketAddr>,
    /// The number of calls that would continue at the same address.
    pub calls_taken_over: usize,
    /// The number of established calls that would be moved by re-INVITE.
    pub calls_moved: usize,
    /// The number of unanswered calls that might fail.
    pub calls_at_risk: usize,
}

impl PopLossView {
    /// Returns the distinct notes of several PoPs, in order.
    pub fn notes_of(losses: &[Self]) -> impl Iterator<Item = &String> {
        let mut seen = std::collections::BTreeSet::new();
        losses.iter().flat_map(|loss| &loss.notes).filter(move |note| seen.insert(*note))
    }
}

/// The worst effect of losing a PoP.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum PopLossOutcome {
    /// No quorum would be left, or no node that can take calls.
    #[default]
    Outage,
    /// An address would be out of service, and its calls would be moved by re-INVITE.
    DialogsMove,
    /// Other PoPs would take over all of its addresses.
    AddressesMove,
    /// The PoP handles no calls.
    NoCalls,
    /// All of its nodes are down, and the cluster is in service without them.
    AlreadyDown,
}

/// A round-trip time measured by one node.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, ToSchema)]
pub struct RoundTripView {
    /// The measuring node.
    pub from: u64,
    /// The peer.
    pub to: u64,
    /// The minimum of the recent samples, in microseconds.
    pub round_trip_us: u64,
}

impl MembersView {
    /// Returns the member with this node id.
    #[must_use]
    pub fn get(&self, id: u64) -> Option<&MemberView> {
        self.members.iter().find(|member| member.id == id)
    }

    /// Returns the state of a member, or `-` if there is none with this node id.
    #[must_use]
    pub fn state(&self, id: u64) -> &str {
        self.get(id).map_or("-", |member| &member.state)
    }
}
