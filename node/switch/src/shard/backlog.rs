//! Estimates how far a shard is behind on account of its load, which decides whether new calls are
//! rejected whatever their rate.
//!
//! Faults delay commits too: a lapse of the lease, a takeover, a slow path or a hung disk. Rejecting
//! calls does not shorten such a delay, so it does not count.

use std::time::Duration;

use holdline_model::Millis;

/// The recent commits of a shard. All times are those of the cluster clock.
#[derive(Debug, Default)]
pub(super) struct Backlog {
    /// When the lease last returned, or a slot was last gained.
    serving_since: Millis,
    /// How long the latest proposal since then took to get its outcome.
    last_commit: Duration,
}

impl Backlog {
    /// Notes that the lease has returned, or that a slot was gained.
    pub(super) const fn restart(&mut self, now: Millis) {
        self.serving_since = now;
        self.last_commit = Duration::ZERO;
    }

    /// Notes the outcome of a proposal. One from before the restart can still time out seconds later.
    pub(super) fn decided(&mut self, now: Millis, took: Duration) {
        if took <= now - self.serving_since {
            self.last_commit = took;
        }
    }

    /// Returns how long a new call has `waited`, or how long commits take. `oldest` is the age of the
    /// oldest proposal in flight, and `is_loaded` is whether calls may be what slows commits down.
    pub(super) fn delay(
        &self,
        now: Millis,
        waited: Duration,
        oldest: Duration,
        is_loaded: bool,
    ) -> Duration {
        let commits = if is_loaded { oldest.min(self.last_commit) } else { Duration::ZERO };
        waited.max(commits).min(now - self.serving_since)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SLOW: Duration = Duration::from_millis(2_500);

    #[test]
    fn slow_commits_count_only_under_load() {
        let mut backlog = Backlog::default();
        let now = Millis(10_000);
        backlog.decided(now, SLOW);
        assert_eq!(backlog.delay(now, Duration::ZERO, SLOW, true), SLOW);
        assert_eq!(backlog.delay(now, Duration::ZERO, SLOW, false), Duration::ZERO);
        assert_eq!(backlog.delay(now, SLOW, Duration::ZERO, false), SLOW, "the call has waited");
    }

    #[test]
    fn proposals_from_before_a_lapse_do_not_make_stopped_commits_look_slow() {
        let mut backlog = Backlog::default();
        let timeout = Duration::from_secs(5);
        backlog.decided(Millis(10_000), timeout);
        backlog.restart(Millis(11_000));
        backlog.decided(Millis(12_600), timeout);
        assert_eq!(backlog.delay(Millis(14_000), Duration::ZERO, SLOW, true), Duration::ZERO);
    }
}
