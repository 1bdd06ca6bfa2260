//! Trunk groups: trunks that serve the same numbers, and the policy that distributes calls.

use std::net::{IpAddr, SocketAddr};
use std::num::NonZeroU16;

use holdline_model::Name;

/// Trunks that serve the same numbers.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct TrunkGroup {
    /// Unique among groups and trunks.
    pub name: Name,
    /// Distributes calls among members of equal priority.
    pub policy: Policy,
    /// At most [`TrunkGroup::MAX_MEMBERS`], without duplicates.
    pub members: Vec<GroupMember>,
    /// The action to take when all members are down.
    pub when_down: WhenDown,
    /// The header for [`HashOver::Header`].
    pub hash_header: Name,
    /// Whether a call to a member that has died is connected to another.
    pub rescues: bool,
    pub drained: Vec<Drained>,
}

/// A server that keeps its calls, but gets no new ones from its group.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Drained {
    Member(Name),
    Host(IpAddr),
    Address(SocketAddr),
}

impl Drained {
    pub(super) fn is_at(&self, address: SocketAddr) -> bool {
        match self {
            Self::Member(_) => false,
            Self::Host(ip) => *ip == address.ip(),
            Self::Address(own) => *own == address,
        }
    }
}

/// A trunk in a group.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct GroupMember {
    pub trunk: Name,
    /// Relative share of the calls, from 1 to [`GroupMember::MAX_WEIGHT`].
    pub weight: NonZeroU16,
    /// Members with a lower number are tried first.
    pub priority: u16,
    /// Price per minute, in millionths of the currency unit.
    pub cost: Option<u64>,
}

/// The load-balancing policy among trunks of equal priority. A policy orders all of them: the first
/// receives the call, and the others are its failover targets.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Policy {
    /// In the configured order.
    #[default]
    InOrder,
    /// Each trunk in turn.
    RoundRobin,
    /// Smooth weighted round robin.
    Weighted,
    /// Fewest active calls in the cluster, relative to weight.
    LeastCalls,
    /// Lowest latency. Trunks with similar latency share the calls.
    LowestLatency,
    /// Rendezvous hashing: the same key always selects the same trunk, and adding or removing a
    /// trunk moves only that trunk's share.
    Hash(HashOver),
    /// Lowest cost. Trunks of equal cost share the calls, and trunks without a cost come last.
    LeastCost,
    /// Highest recent NER. Trunks of similar quality share the calls.
    BestQuality,
}

/// The key for [`Policy::Hash`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum HashOver {
    /// The caller's Call-ID.
    CallId,
    /// The source IP address of the call.
    Source,
    /// The dialed number.
    User,
    /// The value of [`TrunkGroup::hash_header`], or the Call-ID if the INVITE lacks it.
    Header,
}

/// The action to take when all trunks of a route are down.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum WhenDown {
    /// Try them anyway, because their state may be out of date.
    #[default]
    Try,
    /// Reject the call at once with 503. Retry-After gives the time of the next trial call.
    Reject,
}

impl TrunkGroup {
    /// Maximum number of members.
    pub const MAX_MEMBERS: usize = 64;
}

impl GroupMember {
    /// Maximum weight.
    pub const MAX_WEIGHT: u16 = 100;
}
