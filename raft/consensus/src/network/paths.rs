//! Detects network paths that carry small messages but not large ones, such as a path MTU black
//! hole. Heartbeats and lease requests pass on such a path, while entries and proposals do not.
//!
//! Each node sends a padded probe to every member, on the connection that carries its entries and
//! proposals, so it also fails whenever those stall. The receiver responds without involving the
//! log, so slow disks, long queues and elections do not affect it, and an idle cluster is covered.
//! A failure counts only if a small probe on the heartbeat connection then succeeds. A member that
//! is down, partitioned or starved of CPU is left to the failure detector.

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

use bytes::Bytes;
use futures::StreamExt;
use futures::stream::FuturesUnordered;
use holdline_model::{NodeAddress, NodeId};
use parking_lot::Mutex;
use tokio::sync::watch;
use tokio::time::{sleep, timeout};
use tokio_util::sync::CancellationToken;

use crate::clock;
use crate::leadership::Leadership;
use crate::network::peers::{Lane, Peers};

/// The paths from this node to the other members.
#[derive(Debug)]
pub(crate) struct Paths {
    /// The timeout of a probe. All other durations derive from it.
    timeout: Duration,
    /// The paths whose latest probes have failed. Bounded by the number of members.
    failing: Mutex<BTreeMap<NodeId, FailingPath>>,
}

#[derive(Clone, Copy, Debug)]
struct FailingPath {
    /// When the first large probe failed.
    since: Instant,
    /// Whether a second one has failed too.
    is_confirmed: bool,
    /// The number of consecutive large probes that have succeeded since.
    delivered: u32,
}

/// The outcome of one round of probes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Delivery {
    All,
    OnlySmall,
    Nothing,
}

impl Paths {
    pub(crate) fn new(timeout: Duration) -> Self {
        Self { timeout, failing: Mutex::default() }
    }

    /// Returns the members that receive only this node's small messages.
    pub(crate) fn black_holes(&self, now: Instant) -> BTreeSet<NodeId> {
        let failing = self.failing.lock();
        let broken = failing.iter().filter(|(_, path)| self.is_black_hole(path, now));
        broken.map(|(node, _)| *node).collect()
    }

    /// The delay outlasts a single stalled connection, which the keepalive replaces.
    fn is_black_hole(&self, path: &FailingPath, now: Instant) -> bool {
        path.is_confirmed && now >= path.since + self.timeout * 3 / 2
    }

    fn record(&self, node: NodeId, delivery: Delivery, now: Instant) {
        let mut failing = self.failing.lock();
        let next = match (failing.remove(&node), delivery) {
            (None, Delivery::OnlySmall) => {
                FailingPath { since: now, is_confirmed: false, delivered: 0 }
            }
            (Some(path), Delivery::OnlySmall) => {
                FailingPath { is_confirmed: true, delivered: 0, ..path }
            }
            (None, _) => return,
            (Some(path), _) if !self.is_black_hole(&path, now) => return,
            (Some(path), Delivery::Nothing) => FailingPath { delivered: 0, ..path },
            (Some(path), Delivery::All) => FailingPath { delivered: path.delivered + 1, ..path },
        };
        if next.delivered < PROBES_TO_RECOVER {
            failing.insert(node, next);
        }
    }
}

/// Probes the path to each member until `cancel` is triggered.
pub(crate) async fn probe_paths(
    peers: Peers,
    mut leadership: watch::Receiver<Leadership>,
    cancel: CancellationToken,
) {
    // Each member has one round in flight, so that a silent member does not delay the others.
    let mut rounds = FuturesUnordered::new();
    let mut in_flight = BTreeSet::from([peers.node()]);
    loop {
        let members = leadership.borrow_and_update().members.clone();
        peers.paths().failing.lock().retain(|node, _| members.contains_key(node));
        for (node, address) in members {
            if in_flight.insert(node) {
                rounds.push(round(&peers, node, address));
            }
        }
        tokio::select! {
            Some(node) = rounds.next() => {
                in_flight.remove(&node);
            }
            changed = leadership.changed() => if changed.is_err() { return },
            () = cancel.cancelled() => return,
        }
    }
}

/// Probes one path, and returns `node` when the next round is due.
async fn round(peers: &Peers, node: NodeId, address: NodeAddress) -> NodeId {
    let paths = peers.paths();
    let is_failing = paths.failing.lock().contains_key(&node);
    let padding = Bytes::from_static(&FULL_SIZE);
    let padding = if is_failing { padding } else { padding.slice(..ROUTINE_BYTES) };
    let address = &address;
    let arrives = |lane, padding| async move {
        let mut client = peers.client(address, lane);
        let probe = client.path_probe(peers.envelope(node, padding));
        !peers.is_cut(node) && matches!(timeout(paths.timeout, probe).await, Ok(Ok(_)))
    };
    let delivery = if arrives(Lane::Log, padding).await {
        Delivery::All
    } else if arrives(Lane::Control, Bytes::new()).await {
        Delivery::OnlySmall
    } else {
        Delivery::Nothing
    };
    paths.record(node, delivery, clock::now());
    sleep(paths.timeout / if delivery == Delivery::OnlySmall { 10 } else { 2 }).await;
    node
}

/// The padding on a healthy path. It fills an Ethernet frame.
const ROUTINE_BYTES: usize = 1_600;

/// The padding after a failure. It fills a jumbo frame.
static FULL_SIZE: [u8; 10_000] = [0; 10_000];

/// The number of consecutive full-size probes that must arrive before a black hole counts as fixed.
const PROBES_TO_RECOVER: u32 = 3;

#[cfg(test)]
mod tests {
    use super::Delivery::{All, Nothing, OnlySmall};
    use super::*;

    /// Returns whether the path is a black hole after these rounds, one second apart.
    fn is_black_hole(rounds: &[Delivery]) -> bool {
        let second = Duration::from_secs(1);
        let paths = Paths::new(second);
        let mut now = clock::now();
        for delivery in rounds {
            paths.record(NodeId(2), *delivery, now);
            now += second;
        }
        !paths.black_holes(now).is_empty()
    }

    #[test]
    fn only_a_lasting_loss_of_large_probes_is_a_black_hole() {
        assert!(is_black_hole(&[OnlySmall, OnlySmall]));
        assert!(!is_black_hole(&[OnlySmall, All, OnlySmall, Nothing, OnlySmall]));
        assert!(!is_black_hole(&[Nothing; 5]));
    }

    #[test]
    fn a_black_hole_ends_after_three_consecutive_deliveries() {
        assert!(is_black_hole(&[OnlySmall, OnlySmall, All, All, Nothing, All, All]));
        assert!(!is_black_hole(&[OnlySmall, OnlySmall, All, All, All]));
    }
}
