//! The node's one clock: the only place that asks the operating system for the time.
//!
//! Time in replicated state ([`Millis`]) begins as the wall clock's reading at start, and goes on as a clock that never
//! jumps, and that counts while the machine is suspended. So a jump of the wall clock moves no deadline and no bill.
//! Before the node acts, `holdline-raft` sets it by the cluster's time, and keeps it there ([`Timekeeper`]): what one
//! node begins another ends.
//!
//! It is not a source of order between nodes: order is the log's.
//!
//! Invariant: [`Clock::now`] never goes back, but when it is set by the cluster's time.

use std::path::Path;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::Arc;
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use holdline_model::Millis;
use holdline_raft::{Timekeeper, offload};
use holdline_storage::NumberFile;
use nix::time::{ClockId, clock_gettime};
use parking_lot::Mutex;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;
use tracing::warn;

/// The process's clock. Cheap to clone; all clones show the same time.
#[derive(Clone, Debug)]
pub struct Clock {
    started: Instant,
    time: Arc<Mutex<OffsetClock>>,
    is_set: Arc<AtomicBool>,
}

impl Clock {
    /// Starts the clock at the wall clock's time.
    #[must_use]
    pub fn start() -> Self {
        let time = Arc::new(Mutex::new(OffsetClock::new(wall_ms(), boot_ms())));
        Self { started: monotonic(), time, is_set: Arc::default() }
    }

    /// The time for stamps and deadlines.
    #[must_use]
    pub fn now(&self) -> Millis {
        Millis(self.time.lock().read(boot_ms()))
    }

    /// Whether it shows the cluster's time. Before, nothing is to be stamped with it.
    #[must_use]
    pub fn is_set(&self) -> bool {
        self.is_set.load(Ordering::Acquire)
    }

    /// How far the host's clock is ahead of it.
    pub(crate) fn host_ahead_ms(&self) -> i64 {
        wall_ms().wrapping_sub(self.now().0).cast_signed()
    }

    /// Waits until it shows the cluster's time. Cancel-safe.
    pub async fn wait_until_set(&self) {
        while !self.is_set() {
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }

    /// The time by which what is old is removed for good: earlier than [`Clock::now`] by what the cluster's time leapt
    /// when all nodes started. Machines whose clocks are wrong would remove everything.
    #[must_use]
    pub fn for_removal(&self) -> Millis {
        let stepped_ms = self.time.lock().stepped_ms;
        Millis(self.now().0.saturating_sub(stepped_ms))
    }

    /// Milliseconds since the process started its clock, by the monotonic clock alone.
    #[must_use]
    pub fn elapsed_ms(&self) -> u64 {
        let elapsed = monotonic().saturating_duration_since(self.started);
        Millis::from(elapsed).0
    }

    /// The same in nanoseconds.
    #[must_use]
    pub fn elapsed_ns(&self) -> u64 {
        let elapsed = monotonic().saturating_duration_since(self.started);
        u64::try_from(elapsed.as_nanos()).unwrap_or(u64::MAX)
    }

    /// The monotonic clock, for measuring.
    #[must_use]
    pub fn monotonic(&self) -> Instant {
        monotonic()
    }

    /// Notes the time in the data folder now and then, until `stop` is cancelled: the next start knows by it how long
    /// nobody was there.
    pub(crate) async fn persist(self, directory: &Path, tasks: TaskTracker, stop: CancellationToken) {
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

/// The clock as Raft follows and sets it, with the time that was kept last.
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

/// The pure part: what is added to what the machine has counted.
#[derive(Clone, Copy, Debug)]
struct OffsetClock {
    ahead_ms: i64,
    /// The last reading: never fall below it.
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

#[expect(clippy::disallowed_methods, reason = "this is the node's one clock")]
fn monotonic() -> Instant {
    Instant::now()
}

/// Milliseconds since the Unix epoch by the wall clock; 0 if it is set to before that.
#[expect(clippy::disallowed_methods, reason = "this is the node's one clock")]
fn wall_ms() -> u64 {
    let since_epoch = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    Millis::from(since_epoch).0
}

/// Milliseconds by the clock that never jumps and counts on while the machine is suspended.
fn boot_ms() -> u64 {
    let counted = clock_gettime(ClockId::CLOCK_BOOTTIME).map_or(Duration::ZERO, Duration::from);
    Millis::from(counted).0
}

/// How often it is looked whether the clock was set.
const POLL_INTERVAL: Duration = Duration::from_millis(10);

/// How often the time is kept in the data folder.
const PERSIST_INTERVAL: Duration = Duration::from_secs(30);

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn goes_on_by_what_is_counted_and_is_set_by_the_cluster_back_too() {
        let mut time = OffsetClock::new(1_000_000, 500);
        assert_eq!(time.read(1_500), 1_001_000);
        time.set(400_000, 0, 1_500);
        assert_eq!(time.read(1_600), 400_100);
    }

    #[test]
    fn never_goes_back_when_it_is_corrected() {
        let mut time = OffsetClock::new(1_000_000, 0);
        assert_eq!(time.read(1_000), 1_001_000);
        time.ahead_ms -= 5;
        assert_eq!(time.read(1_002), 1_001_000, "it stands for a moment");
        assert_eq!(time.read(1_010), 1_001_005);
    }

    #[test]
    fn what_is_removed_for_good_waits_for_as_long_as_time_leapt() {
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
