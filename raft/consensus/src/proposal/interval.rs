//! The minimum interval between the starts of two writes.
//!
//! By default there is none, unless writes pile up ([`spacing`]). An operator can set
//! `propose_interval_ms` to trade latency for CPU time, since an entry costs about the same however
//! many commands it carries. Waiting pays only if more commands arrive meanwhile, so the effective
//! interval is the configured one minus the time in which two commands arrive. It is close to the
//! configured value under load, and zero at low rates.
//!
//! A closed-loop proposer, which sends a command only after the previous reply, gains nothing from
//! waiting. It is recognised by a run of single-command writes, and is not delayed.

use std::num::NonZeroUsize;
use std::time::Duration;

/// Returns the interval to keep while `in_flight` of at most `most` writes are outstanding.
///
/// The interval grows with the number in flight. Otherwise, with a distant leader or a slow disk,
/// all permitted writes would start in one burst and the next command would wait for a whole
/// commit.
pub(super) fn spacing(in_flight: usize, most: NonZeroUsize) -> Duration {
    if in_flight < OVERLAP {
        return Duration::ZERO;
    }
    WIDEST.mul_f64(in_flight as f64 / most.get() as f64)
}

/// Derives the batching interval from the arrival rate of commands.
#[derive(Clone, Copy, Debug)]
pub(super) struct BatchInterval {
    longest: Duration,
    /// The smoothed time between two commands.
    gap: Duration,
    /// The number of consecutive writes with a single command that arrived while nothing was in
    /// flight.
    alone: u32,
}

impl BatchInterval {
    pub(super) const fn new(longest: Duration) -> Self {
        Self { longest, gap: LONGEST_GAP, alone: 0 }
    }

    /// Records a write of `commands` commands that started `after` the previous one. `in_flight` is
    /// whether other writes were outstanding when its first command arrived.
    pub(super) fn wrote(&mut self, commands: usize, after: Duration, in_flight: bool) {
        self.alone = if commands == 1 && !in_flight { self.alone.saturating_add(1) } else { 0 };
        let commands = u32::try_from(commands.max(1)).unwrap_or(u32::MAX);
        let gap = after.min(LONGEST_GAP) / commands;
        self.gap = (self.gap * (SMOOTH - 1) + gap) / SMOOTH;
    }

    /// Returns the minimum time between the starts of two writes.
    pub(super) fn length(&self) -> Duration {
        if self.alone >= ALWAYS {
            return Duration::ZERO;
        }
        self.longest.saturating_sub(self.gap * WORTH)
    }
}

/// The number of writes that may be in flight before spacing applies.
const OVERLAP: usize = 2;

/// The spacing when all permitted writes are in flight.
const WIDEST: Duration = Duration::from_millis(8);

/// Waiting is worthwhile only if at least this many commands are expected.
const WORTH: u32 = 2;

/// This many consecutive single-command writes indicate a closed-loop proposer. Independent
/// commands at 300 per second or more produce such a run less than once an hour.
const ALWAYS: u32 = 24;

/// The number of writes over which the gap is smoothed.
const SMOOTH: u32 = 8;

/// The upper bound on a measured gap, so that a few fast writes outweigh an idle period of any
/// length.
const LONGEST_GAP: Duration = Duration::from_millis(50);

#[cfg(test)]
mod tests {
    use super::*;

    const MS: Duration = Duration::from_millis(1);

    /// Returns the interval after one second at `per_s` commands per second, starting from idle.
    fn at(per_s: u32) -> Duration {
        let mut interval = BatchInterval::new(8 * MS);
        let mut passed = Duration::ZERO;
        let between = Duration::from_secs(1) / per_s;
        while passed < Duration::from_secs(1) {
            let after = interval.length().max(between);
            let commands = (after.as_micros() / between.as_micros()).max(1);
            interval.wrote(usize::try_from(commands).unwrap(), after, true);
            passed += after;
        }
        interval.length()
    }

    #[test]
    fn spacing_starts_at_the_third_write_and_covers_a_distant_leader() {
        let most = NonZeroUsize::new(64).unwrap();
        assert_eq!([spacing(0, most), spacing(1, most)], [Duration::ZERO; 2]);
        let covered: Duration = (0..64).map(|in_flight| spacing(in_flight, most)).sum();
        assert!(covered > 224 * MS, "must cover two transoceanic round trips: {covered:?}");
    }

    #[test]
    fn a_low_rate_adds_no_delay() {
        assert_eq!(BatchInterval::new(8 * MS).length(), Duration::ZERO);
        assert_eq!(at(30), Duration::ZERO);
        assert_eq!(at(150), Duration::ZERO);
    }

    #[test]
    fn a_high_rate_batches_commands() {
        let range = |low: u64, high: u64| MS * low as u32..=MS * high as u32;
        assert!(range(5, 7).contains(&at(900)), "{:?}", at(900));
        assert!(range(7, 8).contains(&at(6_000)), "{:?}", at(6_000));
    }

    #[test]
    fn a_closed_loop_proposer_is_not_delayed_until_another_one_appears() {
        let mut interval = BatchInterval::new(8 * MS);
        for _ in 0..40 {
            interval.wrote(5, 5 * MS, true);
        }
        let latency = MS;
        let mut took = Vec::new();
        for _ in 0..100 {
            let after = interval.length().max(latency);
            interval.wrote(1, after, false);
            took.push(after);
        }
        assert!(took[..24].iter().any(|after| *after > 2 * latency), "{took:?}");
        assert!(took[30..].iter().all(|after| *after == latency), "{took:?}");
        interval.wrote(1, latency, true);
        assert!(interval.length() > 2 * latency);
    }

    #[test]
    fn the_interval_recovers_quickly_after_an_idle_period() {
        let mut interval = BatchInterval::new(8 * MS);
        for _ in 0..40 {
            interval.wrote(5, 5 * MS, true);
        }
        let before = interval.length();
        interval.wrote(1, Duration::from_secs(60), false);
        let mut writes = 0;
        while interval.length() + MS < before {
            interval.wrote(2, 2 * MS, true);
            writes += 1;
        }
        assert!(writes <= 24, "{writes} writes");
    }
}
