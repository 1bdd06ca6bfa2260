//! Counts of the calls that the switch rejected before it dialed anybody.
//!
//! Most such calls are never committed, so that a flood of them costs little. Each node adds them up
//! and commits the sums. The counts contain no personal data.
//!
//! Invariant: a batch is counted once, however often it is proposed.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::{Incarnation, Keyed, Keyspace, Millis, Name, NodeId, Resolution};

/// A rejected call, for the statistics.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RejectedCall {
    pub tenant: Name,
    /// The inbound trunk, or [`crate::USERS`].
    pub trunk: Name,
    /// The called number.
    pub called: String,
    /// The name or prefix of the route, if the call got that far.
    pub route: Option<Name>,
    /// The label of the engine's reason, `wrong_password` or `no_quorum`.
    pub reason: &'static str,
    pub status: u16,
    /// Whether the call was admitted without targets, so that it also gets a CDR.
    pub has_cdr: bool,
    /// A hash that all retransmissions of the INVITE share.
    pub attempt: u64,
}

/// What a group of rejected calls has in common.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct RejectedGroup {
    /// The caller's tenant.
    pub tenant: Name,
    /// The inbound trunk.
    pub trunk: Name,
    /// The PoP of the node that rejected the calls.
    pub pop: Name,
    /// The first digits of the called numbers.
    pub destination: Name,
    /// The reason, such as `limited`.
    pub reason: Name,
    /// The status of the response.
    pub status: u16,
    /// Whether the calls also have CDRs, through which they already count as attempts.
    pub has_cdr: bool,
    pub source: RejectedSource,
}

/// Whose calls were rejected. It decides which names a full [`RejectedCounts`] keeps.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum RejectedSource {
    /// They came from a customer's trunk or user.
    #[default]
    Customer,
    /// They came from a carrier, for a customer.
    Carrier,
    /// They came from a carrier, and were not for any customer.
    Platform,
}

/// The rejected calls of one minute, hour or day (UTC), stored under [`RejectedCounts::key`].
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct RejectedCounts(pub BTreeMap<RejectedGroup, u64>);

/// Adds one node's batch of rejected calls to the counts.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct CountRejected {
    /// The node that rejected the calls.
    pub node: NodeId,
    /// Its run.
    pub incarnation: Incarnation,
    /// The number of this batch within the run. A node has one batch in flight.
    pub batch: u64,
    /// A time (UTC) in the minute in which the calls were rejected.
    pub at: Millis,
    /// The calls.
    pub counts: RejectedCounts,
}

/// What apply needs to deduplicate batches and to expire counts, stored under the empty key.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct RejectedIndex {
    /// The last batch of each node.
    pub batches: BTreeMap<NodeId, (Incarnation, u64)>,
    /// The number of stored [`RejectedCounts`] of each [`Resolution`].
    pub stored: [u64; 3],
}

impl RejectedCounts {
    /// Returns the key of the minute, hour or day that contains `at`.
    #[must_use]
    pub fn key(resolution: Resolution, at: Millis) -> Vec<u8> {
        [&[resolution as u8][..], &resolution.floor(at).0.to_be_bytes()].concat()
    }

    /// Adds calls. As the record fills, a new group has its destination, then its trunk and then its
    /// tenant replaced by [`OTHER`]. Callers choose only the destination, so one tenant cannot
    /// displace another. Carriers are few and keep their names, so customers cannot hide their faults.
    pub fn add(&mut self, mut group: RejectedGroup, count: u64) {
        let is_full =
            |group: &RejectedGroup, max| self.0.len() >= max && !self.0.contains_key(group);
        if is_full(&group, MAX_GROUPS / 4) {
            group.destination = OTHER.into();
        }
        if group.source == RejectedSource::Customer && is_full(&group, MAX_GROUPS / 4 * 3) {
            group.trunk = OTHER.into();
        }
        let is_platform = group.source == RejectedSource::Platform;
        if !is_platform && is_full(&group, MAX_GROUPS / 8 * 7) {
            group.tenant = OTHER.into();
            group.pop = OTHER.into();
        }
        // Room is left for one group with and one without CDRs.
        if is_full(&group, if is_platform { MAX_GROUPS - 2 } else { MAX_GROUPS - PLATFORM_GROUPS })
        {
            group = RejectedGroup {
                tenant: OTHER.into(),
                trunk: OTHER.into(),
                pop: OTHER.into(),
                destination: OTHER.into(),
                reason: OTHER.into(),
                status: 500,
                has_cdr: group.has_cdr,
                source: RejectedSource::Customer,
            };
        }
        let sum = self.0.entry(group).or_default();
        *sum = sum.saturating_add(count);
    }
}

impl Keyed for RejectedCounts {
    const KEYSPACE: Keyspace = Keyspace::RejectedCalls;
}

impl Keyed for RejectedIndex {
    const KEYSPACE: Keyspace = Keyspace::RejectedIndex;
}

/// Replaces the values that exceed a cardinality limit of the statistics.
pub const OTHER: &str = "(other)";

/// The maximum number of groups in one [`RejectedCounts`].
pub const MAX_GROUPS: usize = 2_048;

/// The last groups, which are kept for [`RejectedSource::Platform`].
const PLATFORM_GROUPS: usize = 64;

/// The number of nodes whose last batch is remembered. The lowest IDs are the oldest, and go first.
pub const MAX_COUNTING_NODES: usize = 256;
