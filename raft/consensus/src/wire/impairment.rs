//! The reasons why a running node gets no lease.

use std::collections::BTreeSet;
use std::fmt;

use holdline_model::NodeId;
use serde::{Deserialize, Serialize};

/// The reason why a node that is in contact with the leader cannot serve calls. It is displayed as
/// the rest of a sentence whose subject is the node.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Impairment {
    /// A sync of the log has been pending for longer than a lease.
    DiskStalled,
    /// The SIP interface is down.
    InterfaceDown,
    /// The node has not applied what was committed about a lease ago.
    ApplyStalled,
    /// Small messages pass between the node and `peer`, but large ones do not.
    LargePacketsLost { peer: NodeId },
    /// The binary can parse no stored version of the cluster configuration.
    ConfigUnreadable,
    /// A loop that serves calls has stopped, although Raft's threads still run.
    LoopStalled,
}

impl Impairment {
    /// Returns what an operator should do.
    #[must_use]
    pub const fn next_step(self) -> &'static str {
        match self {
            Self::DiskStalled => "check its disk (holdline_log_sync_duration_seconds)",
            Self::InterfaceDown => "check the link of its SIP interface",
            Self::ApplyStalled => {
                "wait if it has just started; otherwise check its disk, CPU and network"
            }
            Self::LargePacketsLost { .. } => {
                "check the path MTU between the two nodes in both directions \
                 (ping -M do -s 1472), and that ICMP is not filtered"
            }
            Self::ConfigUnreadable => "upgrade its binary",
            Self::LoopStalled => "restart it",
        }
    }
}

impl fmt::Display for Impairment {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::DiskStalled => f.write_str("cannot sync its log because its disk has stalled"),
            Self::InterfaceDown => f.write_str("has a SIP interface that is down"),
            Self::ConfigUnreadable => f.write_str("cannot parse the cluster configuration"),
            Self::LoopStalled => f.write_str("has stopped processing calls"),
            Self::ApplyStalled => f.write_str("is not keeping up with the replicated log"),
            Self::LargePacketsLost { peer } => {
                write!(
                    f,
                    "cannot exchange large packets with node {peer}, although small ones arrive"
                )
            }
        }
    }
}

/// The problems that a node has detected by itself. It sends them with each lease request.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct SelfReport {
    pub(crate) declined: Option<Impairment>,
    /// The members that receive this node's small messages, but not its large ones.
    pub(crate) black_holes: BTreeSet<NodeId>,
}

/// A node's view of the network. It is the response to a path probe.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct PeerReport {
    /// The members that do not respond to the node's probes.
    pub(crate) unreachable: BTreeSet<NodeId>,
    /// The highest term that the node has seen.
    pub(crate) term: u64,
    /// Whether the node has had no contact with a leader for half a lease.
    pub(crate) is_leaderless: bool,
}
