//! The reasons why a running node gets no lease.

use std::collections::BTreeSet;
use std::fmt;
use std::time::Duration;

use holdline_model::NodeId;
use serde::{Deserialize, Serialize};
use tokio_util::sync::CancellationToken;

use crate::clock;
use crate::handle::RaftHandle;
use crate::lease::Lease;
use crate::network::peers::Peers;

/// The reason why a node that is in contact with the leader cannot serve calls. It is displayed as
/// the rest of a sentence whose subject is the node.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Impairment {
    /// A sync of the log has been pending for a second.
    DiskStalled,
    /// The SIP interface is down.
    InterfaceDown,
    /// The node has not applied what was committed a second ago.
    ApplyStalled,
    /// Small messages pass between the node and `peer`, but large ones do not.
    LargePacketsLost { peer: NodeId },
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
        }
    }
}

impl fmt::Display for Impairment {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::DiskStalled => f.write_str("cannot sync its log because its disk has stalled"),
            Self::InterfaceDown => f.write_str("has a SIP interface that is down"),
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

impl SelfReport {
    pub(crate) fn new(lease: &Lease, peers: &Peers) -> Self {
        Self { declined: lease.declined(), black_holes: peers.paths().black_holes(clock::now()) }
    }
}

/// Logs each change of this node's impairment, until `cancel` is triggered.
pub(crate) async fn log_impairment(handle: RaftHandle, cancel: CancellationToken) {
    let mut logged = None;
    loop {
        let current = handle.impairments().get(&handle.shared.peers.node()).copied();
        holdline_metrics::node_impaired().set(f64::from(u8::from(current.is_some())));
        if std::mem::replace(&mut logged, current) != current {
            match current {
                Some(why) => tracing::warn!(
                    event = "node.impaired",
                    next_step = why.next_step(),
                    "this node cannot serve calls: it {why}"
                ),
                None => tracing::info!(event = "node.recovered", "this node is no longer impaired"),
            }
        }
        tokio::select! {
            () = tokio::time::sleep(POLL_INTERVAL) => {}
            () = cancel.cancelled() => return,
        }
    }
}

const POLL_INTERVAL: Duration = Duration::from_millis(250);
