//! Decides whether one worker of the relay is overloaded (docs/concepts/internals/media.md). No I/O.
//!
//! The worker is *behind* after a status with many late or lost packets, and while no status
//! arrives. Time that it spends behind fills a leaky bucket, and other time drains it.

use std::time::{Duration, Instant};

use holdline_relay::protocol::{Dropped, RelayStatus};

/// A worker is behind if one in this many of its packets are late or lost, and at least [`MIN_PACKETS`].
const BEHIND_ONE_IN: u64 = 20;
const MIN_PACKETS: u64 = 10;

/// How long such a status counts: until after the next one is due. A starved worker reports as late
/// as it forwards, so its status counts for as long as its packets have waited, within these bounds.
const MIN_HOLD: Duration = Duration::from_millis(1_500);
const MAX_HOLD: Duration = Duration::from_secs(3);

/// A worker reports every second, so after this long without a status it is behind.
const SILENT_AFTER: Duration = Duration::from_secs(2);

/// The level at which a worker is overloaded. A stall of 1 s adds at most half of it.
const OVERLOADED_AT: Duration = Duration::from_secs(5);

/// The highest level. The overload ends when the bucket is empty.
const MAX_LEVEL: Duration = Duration::from_secs(10);

/// The most time that one step counts, so that a pause of the whole node is not taken for an overload.
const MAX_STEP: Duration = Duration::from_secs(1);

#[derive(Debug, Default)]
pub(crate) struct Overload {
    /// When the last status arrived. `None` if the worker has exited since.
    status_at: Option<Instant>,
    behind_until: Option<Instant>,
    level: Duration,
    /// The time up to which `level` is current.
    counted_until: Option<Instant>,
    is_overloaded: bool,
}

impl Overload {
    pub(crate) fn status(&mut self, status: &RelayStatus, now: Instant) {
        let overflows = status.dropped.iter().filter(|(reason, _)| *reason == Dropped::Overflow);
        let lost = overflows.fold(0_u64, |sum, (_, count)| sum.saturating_add(*count));
        let all = status.packets.saturating_add(lost);
        if status.late.saturating_add(lost) >= (all / BEHIND_ONE_IN).max(MIN_PACKETS) {
            let hold = Duration::from_micros(status.delay_max_us.into()).clamp(MIN_HOLD, MAX_HOLD);
            self.behind_until = self.behind_until.max(Some(now + hold));
        }
        self.status_at = Some(now);
    }

    /// Notes that the worker has exited. Its silence is then no sign of overload.
    pub(crate) const fn stopped(&mut self) {
        self.status_at = None;
    }

    /// Counts the time since the previous call, which should be a fraction of a second.
    pub(crate) fn advance(&mut self, now: Instant) {
        let since = self.counted_until.replace(now).unwrap_or(now);
        let step = now.saturating_duration_since(since).min(MAX_STEP);
        let is_behind = self.behind_until.is_some_and(|until| now < until)
            || self.status_at.is_some_and(|at| now > at + SILENT_AFTER);
        self.level = match is_behind {
            true => (self.level + step).min(MAX_LEVEL),
            false => self.level.saturating_sub(step),
        };
        self.is_overloaded =
            self.level >= OVERLOADED_AT || (self.is_overloaded && !self.level.is_zero());
    }

    pub(crate) const fn is_overloaded(&self) -> bool {
        self.is_overloaded
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns a status in which `late` of 1,000 packets have waited for up to `delay_ms`.
    fn status(late: u64, delay_ms: u32) -> RelayStatus {
        let delay_max_us = delay_ms * 1_000;
        RelayStatus { packets: 1_000, late, delay_max_us, ..RelayStatus::default() }
    }

    /// Runs for a minute, with the status of each second. Returns the seconds in which the verdict
    /// changes.
    fn changes(statuses: impl Fn(u64) -> Option<RelayStatus>) -> Vec<u64> {
        let start = tokio::time::Instant::now().into_std();
        let mut overload = Overload::default();
        let mut changes = Vec::new();
        for tenth in 0_u64..600 {
            let now = start + Duration::from_millis(100 * tenth);
            let was_overloaded = overload.is_overloaded();
            overload.advance(now);
            changes.extend((overload.is_overloaded() != was_overloaded).then_some(tenth / 10));
            if let Some(status) = statuses(tenth / 10).filter(|_| tenth.is_multiple_of(10)) {
                overload.status(&status, now);
            }
        }
        changes
    }

    #[test]
    fn stalls_of_a_second_and_a_few_late_packets_are_no_overload() {
        let stalls = |second: u64| match second % 6 {
            1 => None,
            2 | 3 => Some(status(500, 1_000)),
            _ => Some(status(0, 1)),
        };
        assert_eq!(changes(stalls), [0_u64; 0]);
        assert_eq!(changes(|_| Some(status(49, 100))), [0_u64; 0]);
    }

    #[test]
    fn late_or_lost_packets_are_an_overload_until_well_after_they_end() {
        let dropped =
            |reason: Dropped| RelayStatus { dropped: vec![(reason, 500)], ..status(0, 1) };
        let for_20_s = |bad: RelayStatus| {
            changes(|second| Some(if second < 20 { bad.clone() } else { status(0, 1) }))
        };
        assert_eq!(for_20_s(status(50, 100)), [5, 30]);
        assert_eq!(for_20_s(dropped(Dropped::Overflow)), [5, 30]);
        assert_eq!(for_20_s(dropped(Dropped::RateLimit)), [0_u64; 0], "a peer can cause these");
    }

    #[test]
    fn a_starved_worker_that_reports_rarely_is_overloaded() {
        assert_eq!(changes(|second| second.is_multiple_of(3).then(|| status(1_000, 3_000))), [5]);
    }

    #[test]
    fn a_silent_worker_is_overloaded_unless_it_has_exited_or_the_node_was_paused_too() {
        assert_eq!(changes(|second| (second == 0).then(|| status(0, 1))), [7]);

        let start = tokio::time::Instant::now().into_std();
        let at = |second| start + Duration::from_secs(second);
        let mut overload = Overload::default();
        overload.advance(at(0));
        overload.status(&status(0, 1), at(0));
        overload.advance(at(60));
        assert!(!overload.is_overloaded());
        overload.stopped();
        (61..80).for_each(|second| overload.advance(at(second)));
        assert!(!overload.is_overloaded());
    }
}
