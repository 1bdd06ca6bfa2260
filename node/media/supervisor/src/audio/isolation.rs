//! Detects that the node has been out of touch with a quorum for so long that another may have its
//! calls. Its streams must then close, or an agent would have two connections for one call.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use holdline_runtime::{NodeRuntime, Replica};
use tokio::time::sleep;

pub(super) struct Isolation {
    runtime: NodeRuntime,
    replica: Replica,
    /// Its task starts on first use.
    verdict: OnceLock<Arc<AtomicBool>>,
}

impl Isolation {
    pub(super) const fn new(runtime: NodeRuntime, replica: Replica) -> Self {
        Self { runtime, replica, verdict: OnceLock::new() }
    }

    pub(super) fn is_isolated(&self) -> bool {
        let start = || {
            let verdict = Arc::new(AtomicBool::new(false));
            self.runtime.spawn(check(self.replica.clone(), Arc::clone(&verdict)));
            verdict
        };
        self.verdict.get_or_init(start).load(Ordering::Relaxed)
    }
}

/// Counts checks rather than time, so a pause of this process counts only once.
async fn check(replica: Replica, verdict: Arc<AtomicBool>) {
    let lease = replica.raft.lease();
    let mut misses = 0_u32;
    loop {
        let interval = sleep(INTERVAL);
        // A node may decline its lease and still keep its addresses.
        let is_in_touch =
            lease.is_valid(replica.clock.monotonic()) || replica.catch_up(INTERVAL).await;
        misses = if is_in_touch { 0 } else { misses.saturating_add(1) };
        interval.await;
        // After an isolation, that wait lets the supervisor remove the calls that have moved.
        verdict.store(misses >= MAX_MISSES, Ordering::Relaxed);
    }
}

/// Together, these outlast an election.
const INTERVAL: Duration = Duration::from_secs(1);
const MAX_MISSES: u32 = 6;
