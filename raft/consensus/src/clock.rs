//! The only module of this crate that reads the system clocks.
//!
//! Leases, contacts and latencies use the monotonic clock. That clock never jumps, but it stops
//! while the machine is suspended, paused by its hypervisor or being migrated. [`AwakeSince`]
//! detects such pauses from two other clocks: `CLOCK_BOOTTIME` keeps running during a suspend, and
//! the hypervisor or NTP corrects the wall clock after a pause or migration. Measurements from
//! before a pause are discarded.
//!
//! Commands are not timestamped with these clocks; see `time`.

use std::sync::Arc;
use std::time::Instant;

use nix::time::{ClockId, clock_gettime};
use parking_lot::Mutex;

/// Returns the current time of the monotonic clock.
#[expect(clippy::disallowed_methods, reason = "this is the crate's only clock")]
pub(crate) fn now() -> Instant {
    Instant::now()
}

/// How far the other clocks are ahead of the monotonic clock, in nanoseconds. The offsets grow when
/// the machine is paused.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct ClockOffsets {
    /// The offset of `CLOCK_BOOTTIME`.
    pub(crate) boot: i64,
    /// The offset of `CLOCK_REALTIME`.
    pub(crate) wall: i64,
}

impl ClockOffsets {
    /// Reads the current offsets.
    pub(crate) fn read() -> Self {
        let mut read = Self::default();
        for _ in 0..READS {
            let before = nanos(ClockId::CLOCK_MONOTONIC);
            let boot = nanos(ClockId::CLOCK_BOOTTIME);
            let wall = nanos(ClockId::CLOCK_REALTIME);
            read = Self { boot: boot.saturating_sub(before), wall: wall.saturating_sub(before) };
            // Being descheduled between the reads would look like a pause, so retry in that case.
            if nanos(ClockId::CLOCK_MONOTONIC).saturating_sub(before) < SHORT {
                break;
            }
        }
        read
    }

    /// Returns whether the machine was paused between `earlier` and this reading.
    pub(crate) const fn shows_a_gap_since(self, earlier: Self) -> bool {
        self.boot.saturating_sub(earlier.boot) > GAP || self.wall.saturating_sub(earlier.wall) > GAP
    }
}

fn nanos(clock: ClockId) -> i64 {
    clock_gettime(clock).map_or(0, |time| {
        time.tv_sec().saturating_mul(1_000_000_000).saturating_add(time.tv_nsec())
    })
}

/// Tracks when the machine last resumed from a pause. Clones share state.
#[derive(Clone, Debug)]
pub(crate) struct AwakeSince(Arc<Mutex<(ClockOffsets, Instant)>>);

impl AwakeSince {
    pub(crate) fn new() -> Self {
        // No measurement of this process can be older than now.
        Self(Arc::new(Mutex::new((ClockOffsets::read(), now()))))
    }

    /// Returns the monotonic time since which no pause has occurred. Call it often, because a pause
    /// is dated from when it is detected.
    pub(crate) fn since(&self) -> Instant {
        let mut known = self.0.lock();
        let ahead = ClockOffsets::read();
        if ahead.shows_a_gap_since(known.0) {
            known.1 = now();
            tracing::warn!(
                event = "clock.jumped",
                "the machine was paused or its clock was stepped; the current lease is void"
            );
        }
        known.0 = ahead;
        known.1
    }
}

/// The smallest offset change that counts as a pause, in nanoseconds. The lease margin covers
/// shorter pauses, and a slewed clock stays below it.
const GAP: i64 = 50_000_000;

/// Clock reads within this many nanoseconds count as simultaneous.
const SHORT: i64 = 5_000_000;

/// The maximum number of attempts to get simultaneous reads.
const READS: usize = 5;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn either_clock_reveals_a_pause_but_a_backward_step_is_not_one() {
        let before = ClockOffsets { boot: 0, wall: 1_000 * GAP };
        for (boot, wall, gap) in [
            (0, 0, false),
            (GAP, GAP, false),
            (GAP + 1, 0, true),
            (0, GAP + 1, true),
            (0, -100 * GAP, false),
        ] {
            let after = ClockOffsets { boot: before.boot + boot, wall: before.wall + wall };
            assert_eq!(after.shows_a_gap_since(before), gap, "{after:?}");
        }
        assert!(!ClockOffsets::read().shows_a_gap_since(ClockOffsets::read()));
    }
}
