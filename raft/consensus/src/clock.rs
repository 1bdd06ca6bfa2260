//! The one place of this crate that reads the machine's clocks.
//!
//! Leases, contacts and latencies are measured with the monotonic clock, which never jumps. It does not count while
//! the machine stands still, though: suspended, paused by its hypervisor, on its way to another one. [`AwakeSince`] tells
//! by the clocks that do: `CLOCK_BOOTTIME` counts on during a suspend, and the wall clock is set right after a pause
//! or a migration, by the hypervisor or by NTP. What was measured before such a gap counts for nothing.
//!
//! It is not the time that commands are stamped with: see `time`.

use std::sync::{Arc, Mutex, PoisonError};
use std::time::Instant;

use nix::time::{ClockId, clock_gettime};

/// Now, by the monotonic clock of this node.
#[expect(clippy::disallowed_methods, reason = "this is the crate's one clock")]
pub(crate) fn now() -> Instant {
    Instant::now()
}

/// How far the other clocks are ahead of the monotonic one, in nanoseconds: it grows when the machine stands still.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct ClockOffsets {
    /// The clock that counts on while the machine is suspended.
    pub(crate) boot: i64,
    /// The time of day.
    pub(crate) wall: i64,
}

impl ClockOffsets {
    /// As it is now.
    pub(crate) fn read() -> Self {
        let mut read = Self::default();
        for _ in 0..READS {
            let before = nanos(ClockId::CLOCK_MONOTONIC);
            let (boot, wall) = (nanos(ClockId::CLOCK_BOOTTIME), nanos(ClockId::CLOCK_REALTIME));
            read = Self { boot: boot.saturating_sub(before), wall: wall.saturating_sub(before) };
            // Whoever waited for a processor in between would take that for a gap.
            if nanos(ClockId::CLOCK_MONOTONIC).saturating_sub(before) < SHORT {
                break;
            }
        }
        read
    }

    /// Whether the machine stood still between `earlier` and this.
    pub(crate) const fn shows_a_gap_since(self, earlier: Self) -> bool {
        self.boot.saturating_sub(earlier.boot) > GAP || self.wall.saturating_sub(earlier.wall) > GAP
    }
}

fn nanos(clock: ClockId) -> i64 {
    clock_gettime(clock).map_or(0, |time| {
        time.tv_sec().saturating_mul(1_000_000_000).saturating_add(time.tv_nsec())
    })
}

/// Since when this machine has run without a gap. Clones share it. A field lock.
#[derive(Clone, Debug)]
pub(crate) struct AwakeSince(Arc<Mutex<(ClockOffsets, Instant)>>);

impl AwakeSince {
    pub(crate) fn new() -> Self {
        // Nothing that this process measures can be older.
        Self(Arc::new(Mutex::new((ClockOffsets::read(), now()))))
    }

    /// Since when, by the monotonic clock. To be asked often: a gap counts from when it was noticed.
    pub(crate) fn since(&self) -> Instant {
        let mut known = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let ahead = ClockOffsets::read();
        if ahead.shows_a_gap_since(known.0) {
            known.1 = now();
            tracing::warn!(
                event = "clock.jumped",
                "this machine stood still, or its clock was set: its lease counts no more"
            );
        }
        known.0 = ahead;
        known.1
    }
}

/// A shorter gap than this is covered by the margin of leases, a clock that is slewed makes none.
const GAP: i64 = 50_000_000;

/// Readings that lie closer together than this belong together.
const SHORT: i64 = 5_000_000;

/// How often the clocks are read for one reading at most.
const READS: usize = 5;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_gap_shows_in_either_clock_and_a_clock_that_is_set_back_is_none() {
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
