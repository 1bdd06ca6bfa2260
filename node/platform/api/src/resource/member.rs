//! Members, PoPs and leadership.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::time::Duration;

use holdline_derive::{View, endpoints};
use holdline_model::{Name, NodeId, NodeRole};
use serde::{Deserialize, Serialize};
use utoipa::{IntoParams, ToSchema};

use super::NODE_ID;
use crate::operation::status;
use crate::schema;
use crate::table::{Cell, Tone};
use crate::time::Timestamp;

endpoints! {
    handler: MemberApi,
    tag: "members",

    /// List members, including expected and removed ones, with the quorum status
    fn list_members() -> MembersView {
        route: GET "/v1/members",
        roles: VIEWER,
        audit: Never,
        consistency: Local,
        responses: [status(200, "The members, ordered by id")],
    }

    /// Reserve a node id for a node that will join from an address
    fn add_member(query: ExpectQuery) -> MembershipChangeView {
        route: POST "/v1/members",
        roles: ADMIN,
        audit: Change,
        consistency: Local,
        responses: [status(201, "The id is reserved")],
        problems: [NotFound, MembershipChangeRejected],
    }

    /// Promote a learner to voter
    fn promote_member(#[path(NODE_ID)] id: NodeId) -> MembershipChangeView {
        route: POST "/v1/members/{id}/promote",
        roles: ADMIN,
        audit: Change,
        consistency: Local,
        responses: [status(200, "The change is committed")],
        problems: [NotFound, MembershipChangeRejected],
    }

    /// Demote a voter to learner, after moving its slots
    fn demote_member(#[path(NODE_ID)] id: NodeId) -> MembershipChangeView {
        route: POST "/v1/members/{id}/demote",
        roles: ADMIN,
        audit: Change,
        consistency: Local,
        responses: [status(200, "The change is committed")],
        problems: [NotFound, MembershipChangeRejected],
    }

    /// Remove a node permanently, after moving its slots
    fn remove_member(#[path(NODE_ID)] id: NodeId, query: SuccessorQuery) -> MembershipChangeView {
        route: DELETE "/v1/members/{id}",
        roles: ADMIN,
        audit: Change,
        consistency: Local,
        responses: [status(200, "The change is committed")],
        problems: [NotFound, MembershipChangeRejected, ConfirmationRequired],
    }

    /// Replace a node with another member
    fn replace_member(#[path(NODE_ID)] id: NodeId, query: ReplaceQuery) -> MembershipChangeView {
        route: POST "/v1/members/{id}/replace",
        roles: ADMIN,
        audit: Change,
        consistency: Local,
        responses: [status(200, "The change is committed")],
        problems: [NotFound, MembershipChangeRejected, ConfirmationRequired],
    }

    /// Transfer leadership to another node
    fn transfer_leader(query: TransferQuery) -> MembershipChangeView {
        route: POST "/v1/leader/transfer",
        roles: OPERATOR,
        audit: Urgent,
        consistency: Local,
        responses: [status(200, "The change is committed")],
        problems: [NotFound, MembershipChangeRejected],
    }

    /// List PoPs and the measured round-trip times between nodes
    fn list_pops() -> PopsView {
        route: GET "/v1/pops",
        roles: VIEWER,
        audit: Never,
        consistency: Local,
        responses: [status(200, "The PoPs, ordered by name")],
    }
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
    pub role: MemberRole,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema, View)]
#[serde(rename_all = "snake_case")]
#[schema(default = "full")]
#[view(from = NodeRole)]
pub enum MemberRole {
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
    /// Remove the node even if it may have the only copy of some CDRs or recordings, which are then lost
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
    /// Remove the node even if it may have the only copy of some CDRs or recordings, which are then lost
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

impl MembersView {
    /// Returns the member with this node id.
    #[must_use]
    pub fn get(&self, id: u64) -> Option<&MemberView> {
        self.members.iter().find(|member| member.id == id)
    }

