//! The options of gossip.

use std::net::SocketAddr;
use std::time::Duration;

use holdline_model::NodeId;
use tokio::sync::mpsc;

use super::{ExitedRun, GossipKeyring, GossipNetwork};

/// Options of [`super::Gossip`].
#[derive(Clone, Debug)]
pub struct GossipOptions {
    pub node: NodeId,
    /// Orders the runs of this node's process, so it must exceed the value of any earlier run. The
    /// start time in Unix milliseconds is suitable. It differs from the incarnation, which is
    /// random.
    pub generation: u64,
    /// The encryption keys and the cluster ID.
    pub keyring: GossipKeyring,
    pub listen: SocketAddr,
    /// The address at which other nodes reach this node's gossip. It differs from `listen` behind
    /// NAT. If it is a wildcard address, they must have this node among their
    /// [contacts](super::Gossip::set_contacts).
    pub advertise: SocketAddr,
    /// The IP addresses and ports of the nodes to contact first.
    pub seeds: Vec<String>,
    /// The interval between gossip rounds. Each round contacts up to three nodes.
    pub interval: Duration,
    /// The phi accrual threshold above which a node is shown as dead. 8 is typical; a larger value
    /// detects failures more slowly.
    pub phi_threshold: f64,
    /// How long a dead node is remembered.
    pub forget_after: Duration,
    /// The minimum interval between log messages about datagrams that fail to decrypt.
    pub log_interval: Duration,
    /// The real or simulated network.
    pub network: GossipNetwork,
    /// Receives the exits that other hosts report. One that does not fit is dropped, and the lease
    /// then ends the run.
    pub exits: Option<mpsc::Sender<ExitedRun>>,
}

impl GossipOptions {
    /// Returns the default options for a node that listens on `listen`.
    #[must_use]
    pub fn new(node: NodeId, generation: u64, keyring: GossipKeyring, listen: SocketAddr) -> Self {
        Self {
            node,
            generation,
            keyring,
            listen,
            advertise: listen,
            seeds: Vec::new(),
            interval: Duration::from_millis(250),
            phi_threshold: 8.0,
            forget_after: Duration::from_secs(24 * 3600),
            log_interval: Duration::from_secs(10),
            network: GossipNetwork::Udp,
            exits: None,
        }
    }
}
