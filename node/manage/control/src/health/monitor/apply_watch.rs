//! Detects that this node applies nothing although entries are committed, as while it waits for a
//! checkpoint. No call is answered meanwhile.

use std::time::{Duration, Instant};

use parking_lot::Mutex;

/// A little more than a lease, like the leader's limit for the other nodes.
const STALLED_AFTER: Duration = Duration::from_millis(1_600);

/// The applied index at which committed entries have been waiting, and since when.
#[derive(Debug, Default)]
pub(crate) struct ApplyWatch(Mutex<Option<(u64, Instant)>>);

impl ApplyWatch {
    /// Takes the current indexes, and returns whether apply has stalled.
    pub(super) fn observe(&self, now: Instant, applied: u64, committed: u64) -> bool {
        let mut waiting = self.0.lock();
        waiting.take_if(|(index, _)| *index != applied || committed <= applied);
        committed > applied && now >= waiting.get_or_insert((applied, now)).1 + STALLED_AFTER
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_entries_that_wait_behind_the_same_index_are_a_stall() {
        let start = tokio::time::Instant::now().into_std();
        let watch = ApplyWatch::default();
        let seen =
            [(0, 5, 5), (9, 5, 5), (10, 5, 6), (12, 6, 9), (13, 6, 9), (14, 6, 9), (15, 9, 9)];
        let stalled = seen.map(|(second, applied, committed)| {
            watch.observe(start + Duration::from_secs(second), applied, committed)
        });
        assert_eq!(stalled, [false, false, false, false, false, true, false]);
    }
}
