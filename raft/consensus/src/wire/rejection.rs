//! The reasons for rejecting a join request.

use std::time::Duration;

use holdline_model::{Millis, NodeAddress, NodeId};
use holdline_rpc::OTHER_KEY;
use serde::{Deserialize, Serialize};

use crate::tolerance::Tolerance;

/// The maximum clock skew of a joining node.
pub const CLOCK_LIMIT: Duration = Duration::from_secs(5);

/// The reason why a node was rejected. Retrying is pointless until the cause is fixed.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
pub enum JoinRejection {
    /// The node expects another cluster.
    #[error(
        "the cluster is named \"{ours}\", which does not match cluster.name: correct or \
         remove that key, or join through another seed"
    )]
    OtherCluster {
        /// The cluster's actual name.
        ours: String,
    },
    /// The node's clock skew exceeds [`CLOCK_LIMIT`].
    #[error(
        "this node's clock is {off_ms} ms {} the cluster's, and the limit is {} ms: \
         synchronize it (NTP), then start the node again",
        if *ahead { "ahead of" } else { "behind" }, CLOCK_LIMIT.as_millis()
    )]
    ClockOff { off_ms: u64, ahead: bool },
    /// The requested node ID was used before.
    #[error(
        "node ID {node} was used before, and IDs are never reused (the highest is \
         {highest}): remove node.id to have the cluster assign one"
    )]
    NodeTaken {
        node: NodeId,
        /// The highest ID ever used.
        highest: NodeId,
    },
    /// A node with this ID is running.
    #[error("node {node} is already running at {rpc}: correct node.id, or stop the other process")]
    NodeAlive { node: NodeId, rpc: NodeAddress },
    /// The address belongs to an existing member.
    #[error(
        "{rpc} is the address of node {node}: start that node with its data, or remove it \
         first with: holdline member remove {node}"
    )]
    AddressTaken { rpc: NodeAddress, node: NodeId },
    /// The member is registered at another address.
    #[error(
        "node {node} is registered at {rpc}, not at this node's address: join as a new node \
         (cluster.join), then run: holdline member replace {node} NEW"
    )]
    OtherAddress {
        node: NodeId,
        /// The registered address.
        rpc: NodeAddress,
    },
    /// The node was removed.
    #[error(
        "node {node} was removed from the cluster (at Unix time {at} ms) and cannot rejoin: \
         empty its data directory and join with a new ID"
    )]
    Removed { node: NodeId, at: Millis },
    /// No member has this ID.
    #[error("node {node} is not a member: set cluster.join instead of cluster.members")]
    Unknown { node: NodeId },
    #[error("the cluster already has the maximum of {limit} members: remove one first")]
    Full { limit: u32 },
    /// The member lost its data, and demoting it would lose the quorum.
    #[error(
        "this node has no data, and there is no quorum without its vote ({}, {} alive, {} \
         needed): mount its volume or start the other nodes; if a majority has lost its data, see \
         docs/how-to/recover-from-data-loss.md",
        holdline_model::counted(after.voters, "voter"), after.alive, after.needed
    )]
    Needed {
        /// The quorum after the demotion.
        after: Tolerance,
    },
    /// The node has a different cluster key.
    #[error("{OTHER_KEY}: set cluster.key or cluster.key_file to the key of this cluster")]
    OtherKey,
    /// The node has no format version in common with the cluster.
    #[error(
        "it uses an incompatible format ({0}): run the same version of Holdline as the cluster"
    )]
    OtherFormat(String),
    /// The requested node ID does not match the node's certificate.
    #[error(
        "its certificate is for node {node}, but it requests another ID: correct node.id, or \
         issue a matching certificate with: holdline ca issue"
    )]
    OtherCertificate {
        /// The node that the certificate names.
        node: NodeId,
    },
}

impl JoinRejection {
    /// Returns the metric label value.
    #[must_use]
    pub const fn as_str(&self) -> &'static str {
        match self {
            Self::OtherCluster { .. } => "cluster",
            Self::ClockOff { .. } => "clock",
            Self::NodeTaken { .. } => "node_taken",
            Self::NodeAlive { .. } => "node_alive",
            Self::AddressTaken { .. } => "address_taken",
            Self::OtherAddress { .. } => "address",
            Self::Removed { .. } => "removed",
            Self::Unknown { .. } => "unknown",
            Self::Full { .. } => "full",
            Self::Needed { .. } => "needed",
            Self::OtherKey => "key",
            Self::OtherFormat(_) => "format",
            Self::OtherCertificate { .. } => "certificate",
        }
    }

    /// Returns a rejection if `theirs` differs from `ours` by more than [`CLOCK_LIMIT`].
    #[must_use]
    pub fn of_clock(theirs: Millis, ours: Millis) -> Option<Self> {
        let off_ms = theirs.0.abs_diff(ours.0);
        let limit = crate::millis::whole(CLOCK_LIMIT);
        (off_ms > limit).then_some(Self::ClockOff { off_ms, ahead: theirs > ours })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn clock_skew_of_up_to_five_seconds_is_accepted() {
        let ours = Millis(1_000_000);
        assert_eq!(JoinRejection::of_clock(Millis(1_005_000), ours), None);
        assert_eq!(JoinRejection::of_clock(Millis(995_000), ours), None);
        let behind = JoinRejection::of_clock(Millis(994_999), ours).unwrap();
        assert_eq!(behind, JoinRejection::ClockOff { off_ms: 5_001, ahead: false });
        assert!(behind.to_string().contains("5001 ms behind the cluster's"), "{behind}");
        let ahead = JoinRejection::of_clock(Millis(1_005_001), ours);
        assert_eq!(ahead, Some(JoinRejection::ClockOff { off_ms: 5_001, ahead: true }));
    }
}
