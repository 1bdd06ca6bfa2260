//! The node's clock: the only code that reads the time from the operating system.
//!
//! The cluster clock ([`Clock::now`]) advances with a system clock that never steps and keeps
//! counting during suspend. Before the node acts, `holdline-raft` sets it to the cluster's time and
//! keeps it synchronized ([`Timekeeper`]), because a call may start on one node and end on another.
//! Dates ([`Clock::utc`]) add an offset to it, and may step in either direction.
//!
//! The clock does not order events between nodes; the Raft log does.
//!
//! Invariant: [`Clock::now`] never decreases, except when it is set to the cluster's time. It starts
//! low, so that setting it for the first time postpones no deadline.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use holdline_model::{ClockReading, Millis, UtcOffset};
use holdline_raft::{CLOCK_SAVE_INTERVAL, Timekeeper, offload};
use holdline_storage::{ClockFile, SavedClock};
use nix::time::{ClockId, clock_gettime};
use parking_lot::Mutex;
use tokio_util::task::TaskTracker;
use tracing::warn;

/// The process's clock. It is cheap to clone, and all clones have the same time.
#[derive(Clone, Debug)]
pub struct Clock {
    started: Instant,
    time: Arc<Mutex<OffsetClock>>,
    is_set: Arc<AtomicBool>,
}

impl Clock {
    /// Starts the clock. Until it is set, its date is that of the system clock.
    #[must_use]
    pub fn start() -> Self {
        let time = Arc::new(Mutex::new(OffsetClock::unset(Millis(0))));
        Self { started: monotonic(), time, is_set: Arc::default() }
    }

    /// Returns the cluster clock, for deadlines, ages and durations.
    #[must_use]
    pub fn now(&self) -> Millis {
        self.read().now
    }

    /// Returns what the cluster clock showed at an earlier instant, or `None` if it is not set.
    #[must_use]
    pub fn at(&self, earlier: Instant) -> Option<Millis> {
        let ago = Millis::from(monotonic().saturating_duration_since(earlier));
        self.is_set().then(|| Millis(self.now().since(ago)))
    }

    /// Returns the date. Do not measure durations with it.
    #[must_use]
    pub fn utc(&self) -> Millis {
        self.read().utc()
    }

    /// Returns both the cluster clock and the date.
    #[must_use]
    pub fn read(&self) -> ClockReading {
        self.time.lock().read(boot_ms())
    }

    /// Returns whether the clock has been set to the cluster's time. Until then it must not be used
    /// for timestamps.
    #[must_use]
    pub fn is_set(&self) -> bool {
        self.is_set.load(Ordering::Acquire)
    }

    /// Returns how far the host's wall clock is ahead of this clock.
    pub fn host_ahead_ms(&self) -> i64 {
        wall_ms().wrapping_sub(self.utc().0).cast_signed()
    }

    /// Waits until the clock is set to the cluster's time. Cancel-safe.
    pub async fn wait_until_set(&self) {
        while !self.is_set() {
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }

    /// Returns the monotonic milliseconds since the clock was started.
    #[must_use]
    pub fn elapsed_ms(&self) -> u64 {
        let elapsed = monotonic().saturating_duration_since(self.started);
        Millis::from(elapsed).0
    }

    /// Returns the monotonic nanoseconds since the clock was started.
    #[must_use]
    pub fn elapsed_ns(&self) -> u64 {
        let elapsed = monotonic().saturating_duration_since(self.started);
        u64::try_from(elapsed.as_nanos()).unwrap_or(u64::MAX)
    }

    /// Returns the monotonic time, for measuring durations.
    #[must_use]
    pub fn monotonic(&self) -> Instant {
        monotonic()
    }

    /// Writes the time to the data directory periodically, so that the cluster clock
    /// can continue after a restart of all nodes.
    pub async fn persist(self, directory: PathBuf, tasks: TaskTracker) {
        let time_file = ClockFile::new(&directory);
        let mut pause = Duration::ZERO;
        loop {
            tokio::time::sleep(pause).await;
            self.wait_until_set().await;
            pause = CLOCK_SAVE_INTERVAL;
            let time_file = time_file.clone();
            let saved = SavedClock { reading: self.read(), skew_ms: self.host_ahead_ms() };
            if let Ok(Err(error)) = offload(&tasks, move || time_file.write(saved)).await {
                warn!(event = "clock.write_failed", %error, "cannot store the current time in the data directory");
            }
        }
    }
}

/// The clock as Raft reads and sets it, with the last persisted time.
#[derive(Clone, Debug)]
pub struct ClusterClock {
    clock: Clock,
    saved: Option<SavedClock>,
}

impl ClusterClock {
    pub fn new(clock: Clock, directory: &Path) -> Self {
        let saved = ClockFile::new(directory).read().unwrap_or_else(|error| {
            warn!(event = "clock.read_failed", %error, "cannot read the time at which this node last ran");
            None
        });
        if let Some(saved) = saved {
            *clock.time.lock() = OffsetClock::unset(saved.reading.now);
        }
        Self { clock, saved }
    }
}

impl Timekeeper for ClusterClock {
    fn read(&self) -> ClockReading {
        self.clock.read()
    }

