//! Reports wrong passwords to the cluster, so that the limit of a login holds across all nodes.
//!
//! Failures are committed in batches, so a flood of guesses costs at most one entry per
//! [`REPORT_INTERVAL`]. Until this node has applied its batch, it counts those failures locally.

use std::collections::{BTreeMap, HashSet, VecDeque};
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use holdline_call::LoginCounts;
use holdline_model::limit::{CustomerCommand, LoginReport, TrunkPeers};
use holdline_model::limits::MAX_REPORTED_LOGINS;
use holdline_model::{Command, Name, NodeId, Reply};
use holdline_raft::RaftHandle;
use holdline_storage::StateReader;
use parking_lot::Mutex;
use tokio::sync::Notify;

use crate::clock::Clock;

/// The number of wrong passwords for each login.
type Failures = Vec<(Box<str>, u32)>;

/// The node's view of the wrong passwords in the cluster.
#[derive(Debug)]
pub(crate) struct LoginCounter {
    state: StateReader,
    pending: Mutex<Pending>,
    changed: Notify,
}

/// What the replicated state does not reflect yet.
#[derive(Debug, Default)]
struct Pending {
    /// At most [`MAX_PENDING`]. Beyond that, failures count only against their source address.
    failures: BTreeMap<Box<str>, u32>,
    /// One address per trunk. Another one is reported with a later request.
    peers: BTreeMap<Name, SocketAddr>,
    /// The last [`MAX_COUNTED`] requests that were counted, to recognize their retransmissions.
    counted: HashSet<u128>,
    order: VecDeque<u128>,
}

impl LoginCounter {
    pub(crate) fn new(state: StateReader) -> Self {
        Self { state, pending: Mutex::default(), changed: Notify::new() }
    }

    /// Commits the pending failures and addresses until the node stops.
    pub(crate) async fn run(self: Arc<Self>, node: NodeId, raft: RaftHandle, clock: Clock) {
        loop {
            let (failures, peers) = self.batch();
            if failures.is_empty() && peers.is_empty() {
                self.changed.notified().await;
                continue;
            }
            let report = LoginReport { node, at: clock.now(), failures, peers };
            let command = Command::Customer(Box::new(CustomerCommand::Logins(report.clone())));
            let outcome = raft.propose(&command).await;
            tokio::time::sleep(REPORT_INTERVAL).await;
            // A batch with an unknown outcome is repeated, which errs on the strict side.
            if let Ok(Reply::At(index)) = outcome {
                while raft.applied_index().is_none_or(|applied| applied < index) {
                    tokio::time::sleep(REPORT_INTERVAL).await;
                }
                self.pending.lock().remove(&report);
            }
        }
    }

    fn batch(&self) -> (Failures, Vec<(Name, SocketAddr)>) {
        let pending = self.pending.lock();
        let failures = pending.failures.iter().map(|(key, count)| (key.clone(), *count));
        let peers = pending.peers.iter().map(|(trunk, peer)| (trunk.clone(), *peer));
        (failures.take(MAX_REPORTED_LOGINS).collect(), peers.take(MAX_REPORTED_LOGINS).collect())
    }
}

impl Pending {
    fn remove(&mut self, report: &LoginReport) {
        for (key, count) in &report.failures {
            let left = self.failures.remove(key).unwrap_or(0).saturating_sub(*count);
            self.failures.extend((left > 0).then(|| (key.clone(), left)));
        }
        for (trunk, _) in &report.peers {
            self.peers.remove(trunk);
        }
    }
}

impl LoginCounts for LoginCounter {
    fn may_guess(&self, key: &str) -> bool {
        let pending = self.pending.lock().failures.get(key).copied().unwrap_or(0);
        let left = self.state.limits(|table| table.guesses_left(key));
        left.ok().flatten().is_none_or(|left| left > u64::from(pending))
    }

    fn failed(&self, key: &str, request: u128) {
        if !matches!(self.state.limits(|table| table.guesses_left(key)), Ok(Some(_))) {
            return;
        }
        let mut pending = self.pending.lock();
        let is_full = pending.failures.len() >= MAX_PENDING && !pending.failures.contains_key(key);
        if is_full || !pending.counted.insert(request) {
            return;
        }
        pending.order.push_back(request);
        if pending.order.len() > MAX_COUNTED
            && let Some(oldest) = pending.order.pop_front()
        {
            pending.counted.remove(&oldest);
        }
        let count = pending.failures.entry(key.into()).or_default();
        *count = count.saturating_add(1);
        self.changed.notify_one();
    }

    fn throttled(&self) {
        holdline_metrics::auth_throttled_total().increment(1);
    }

    fn trunk_peers(&self, trunk: &Name) -> Vec<SocketAddr> {
        self.state.keyed::<TrunkPeers>(trunk.as_bytes()).ok().flatten().unwrap_or_default().0
    }

    fn add_trunk_peer(&self, trunk: &Name, peer: SocketAddr) {
        self.pending.lock().peers.entry(trunk.clone()).or_insert(peer);
        self.changed.notify_one();
    }
}

const REPORT_INTERVAL: Duration = Duration::from_millis(100);

const MAX_PENDING: usize = 65_536;

const MAX_COUNTED: usize = 16_384;
