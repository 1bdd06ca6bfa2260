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
use holdline_model::{Command, Name};
use holdline_runtime::Replica;
use holdline_storage::StateReader;
use parking_lot::Mutex;
use tokio::sync::Notify;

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
    failures: BTreeMap<Box<str>, Unreported>,
    /// One address per trunk. Another one is reported with a later request.
    peers: BTreeMap<Name, SocketAddr>,
    /// The last [`MAX_COUNTED`] requests that were counted, to recognize their retransmissions.
    counted: HashSet<u128>,
    order: VecDeque<u128>,
}

/// The failures of one login whose report is not known to be applied.
#[derive(Clone, Copy, Debug)]
struct Unreported {
    count: u32,
    /// The guesses that remain after them. Subtracting `count` from the replicated number instead
    /// would count a batch twice, from its apply until its removal here. In return, the reports
    /// of other nodes overlap with these failures, and the excess becomes a debt.
    guesses_left: u64,
}

impl LoginCounter {
    pub(crate) fn new(state: StateReader) -> Self {
        Self { state, pending: Mutex::default(), changed: Notify::new() }
    }

    /// Commits the pending failures and addresses until the node stops.
    pub(crate) async fn run(self: Arc<Self>, replica: Replica) {
        loop {
            let (failures, peers) = self.batch();
            if failures.is_empty() && peers.is_empty() {
                self.changed.notified().await;
                continue;
            }
            let report =
                LoginReport { node: replica.node, at: replica.clock.now(), failures, peers };
            let command = Command::Customer(Box::new(CustomerCommand::Logins(report.clone())));
            let outcome = replica.commit(&command).await;
            tokio::time::sleep(REPORT_INTERVAL).await;
            // A batch with an unknown outcome is repeated, which errs on the strict side.
            if let Ok(index) = outcome {
                while replica.raft.applied_index().is_none_or(|applied| applied < index) {
                    tokio::time::sleep(REPORT_INTERVAL).await;
                }
                self.remove(&report);
            }
        }
    }

    fn batch(&self) -> (Failures, Vec<(Name, SocketAddr)>) {
        let pending = self.pending.lock();
        let failures = pending.failures.iter().map(|(key, own)| (key.clone(), own.count));
        let peers = pending.peers.iter().map(|(trunk, peer)| (trunk.clone(), *peer));
        (failures.take(MAX_REPORTED_LOGINS).collect(), peers.take(MAX_REPORTED_LOGINS).collect())
    }

    /// Forgets what an applied report contains.
    fn remove(&self, report: &LoginReport) {
        let mut pending = self.pending.lock();
        for (key, reported) in &report.failures {
            let count = pending.failures.remove(key).map_or(0, |own| own.count);
            if let count @ 1.. = count.saturating_sub(*reported)
                && let Some(left) = self.guesses_left(&pending, key)
            {
                let guesses_left = left.saturating_sub(count.into());
                pending.failures.insert(key.clone(), Unreported { count, guesses_left });
            }
        }
        for (trunk, _) in &report.peers {
            pending.peers.remove(trunk);
        }
    }

    /// Returns how many more wrong passwords a login may have, or `None` if there is no limit.
    fn guesses_left(&self, pending: &Pending, key: &str) -> Option<u64> {
        let left = self.state.limits(|table| table.guesses_left(key)).ok().flatten()?;
        Some(pending.failures.get(key).map_or(left, |own| left.min(own.guesses_left)))
    }
}

impl LoginCounts for LoginCounter {
    fn may_guess(&self, key: &str) -> bool {
        self.guesses_left(&self.pending.lock(), key) != Some(0)
    }

    fn failed(&self, key: &str, request: u128) {
        let mut pending = self.pending.lock();
        let Some(left) = self.guesses_left(&pending, key) else { return };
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
        let count = pending.failures.get(key).map_or(0, |own| own.count).saturating_add(1);
        let guesses_left = left.saturating_sub(1);
        pending.failures.insert(key.into(), Unreported { count, guesses_left });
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
