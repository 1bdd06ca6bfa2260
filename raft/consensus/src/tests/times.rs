//! The cluster time between real nodes: a node that starts with a wrong clock adopts the others'
//! time.

use std::sync::Arc;
use std::sync::atomic::{AtomicI64, Ordering};
use std::time::Instant;

use holdline_model::{ClockReading, Millis, NodeId, UtcOffset};

use super::cluster::{Cluster, Kind, eventually, test_tuning};
use crate::clock;
use crate::options::Timekeeper;

/// A settable clock on a machine whose system clock is wrong by `off_ms`.
#[derive(Debug)]
pub(super) struct TestClock {
    off_ms: AtomicI64,
    base: Instant,
    set_ms: AtomicI64,
    utc_offset: AtomicI64,
}

impl TestClock {
    pub(super) fn new(base: Instant, off_ms: i64) -> Arc<Self> {
        let [off_ms, set_ms, utc_offset] = [off_ms, off_ms, 0].map(AtomicI64::new);
        Arc::new(Self { off_ms, base, set_ms, utc_offset })
    }

    fn reading(&self, off_ms: i64) -> Millis {
        let elapsed = clock::now().saturating_duration_since(self.base);
        Millis(
            (TRUE_MS + u64::try_from(elapsed.as_millis()).unwrap()).saturating_add_signed(off_ms),
        )
    }
}

#[derive(Debug)]
pub(super) struct SharedClock(pub(super) Arc<TestClock>);

impl Timekeeper for SharedClock {
    fn read(&self) -> ClockReading {
        let now = self.0.reading(self.0.set_ms.load(Ordering::SeqCst));
        ClockReading { now, offset: UtcOffset(self.0.utc_offset.load(Ordering::SeqCst)) }
    }

    fn machine(&self) -> Millis {
        self.0.reading(self.0.off_ms.load(Ordering::SeqCst))
    }

    fn set(&self, reading: ClockReading) {
        self.0.set_ms.store(UtcOffset::between(self.0.reading(0), reading.now).0, Ordering::SeqCst);
        self.set_offset(reading.offset);
    }

    fn set_offset(&self, offset: UtcOffset) {
        self.0.utc_offset.store(offset.0, Ordering::SeqCst);
    }

    fn steer(&self, by_ms: i64) {
        self.0.set_ms.fetch_add(by_ms, Ordering::SeqCst);
    }
}

/// The start of 2026, in milliseconds since the Unix epoch.
const TRUE_MS: u64 = 1_767_225_600_000;

const HOUR_MS: i64 = 3_600_000;

/// Waits until each node holds a lease, and asserts that its clock is correct by then.
async fn all_right(cluster: &Cluster) {
    for id in cluster.running() {
        let lease = cluster.handle(id).lease();
        let off = || cluster.clocks[&id].set_ms.load(Ordering::SeqCst);
        eventually("a lease", || lease.is_valid(clock::now()).then_some(())).await;
        assert!(
            off().abs() < 1_000,
            "node {id} holds a lease with a clock that is {} ms off",
            off()
        );
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn after_a_full_restart_one_wrong_clock_is_corrected_before_its_node_gets_a_lease() {
    for off in [HOUR_MS, -HOUR_MS] {
        let base = clock::now();
        let right = [1, 2, 3].map(|id| (NodeId(id), TestClock::new(base, 0)));
        let mut cluster = Cluster::with_clocks(Kind::Memory, test_tuning(), right.into()).await;
        all_right(&cluster).await;
        for id in [1, 2, 3].map(NodeId) {
            cluster.kill(id);
        }
        cluster.clocks.insert(NodeId(1), TestClock::new(base, off));
        for id in [1, 2, 3].map(NodeId) {
            cluster.boot(id);
        }
        all_right(&cluster).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_with_a_wrong_clock_keeps_the_cluster_time_even_as_leader() {
    let base = clock::now();
    let clocks = [1, 2, 3].map(|id| (NodeId(id), TestClock::new(base, 0)));
    let mut cluster = Cluster::with_clocks(Kind::Memory, test_tuning(), clocks.into()).await;
    all_right(&cluster).await;
    let off = cluster.follower().await;
    cluster.kill(off);
    cluster.clocks.insert(off, TestClock::new(base, 90 * 24 * HOUR_MS));
    cluster.boot(off);
    all_right(&cluster).await;
    let leader = cluster.leader().await;
    cluster.handle(leader).transfer_leader(off).await.unwrap();
    let other = cluster.running().into_iter().find(|id| *id != off && *id != leader).unwrap();
    cluster.kill(other);
    cluster.boot(other);
    all_right(&cluster).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn correcting_the_system_clocks_of_a_quorum_changes_the_date_but_not_the_cluster_clock() {
    let base = clock::now();
    let clocks = [1, 2, 3].map(|id| (NodeId(id), TestClock::new(base, 0)));
    let cluster = Cluster::with_clocks(Kind::Memory, test_tuning(), clocks.into()).await;
    all_right(&cluster).await;
    for id in [1, 2].map(NodeId) {
        cluster.clocks[&id].off_ms.store(-HOUR_MS, Ordering::SeqCst);
    }
    for clock in cluster.clocks.values() {
        let is_corrected = || (clock.utc_offset.load(Ordering::SeqCst) + HOUR_MS).abs() < 1_000;
        eventually("the corrected date", || is_corrected().then_some(())).await;
    }
    all_right(&cluster).await;
}
