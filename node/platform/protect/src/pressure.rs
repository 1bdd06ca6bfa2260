//! Measures this node's queue and commit delays. Only the minimum of each interval is kept, because
//! a queue that sometimes empties is merely absorbing bursts.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Instant;

use holdline_guard::MinDelays;

/// The delay measurements of the current interval.
#[derive(Debug)]
pub struct Pressure {
    /// One entry for the dispatcher, then one per shard.
    queues: Vec<LeastDelay>,
    commits: LeastDelay,
    /// The number of call admissions decided.
    admissions: AtomicU64,
    /// The number of proposals that could not be submitted.
    unproposed: AtomicU64,
    /// The number of proposals that have no outcome yet.
    pub in_flight: AtomicU64,
}

/// The minimum delay since the last reading.
#[derive(Debug)]
struct LeastDelay(AtomicU64);

/// Estimates a queue's delay from how it is drained. An item in a batch arrived no earlier than the
/// last time that the queue was empty.
#[derive(Debug)]
pub struct QueueWatch {
    queue: usize,
    /// When the queue was last seen empty, or `None` while its consumer is idle.
    since: Option<Instant>,
    /// When the consumer took the oldest item that it has yet to handle.
    pub deferred_since: Option<Instant>,
}

impl Pressure {
    pub(crate) fn new(shards: usize) -> Self {
        Self {
            queues: (0..=shards).map(|_| LeastDelay::default()).collect(),
            commits: LeastDelay::default(),
            admissions: AtomicU64::new(0),
            unproposed: AtomicU64::new(0),
            in_flight: AtomicU64::new(0),
        }
    }

    /// Returns the watch for the dispatcher's queue.
    pub const fn dispatcher() -> QueueWatch {
        QueueWatch { queue: 0, since: None, deferred_since: None }
    }

    /// Returns the watch for a shard's queue.
    pub const fn shard(index: usize) -> QueueWatch {
        QueueWatch { queue: index + 1, since: None, deferred_since: None }
    }

    /// Records the latency of a commit.
    pub fn committed(&self, after_ns: u64) {
        self.commits.note(after_ns);
    }

    /// Counts a decided call admission.
    pub fn admitted(&self) {
        self.admissions.fetch_add(1, Ordering::Relaxed);
    }

    /// Counts a proposal that could not be submitted.
    pub fn unproposed(&self) {
        self.unproposed.fetch_add(1, Ordering::Relaxed);
    }

    /// Returns and resets the measurements. Timer lag and stalls are not included.
    pub(crate) fn take(&self) -> MinDelays {
        MinDelays {
            queue_ns: self.queues.iter().map(LeastDelay::take).max().unwrap_or(0),
            dropped: self.unproposed.swap(0, Ordering::Relaxed),
            lag_ns: 0,
            commit_ns: self.commits.take(),
            decided: self.admissions.swap(0, Ordering::Relaxed),
            stalled_ns: 0,
        }
    }

    fn note(&self, queue: usize, delay_ns: u64) {
        if let Some(queue) = self.queues.get(queue) {
            queue.note(delay_ns);
        }
    }
}

impl QueueWatch {
    /// Records that a batch was taken at `now`. `left` is whether items remain in the queue.
    pub fn taken(&mut self, pressure: &Pressure, now: Instant, left: bool) {
        let oldest = self.since.into_iter().chain(self.deferred_since).min();
        let waited = oldest.map_or(0, |since| nanos(now, since));
        pressure.note(self.queue, waited);
        // The queue is empty, so any later item arrives after `now`.
        if !left || self.since.is_none() {
            self.since = Some(now);
        }
    }

    /// Records that the queue is empty and its consumer is waiting.
    pub const fn idle(&mut self) {
        self.since = None;
    }
}

impl Default for LeastDelay {
    fn default() -> Self {
        Self(AtomicU64::new(NONE))
    }
}

impl LeastDelay {
    fn note(&self, value: u64) {
        self.0.fetch_min(value, Ordering::Relaxed);
    }

    /// Returns and resets the minimum, which is 0 if nothing was recorded.
    fn take(&self) -> u64 {
        let least = self.0.swap(NONE, Ordering::Relaxed);
        if least == NONE { 0 } else { least }
    }
}

pub fn nanos(later: Instant, earlier: Instant) -> u64 {
    u64::try_from(later.saturating_duration_since(earlier).as_nanos()).unwrap_or(u64::MAX)
}

const NONE: u64 = u64::MAX;

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    #[test]
    fn a_queue_that_sometimes_empties_has_no_delay() {
        let pressure = Pressure::new(1);
        let mut watch = Pressure::shard(0);
        let start = holdline_runtime::clock::Clock::start().monotonic();
        let at = |ms| start + Duration::from_millis(ms);
        watch.taken(&pressure, at(0), false);
        watch.taken(&pressure, at(30), false);
        watch.idle();
        watch.taken(&pressure, at(90), false);
        assert_eq!(pressure.take().queue_ns, 0);
    }

    #[test]
    fn a_standing_queue_reports_the_minimum_delay_of_the_interval() {
        let pressure = Pressure::new(1);
        let mut watch = Pressure::shard(0);
        let start = holdline_runtime::clock::Clock::start().monotonic();
        let at = |ms| start + Duration::from_millis(ms);
        watch.taken(&pressure, at(0), true);
        pressure.take();
        watch.taken(&pressure, at(10), true);
        watch.taken(&pressure, at(25), true);
        assert_eq!(pressure.take().queue_ns, 10_000_000);
        watch.taken(&pressure, at(40), true);
        assert_eq!(pressure.take().queue_ns, 40_000_000, "the queue has never emptied");
        watch.taken(&pressure, at(50), false);
        pressure.take();
        watch.taken(&pressure, at(75), false);
        assert_eq!(pressure.take().queue_ns, 25_000_000, "the time to process one batch");
        watch.idle();
        watch.deferred_since = Some(at(75));
        watch.taken(&pressure, at(175), false);
        assert_eq!(pressure.take().queue_ns, 100_000_000, "an item was taken, but not handled");
    }

    #[test]
    fn reports_the_slowest_queue_and_measures_commits_separately() {
        let pressure = Pressure::new(2);
        let start = holdline_runtime::clock::Clock::start().monotonic();
        let mut slow = Pressure::shard(1);
        let mut fast = Pressure::dispatcher();
        for watch in [&mut slow, &mut fast] {
            watch.taken(&pressure, start, false);
        }
        pressure.take();
        slow.taken(&pressure, start + Duration::from_millis(30), false);
        fast.taken(&pressure, start + Duration::from_millis(1), false);
        pressure.committed(7);
        pressure.committed(5);
        assert_eq!(
            pressure.take(),
            MinDelays { queue_ns: 30_000_000, commit_ns: 5, ..MinDelays::default() }
        );
        assert_eq!(pressure.take(), MinDelays::default());
    }
}
