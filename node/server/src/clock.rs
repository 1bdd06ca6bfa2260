//! The node's clock: the only code that reads the time from the operating system.
//!
//! Time in the replicated state ([`Millis`]) starts from the wall clock and then advances with a
//! clock that never steps and keeps counting during suspend. A step of the wall clock therefore
//! affects no deadline and no bill. Before the node acts, `holdline-raft` sets the clock to the
//! cluster's time and keeps it synchronized ([`Timekeeper`]), because a call may start on one node
//! and end on another.
//!
//! The clock does not order events between nodes; the Raft log does.
//!
//! Invariant: [`Clock::now`] never decreases, except when it is set to the cluster's time.

use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use holdline_model::Millis;
use holdline_raft::{Timekeeper, offload};
use holdline_storage::NumberFile;
use nix::time::{ClockId, clock_gettime};
use parking_lot::Mutex;
use tokio_util::sync::CancellationToken;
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
    /// Starts the clock at the current wall-clock time.
    #[must_use]
    pub fn start() -> Self {
        let time = Arc::new(Mutex::new(OffsetClock::new(wall_ms(), boot_ms())));
        Self { started: monotonic(), time, is_set: Arc::default() }
    }

    /// Returns the time to use for timestamps and deadlines.
    #[must_use]
    pub fn now(&self) -> Millis {
        Millis(self.time.lock().read(boot_ms()))
    }

    /// Returns whether the clock has been set to the cluster's time. Until then it must not be used
    /// for timestamps.
    #[must_use]
    pub fn is_set(&self) -> bool {
        self.is_set.load(Ordering::Acquire)
    }

    /// Returns how far the host's wall clock is ahead of this clock.
    pub(crate) fn host_ahead_ms(&self) -> i64 {
        wall_ms().wrapping_sub(self.now().0).cast_signed()
    }

    /// Waits until the clock is set to the cluster's time. Cancel-safe.
    pub async fn wait_until_set(&self) {
        while !self.is_set() {
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }

    /// Returns the time to use when permanently deleting old data. It lags [`Clock::now`] by the
    /// amount that the cluster's time stepped forward when all nodes restarted, so that wrong host
    /// clocks cannot cause everything to be deleted.
    #[must_use]
    pub fn for_removal(&self) -> Millis {
        let stepped_ms = self.time.lock().stepped_ms;
        Millis(self.now().0.saturating_sub(stepped_ms))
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

    /// Writes the time to the data directory periodically until `stop` is cancelled, so that the
    /// next start knows how long the node was down.
    pub(crate) async fn persist(
        self,
        directory: &Path,
        tasks: TaskTracker,
        stop: CancellationToken,
    ) {
        let time_file = time_file(directory);
        let mut pause = Duration::ZERO;
        loop {
            tokio::select! {
                () = stop.cancelled() => return,
                () = async { tokio::time::sleep(pause).await; self.wait_until_set().await } => {}
            }
            pause = PERSIST_INTERVAL;
            let (time_file, now) = (time_file.clone(), self.for_removal());
            if let Ok(Err(error)) = offload(&tasks, move || time_file.write(now.0)).await {
                warn!(event = "clock.write_failed", %error, "cannot store the current time in the data directory");
            }
        }
    }
}

/// The clock as Raft reads and sets it, with the last persisted time.
#[derive(Clone, Debug)]
pub(crate) struct ClusterClock {
    clock: Clock,
    last: Millis,
}

impl ClusterClock {
    pub(crate) fn new(clock: Clock, directory: &Path) -> Self {
        let last = time_file(directory).read().unwrap_or_else(|error| {
            warn!(event = "clock.read_failed", %error, "cannot read the time at which this node last ran");
            None
        });
        Self { clock, last: Millis(last.unwrap_or(0)) }
    }
}

impl Timekeeper for ClusterClock {
    fn now(&self) -> Millis {
        self.clock.now()
    }

    fn machine(&self) -> Millis {
        Millis(wall_ms())
    }

    fn last(&self) -> Millis {
        self.last
    }

    fn set(&self, now: Millis, stepped_ms: u64) {
        self.clock.time.lock().set(now.0, stepped_ms, boot_ms());
        self.clock.is_set.store(true, Ordering::Release);
    }

    fn steer(&self, by_ms: i64) {
        self.clock.time.lock().ahead_ms += by_ms;
    }
}

fn time_file(directory: &Path) -> NumberFile {
    NumberFile::new(directory, "TIME")
}

/// The pure part of the clock: an offset from the boot-time clock.
#[derive(Clone, Copy, Debug)]
struct OffsetClock {
    ahead_ms: i64,
    /// The last reading, which later readings never fall below.
    last_ms: u64,
    /// See [`Timekeeper::set`].
    stepped_ms: u64,
}

impl OffsetClock {
    const fn new(now_ms: u64, boot_ms: u64) -> Self {
        let mut time = Self { ahead_ms: 0, last_ms: 0, stepped_ms: 0 };
        time.set(now_ms, 0, boot_ms);
        time
    }

    const fn set(&mut self, now_ms: u64, stepped_ms: u64, boot_ms: u64) {
        self.ahead_ms = now_ms.wrapping_sub(boot_ms).cast_signed();
        (self.last_ms, self.stepped_ms) = (now_ms, stepped_ms);
    }

    fn read(&mut self, boot_ms: u64) -> u64 {
        self.last_ms = self.last_ms.max(boot_ms.saturating_add_signed(self.ahead_ms));
        self.last_ms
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

/// How often the time is written to the data directory.
const PERSIST_INTERVAL: Duration = Duration::from_secs(30);

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn follows_the_boot_clock_and_can_be_set_to_an_earlier_cluster_time() {
        let mut time = OffsetClock::new(1_000_000, 500);
        assert_eq!(time.read(1_500), 1_001_000);
        time.set(400_000, 0, 1_500);
        assert_eq!(time.read(1_600), 400_100);
    }

    #[test]
    fn never_decreases_when_steered() {
        let mut time = OffsetClock::new(1_000_000, 0);
        assert_eq!(time.read(1_000), 1_001_000);
        time.ahead_ms -= 5;
        assert_eq!(time.read(1_002), 1_001_000, "the clock pauses briefly");
        assert_eq!(time.read(1_010), 1_001_005);
    }

    #[test]
    fn removal_time_lags_by_the_size_of_the_step() {
        let directory = tempfile::tempdir().unwrap();
        let clock = Clock::start();
        assert!(clock.now() <= clock.now() && !clock.is_set());
        let cluster_clock = ClusterClock::new(clock.clone(), directory.path());
        assert_eq!(cluster_clock.last(), Millis(0));
        assert!(cluster_clock.machine().0.abs_diff(clock.now().0) < 1_000);
        let now = clock.now();
        cluster_clock.set(now, 7_000_000);
        assert!(clock.is_set());
        assert!(clock.for_removal().since(Millis(now.0 - 7_000_000)) < 1_000);
    }
}
