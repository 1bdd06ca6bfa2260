//! Holds a shard's timers back while it catches up with messages that have already arrived.
//!
//! After a stall or a lapse of the lease, a timeout can be overdue although its response arrived in
//! time. That response is then still in a socket or a queue, and other tasks must run to deliver it.
//! The same is true if only this shard has not run, so the process's stall history is not enough.
//!
//! Invariant: a shard that never catches up still runs its timers after [`MAX_HOLD_MS`].

use std::time::Duration;

use holdline_model::Millis;

/// Decides when timers may run. All times are uptimes.
#[derive(Debug, Default)]
pub(super) struct TimerHold {
    checked_at: Millis,
    until: Millis,
    /// The latest end of the current hold.
    limit: Option<Millis>,
}

impl TimerHold {
    /// Notes that older messages may still be on their way to the shard.
    pub(super) fn extend(&mut self, now: Millis) {
        let limit = *self.limit.get_or_insert(now.plus_ms(MAX_HOLD_MS));
        self.until = now.plus_ms(DELIVERY_MS).min(limit);
    }

    /// Returns whether timers may run. It must be called in every iteration of the shard, because a
    /// long gap between two calls shows a stall.
    pub(super) fn may_run(&mut self, now: Millis) -> bool {
        if now.since(std::mem::replace(&mut self.checked_at, now)) >= LATE_MS {
            self.extend(now);
        }
        let is_over = now >= self.until;
        if is_over {
            self.limit = None;
        }
        is_over
    }

    /// Returns the time until timers may run.
    pub(super) fn remaining(&self, now: Millis) -> Duration {
        self.until - now
    }
}

/// A message or an iteration that is this late shows that the shard is behind. It exceeds both the
/// sleep of an idle shard and the time to forward a message between sites.
pub(super) const LATE_MS: u64 = 200;

/// The time for the other tasks to deliver the next of the waiting messages.
const DELIVERY_MS: u64 = 50;

const MAX_HOLD_MS: u64 = 500;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn timers_wait_briefly_after_a_stall_but_not_after_an_idle_sleep() {
        let mut hold = TimerHold::default();
        let runs = [100, 201, 1_201, 1_250, 1_251].map(|now| hold.may_run(Millis(now)));
        assert_eq!(runs, [true, true, false, false, true]);
    }

    #[test]
    fn a_shard_that_is_always_behind_runs_its_timers_twice_a_second() {
        let mut hold = TimerHold::default();
        let runs = (1..=120).map(|step| Millis(step * 10)).filter(|now| {
            hold.extend(*now);
            hold.may_run(*now)
        });
        assert_eq!(runs.collect::<Vec<_>>(), [Millis(510), Millis(1_020)]);
    }
}