    fn machine(&self) -> Millis {
        Millis(wall_ms())
    }

    fn saved(&self) -> Option<ClockReading> {
        self.saved.map(|saved| saved.reading)
    }

    fn saved_skew_ms(&self) -> i64 {
        self.saved.map_or(0, |saved| saved.skew_ms)
    }

    fn set(&self, reading: ClockReading) {
        *self.clock.time.lock() = OffsetClock::new(reading, boot_ms());
        self.clock.is_set.store(true, Ordering::Release);
    }

    fn set_offset(&self, offset: UtcOffset) {
        self.clock.time.lock().last.offset = offset;
    }

    fn steer(&self, by_ms: i64) {
        self.clock.time.lock().ahead_ms += by_ms;
    }
}

/// The cluster clock as an offset from the boot-time clock.
#[derive(Clone, Copy, Debug)]
struct OffsetClock {
    ahead_ms: i64,
    /// The last reading, which later readings never fall below.
    last: ClockReading,
}

impl OffsetClock {
    const fn new(reading: ClockReading, boot_ms: u64) -> Self {
        Self { ahead_ms: reading.now.0.wrapping_sub(boot_ms).cast_signed(), last: reading }
    }

    /// Returns a clock that starts at `now`, with the date of the system clock.
    fn unset(now: Millis) -> Self {
        let offset = UtcOffset::between(now, Millis(wall_ms()));
        Self::new(ClockReading { now, offset }, boot_ms())
    }

    fn read(&mut self, boot_ms: u64) -> ClockReading {
        self.last.now = self.last.now.max(Millis(boot_ms.saturating_add_signed(self.ahead_ms)));
        self.last
    }
}

#[expect(clippy::disallowed_methods, reason = "this module is the node's only clock")]
fn monotonic() -> Instant {
    Instant::now()
}

/// Returns the wall-clock time in Unix milliseconds, or 0 if it is before 1970.
#[expect(clippy::disallowed_methods, reason = "this module is the node's only clock")]
fn wall_ms() -> u64 {
    let since_epoch = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    Millis::from(since_epoch).0
}

/// Returns `CLOCK_BOOTTIME` in milliseconds. It never steps, and it keeps counting during suspend.
fn boot_ms() -> u64 {
    let counted = clock_gettime(ClockId::CLOCK_BOOTTIME).map_or(Duration::ZERO, Duration::from);
    Millis::from(counted).0
}

/// How often to check whether the clock has been set.
const POLL_INTERVAL: Duration = Duration::from_millis(10);

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn follows_the_boot_clock_and_never_decreases_when_steered() {
        let start = ClockReading { now: Millis(1_000_000), offset: UtcOffset(-9) };
        let mut time = OffsetClock::new(start, 0);
        assert_eq!(time.read(1_000), ClockReading { now: Millis(1_001_000), ..start });
        time.ahead_ms -= 5;
        assert_eq!(time.read(1_002).now.0, 1_001_000, "the clock pauses briefly");
        assert_eq!(time.read(1_010).now.0, 1_001_005);
    }

    #[test]
    fn an_unset_clock_starts_at_the_saved_time_and_shows_the_system_date() {
        let directory = tempfile::tempdir().unwrap();
        let saved = ClockReading { now: Millis(7_000_000), offset: UtcOffset(5) };
        ClockFile::new(directory.path()).write(SavedClock { reading: saved, skew_ms: 3 }).unwrap();
        let clock = Clock::start();
        assert!(clock.now() < saved.now);
        let cluster_clock = ClusterClock::new(clock.clone(), directory.path());
        assert_eq!(cluster_clock.saved(), Some(saved));
        assert_eq!(cluster_clock.saved_skew_ms(), 3);
        assert!(clock.now().0.abs_diff(saved.now.0) < 60_000 && !clock.is_set());
        assert!(clock.host_ahead_ms().abs() < 60_000);
    }
}
