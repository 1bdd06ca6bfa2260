//! Detects that this node's failback waits for calls with a stream, which may last for hours. The node must not
//! hold up a rollout meanwhile.

use std::time::{Duration, Instant};

use parking_lot::Mutex;

/// The time for the leader to move the slots once nothing defers that.
const MOVE_TIME: Duration = Duration::from_secs(5);

#[derive(Debug)]
pub(crate) struct FailbackWatch {
    /// Only a stream defers a failback for longer than this.
    limit: Duration,
    waiting_since: Mutex<Option<Instant>>,
}

impl FailbackWatch {
    pub(crate) fn new(failback_delay: Duration) -> Self {
        // The leader waits for that delay, and then as long again for call setups.
        Self { limit: 2 * failback_delay + MOVE_TIME, waiting_since: Mutex::default() }
    }

    /// Takes whether the node is caught up and lacks some of its slots. Returns whether that has lasted too long
    /// for the failback to be imminent.
    pub(super) fn observe(&self, now: Instant, is_waiting: bool) -> bool {
        let mut since = self.waiting_since.lock();
        since.take_if(|_| !is_waiting);
        is_waiting && now >= *since.get_or_insert(now) + self.limit
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_an_unbroken_wait_beyond_both_delays_is_a_deferral() {
        let start = tokio::time::Instant::now().into_std();
        let watch = FailbackWatch::new(Duration::from_secs(10));
        let seen = [(0, false), (30, true), (54, true), (55, true), (56, false), (57, true)];
        let deferred = seen.map(|(second, is_waiting)| {
            watch.observe(start + Duration::from_secs(second), is_waiting)
        });
        assert_eq!(deferred, [false, false, false, true, false, false]);
    }
}