    /// Returns the state of a member, or `None` if there is none with this node id.
    #[must_use]
    pub fn state(&self, id: u64) -> Option<MemberKind> {
        self.get(id).map(|member| member.state)
    }
}

/// A requested membership change.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema, View)]
pub struct MemberChangeView {
    #[view(column = "Requested")]
    pub requested_at: Timestamp,
    #[schema(example = "remove node 3")]
    #[view(column = "Change")]
    pub change: String,
    /// `in progress`, `done`, or the error.
    #[schema(example = "made")]
    #[view(column = "Outcome")]
    pub outcome: String,
}

/// A current, expected or removed member.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema, View)]
pub struct MemberView {
    #[view(column = "Node")]
    pub id: u64,
    #[view(column = "Membership", cell = Self::membership)]
    pub state: MemberKind,
    #[view(column = "Role")]
    pub role: MemberRole,
    #[view(column = "PoP")]
    #[schema(value_type = schema::Name)]
    pub pop: Name,
    #[view(column = "State", cell = Self::liveness)]
    pub alive: bool,
    pub leader: bool,
    /// Whether calls can fail over to the member: it is a voter, alive and caught up.
    #[view(column = "Failover ready")]
    pub failover_ready: bool,
    /// Whether the member stays a learner until an operator promotes it.
    pub manual_promotion: bool,
    /// Whether the member has a copy of all CDRs; `null` if it has not reported.
    #[view(column = "All CDRs")]
    pub has_all_cdrs: Option<bool>,
    /// Replication lag in log entries; `null` if the responding node does not know it.
    #[view(column = "Lag")]
    pub lag: Option<u64>,
    #[view(column = "Slots")]
    pub slots_owned: usize,
    /// The number of slots whose preferred owner it is.
    pub slots_preferred: usize,
    /// The number of active calls that it owns.
    #[view(column = "Calls")]
    pub calls: usize,
    /// The round-trip time from the responding node, in microseconds; `null` if unknown.
    #[view(column = "RTT")]
    pub round_trip_us: Option<u64>,
    /// The address for inter-node RPC.
    #[view(column = "RPC")]
    pub rpc: String,
    pub removed_at: Option<Timestamp>,
}

impl MemberView {
    fn membership(&self) -> String {
        let is_manual = self.manual_promotion && self.state == MemberKind::Learner;
        format!("{}{}", self.state, if is_manual { " (manual)" } else { "" })
    }

    fn liveness(&self) -> Cell {
        let (tone, word) = match self.state {
            MemberKind::Expected | MemberKind::Removed => return Cell::Empty,
            MemberKind::Voter | MemberKind::Learner if !self.alive => (Tone::Bad, "down"),
            MemberKind::Voter | MemberKind::Learner if self.leader => (Tone::Good, "leader"),
            MemberKind::Voter | MemberKind::Learner => (Tone::Good, "up"),
        };
        Cell::State(tone, word.to_owned())
    }
}

/// A node's place in the membership.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema, View)]
#[serde(rename_all = "snake_case")]
pub enum MemberKind {
    Voter,
    Learner,
    Expected,
    Removed,
}

/// The quorum status.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct ToleranceView {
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
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema, View)]
pub struct PopView {
    #[view(column = "PoP")]
    #[schema(value_type = schema::Name)]
    pub pop: Name,
    /// The ids of its members.
    #[view(column = "Nodes")]
    pub nodes: Vec<u64>,
    /// The number of members that are alive.
    #[view(column = "Up")]
    pub alive: usize,
    #[view(column = "Voters")]
    pub voters: usize,
    #[view(column = "Witnesses")]
    pub witnesses: usize,
    #[view(column = "Leader")]
    pub has_leader: bool,
    /// The shortest measured round trip to each other PoP, in microseconds.
    #[view(column = "RTT", cell = Self::round_trips)]
    pub round_trips_us: BTreeMap<String, u64>,
}

impl PopView {
    fn round_trips(&self) -> Vec<String> {
        let trips = self.round_trips_us.iter();
        trips
            .map(|(pop, micros)| {
                format!("{pop} {}", Cell::Duration(Duration::from_micros(*micros)))
            })
            .collect()
    }
}

/// What the loss of a PoP would do, given the members that are up now.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema, View)]
pub struct PopLossView {
    #[view(column = "PoP")]
    #[schema(value_type = schema::Name)]
    pub pop: Name,
    /// The worst effect.
    #[view(column = "Outcome", cell = Self::worst_effect)]
    pub outcome: PopLossOutcome,
    /// The effects in one line.
    #[view(column = "Effect")]
    pub summary: String,
    /// What they mean for carriers and phones.
    pub notes: Vec<String>,
    /// The number of live voters in other PoPs.
    pub voters_left: usize,
    /// The SIP addresses that another PoP would take over. In an outage, this and the following
    /// fields are empty or 0.
    #[schema(value_type = Vec<schema::SocketAddr>)]
    pub moving_addresses: Vec<SocketAddr>,
    /// The SIP addresses that would be out of service.
    #[schema(value_type = Vec<schema::SocketAddr>)]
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
        let mut seen = BTreeSet::new();
        losses.iter().flat_map(|loss| &loss.notes).filter(move |note| seen.insert(*note))
    }

    fn worst_effect(&self) -> Cell {
        let (tone, words) = match self.outcome {
            PopLossOutcome::Outage => (Tone::Bad, "outage"),
            PopLossOutcome::AlreadyDown => (Tone::Bad, "down"),
            PopLossOutcome::DialogsMove => (Tone::Good, "calls move"),
            PopLossOutcome::AddressesMove => (Tone::Good, "addresses move"),
            PopLossOutcome::NoCalls => (Tone::Good, "no calls"),
        };
        Cell::State(tone, words.to_owned())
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
#[derive(
    Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, ToSchema, View,
)]
pub struct RoundTripView {
    /// The measuring node.
    #[view(column = "From")]
    pub from: u64,
    /// The peer.
    #[view(column = "To")]
    pub to: u64,
    /// The minimum of the recent samples, in microseconds.
    #[view(column = "RTT")]
    pub round_trip_us: u64,
}
