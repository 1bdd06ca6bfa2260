//! Measures how far a shard is behind, for [`holdline_guard::OfferedLoad`].
//!
//! A lapse of the lease and a takeover delay calls and commits too. Rejecting calls does not shorten
//! such a delay, so it does not count.

use std::time::Duration;

use holdline_guard::ShardDelay;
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

    /// Returns the delay for a new call that has `waited`. `oldest` is the age of the oldest proposal in
    /// flight.
    pub(super) fn delay(&self, now: Millis, waited: Duration, oldest: Duration) -> ShardDelay {
        let serving = now - self.serving_since;
        ShardDelay {
            waited: waited.min(serving),
            commits: oldest.min(self.last_commit).min(serving),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SLOW: Duration = Duration::from_millis(2_500);

    #[test]
    fn a_delay_counts_only_since_the_shard_has_been_serving() {
        let mut backlog = Backlog::default();
        let now = Millis(10_000);
        backlog.decided(now, SLOW);
        assert_eq!(backlog.delay(now, SLOW, SLOW), ShardDelay { waited: SLOW, commits: SLOW });
        backlog.restart(now);
        assert_eq!(backlog.delay(now, SLOW, SLOW), ShardDelay::default());
    }

    #[test]
    fn proposals_from_before_a_lapse_do_not_make_stopped_commits_look_slow() {
        let mut backlog = Backlog::default();
        let timeout = Duration::from_secs(5);
        backlog.decided(Millis(10_000), timeout);
        backlog.restart(Millis(11_000));
        backlog.decided(Millis(12_600), timeout);
        assert_eq!(backlog.delay(Millis(14_000), Duration::ZERO, SLOW), ShardDelay::default());
    }
}
