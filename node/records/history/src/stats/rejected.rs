//! Adds up the calls that this node rejects, and commits the sums.
//!
//! A retransmitted INVITE counts once. Without a quorum the sums wait here. They are lost if the
//! node stops before they are committed, which normally takes less than a second.

use std::collections::{BTreeMap, HashSet};
use std::sync::Arc;
use std::time::Duration;

use holdline_guard::{Meter, MeterRate};
use holdline_model::access::SELFTEST_TENANT;
use holdline_model::limits::TOMBSTONE_MS;
use holdline_model::rejected::{
    CountRejected, RejectedCall, RejectedCounts, RejectedGroup, RejectedSource,
};
use holdline_model::{Command, Millis, Name, NodeUp, Resolution};
use holdline_routing::TrunkRole;
use holdline_runtime::active_config::ActiveConfig;
use holdline_runtime::clock::Clock;
use holdline_runtime::{NodeRuntime, Replica};
use parking_lot::Mutex;
use tokio::sync::{Notify, watch};

/// The counter of rejected calls that the dispatcher and the shards share.
#[derive(Debug)]
pub struct RejectedCalls {
    clock: Clock,
    pop: Name,
    config: watch::Receiver<Arc<ActiveConfig>>,
    pending: Mutex<Uncommitted>,
    changed: Notify,
}

#[derive(Debug, Default)]
struct Uncommitted {
    /// The counts by minute (UTC).
    minutes: BTreeMap<Millis, RejectedCounts>,
    /// The INVITEs that were counted, newer and older. Each stays for as long as it can be
    /// retransmitted.
    counted: [HashSet<u64>; 2],
    rotate_at_ms: u64,
}

impl RejectedCalls {
    /// Starts the task that commits the counts of this run of the node.
    pub fn start(
        runtime: &NodeRuntime,
        replica: Replica,
        me: &NodeUp,
        config: watch::Receiver<Arc<ActiveConfig>>,
    ) -> Arc<Self> {
        let clock = runtime.clock.clone();
        let pop = me.pop.clone();
        let calls = Arc::new(Self {
            clock,
            pop,
            config,
            pending: Mutex::default(),
            changed: Notify::new(),
        });
        runtime.spawn(Arc::clone(&calls).run(replica, me.clone()));
        calls
    }

    pub fn count(&self, call: &RejectedCall) {
        let RejectedCall { tenant, trunk, called, route, reason, status, has_cdr, attempt } = call;
        if tenant.as_str() == SELFTEST_TENANT {
            return;
        }
        let source = match self.config.borrow().routing.trunk(trunk) {
            Some(from) if from.role == TrunkRole::Carrier && from.tenant == *tenant => {
                RejectedSource::Platform
            }
            Some(from) if from.role == TrunkRole::Carrier => RejectedSource::Carrier,
            _ => RejectedSource::Customer,
        };
        let group = RejectedGroup {
            tenant: tenant.clone(),
            trunk: trunk.clone(),
            pop: self.pop.clone(),
            destination: holdline_stats::destination(called, route.as_deref()),
            reason: (*reason).into(),
            status: *status,
            has_cdr: *has_cdr,
            source,
        };
        self.pending.lock().add(self.clock.elapsed_ms(), self.clock.utc(), *attempt, group);
        self.changed.notify_one();
    }

    async fn run(self: Arc<Self>, replica: Replica, me: NodeUp) {
        let node = me.node;
        let incarnation = me.incarnation;
        let mut meter = Meter::default();
        let mut batch = 0;
        loop {
            let oldest = self.pending.lock().minutes.pop_first();
            let Some((at, counts)) = oldest else {
                self.changed.notified().await;
                continue;
            };
            batch += 1;
            let command = CountRejected { node, incarnation, batch, at, counts };
            let command = Command::CountRejected(Box::new(command));
            while !replica.decide(&command).await {
                tokio::time::sleep(RETRY_AFTER).await;
            }
            tokio::time::sleep(BETWEEN_BATCHES).await;
            while !meter.take(self.clock.elapsed_ns(), BATCHES) {
                tokio::time::sleep(BETWEEN_BATCHES).await;
            }
        }
    }
}

impl Uncommitted {
    fn add(&mut self, elapsed_ms: u64, utc: Millis, attempt: u64, group: RejectedGroup) {
        let [newer, older] = &mut self.counted;
        if elapsed_ms >= self.rotate_at_ms || newer.len() >= MAX_REMEMBERED {
            *older = std::mem::take(newer);
            self.rotate_at_ms = elapsed_ms.saturating_add(TOMBSTONE_MS);
        }
        if older.contains(&attempt) || !newer.insert(attempt) {
            return;
        }
        let newest = self.minutes.keys().next_back().filter(|_| self.minutes.len() >= MAX_MINUTES);
        let minute = newest.copied().unwrap_or(Resolution::Minute.floor(utc));
        self.minutes.entry(minute).or_default().add(group, 1);
    }
}

/// The number of INVITEs remembered per 32 s: 7,000 per second. Beyond that they are forgotten
/// sooner, and a late retransmission counts again.
const MAX_REMEMBERED: usize = 224_000;

/// The number of minutes that wait for a quorum. Later calls are added to the last of them.
const MAX_MINUTES: usize = 120;

/// A few rejections are committed at once, and a flood of them once per second.
const BATCHES: MeterRate = MeterRate::new(1, 60);
const BETWEEN_BATCHES: Duration = Duration::from_millis(50);
const RETRY_AFTER: Duration = Duration::from_secs(1);

#[cfg(test)]
mod tests {
    use super::*;

    fn add(pending: &mut Uncommitted, ms: u64, attempt: u64) -> u64 {
        pending.add(ms, Millis(ms), attempt, RejectedGroup::default());
        pending.minutes.values().flat_map(|counts| counts.0.values()).sum()
    }

    #[test]
    fn an_invite_counts_once_for_as_long_as_it_can_be_retransmitted() {
        let mut pending = Uncommitted::default();
        let steps = [(0, 1), (500, 1), (31_000, 2), (32_500, 2), (62_500, 2), (65_000, 1)];
        assert_eq!(steps.map(|(ms, attempt)| add(&mut pending, ms, attempt)), [1, 1, 2, 2, 2, 3]);
    }

    #[test]
    fn a_long_outage_loses_no_call_and_takes_bounded_memory() {
        let mut pending = Uncommitted::default();
        for minute in 0..1_000 {
            assert_eq!(add(&mut pending, minute * 60_000, minute), minute + 1);
        }
        assert_eq!(pending.minutes.len(), MAX_MINUTES);
    }
}
