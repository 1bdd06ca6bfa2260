//! The times at which this process did not run, although the machine's clock did. Pure; `elections`
//! supplies the ticks.
//!
//! A node cannot receive while it is stalled, so that time is no evidence against other nodes.

use std::collections::VecDeque;
use std::time::{Duration, Instant};

/// A summary of this process's stalls of 100 ms or more.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Stalls {
    pub count: u32,
    pub longest: Duration,
    pub total: Duration,
}

/// The stalls of the last [`RETENTION`]. Each lasts at least [`THRESHOLD`], which bounds their number.
#[derive(Debug, Default)]
pub(super) struct StallHistory {
    last_tick: Option<Instant>,
    /// The end and the duration of each stall, oldest first.
    ended: VecDeque<(Instant, Duration)>,
}

impl StallHistory {
    /// Records a tick, and returns the stall that it ends, if any.
    pub(super) fn tick(&mut self, now: Instant) -> Option<Duration> {
        let stall = self.current(now);
        self.last_tick = Some(now);
        self.ended.extend(stall.map(|duration| (now, duration)));
        while self.ended.front().is_some_and(|(end, _)| *end + RETENTION < now) {
            self.ended.pop_front();
        }
        stall
    }

    /// Returns the stalls that ended within `window`. A process that has just resumed may not have
    /// ticked yet, so an overdue tick counts too.
    pub(super) fn within(&self, window: Duration, now: Instant) -> Stalls {
        let ended = self.ended.iter().rev().take_while(|(end, _)| *end + window > now);
        let durations = ended.map(|(_, duration)| *duration).chain(self.current(now));
        durations.fold(Stalls::default(), |sum, duration| Stalls {
            count: sum.count + 1,
            longest: sum.longest.max(duration),
            total: sum.total + duration,
        })
    }

    fn current(&self, now: Instant) -> Option<Duration> {
        let late = now.saturating_duration_since(self.last_tick? + TICK);
        (late >= THRESHOLD).then_some(late)
    }
}

/// The interval between ticks.
pub(crate) const TICK: Duration = Duration::from_millis(25);

/// A shorter delay is ordinary scheduling.
const THRESHOLD: Duration = Duration::from_millis(100);

const RETENTION: Duration = Duration::from_secs(600);

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_late_tick_is_a_stall_even_before_it_is_recorded() {
        let ms = Duration::from_millis;
        let start = crate::clock::now();
        let mut history = StallHistory::default();
        let stalls = [0, 124, 449, 474].map(|at| history.tick(start + ms(at)));
        assert_eq!(stalls, [None, None, Some(ms(300)), None]);
        let now = start + ms(999);
        let both = Stalls { count: 2, longest: ms(500), total: ms(800) };
        assert_eq!(history.within(ms(999), now), both);
        history.tick(now);
        assert_eq!(history.within(ms(999), now), both);
        assert_eq!(history.within(ms(550), now).total, ms(500));
        history.tick(now + RETENTION + ms(1));
        assert_eq!(history.ended.len(), 1);
    }
}
