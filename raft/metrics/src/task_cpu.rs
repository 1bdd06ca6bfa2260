//! The CPU time of the serial tasks, which limit a cluster's call rate whatever its number of cores.
//!
//! Wall time would include the time for which a thread waits for a core. Reading a thread's CPU time
//! is a system call, so only a sample of the polls is measured. The totals bypass the recorder,
//! whose counters are integers.
//!
//! The simulation returns its virtual time for this clock too. Nothing but the metric depends on it.

use std::future::poll_fn;
use std::pin::pin;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use nix::time::{ClockId, clock_gettime};

/// One in this many polls is measured. It is prime, so that the few steps of a call take turns.
const STRIDE: u64 = 11;

/// Applying the log, which every node does for every call.
pub static APPLY_CPU: TaskCpu = TaskCpu::new();
/// Parsing and dispatching the messages that a node receives.
pub static DISPATCHER_CPU: TaskCpu = TaskCpu::new();

/// An estimate of the CPU time that a task has used.
#[derive(Debug)]
pub struct TaskCpu {
    polls: AtomicU64,
    nanos: AtomicU64,
}

impl TaskCpu {
    const fn new() -> Self {
        Self { polls: AtomicU64::new(0), nanos: AtomicU64::new(0) }
    }

    /// Runs `work`, and adds the CPU time of its polls. That includes `block_in_place`, which stays
    /// on the polling thread, but not work that is passed to other threads.
    pub async fn measure<F: Future>(&self, work: F) -> F::Output {
        let mut work = pin!(work);
        poll_fn(|context| self.sample(|| work.as_mut().poll(context))).await
    }

    /// Returns the CPU time since the process started.
    #[must_use]
    pub fn total(&self) -> Duration {
        Duration::from_nanos(self.nanos.load(Ordering::Relaxed))
    }

    fn sample<T>(&self, poll: impl FnOnce() -> T) -> T {
        let number = self.polls.fetch_add(1, Ordering::Relaxed);
        if number % STRIDE != STRIDE - 1 {
            return poll();
        }
        let before = thread_time();
        let outcome = poll();
        let nanos = u64::try_from(thread_time().saturating_sub(before).as_nanos()).unwrap_or(0);
        self.nanos.fetch_add(nanos.saturating_mul(STRIDE), Ordering::Relaxed);
        outcome
    }
}

fn thread_time() -> Duration {
    clock_gettime(ClockId::CLOCK_THREAD_CPUTIME_ID).map_or(Duration::ZERO, Duration::from)
}

#[cfg(test)]
mod tests {
    use std::task::{Context, Waker};

    use super::*;

    const STEP: Duration = Duration::from_millis(4);

    /// Returns the estimate for one stride of futures that each do `step`.
    fn estimate(step: fn()) -> Duration {
        let cpu = TaskCpu::new();
        for _ in 0..STRIDE {
            let work = pin!(cpu.measure(async { step() }));
            assert!(work.poll(&mut Context::from_waker(Waker::noop())).is_ready());
        }
        cpu.total()
    }

    #[test]
    fn computing_counts_for_all_polls_and_waiting_does_not() {
        let all = STEP * u32::try_from(STRIDE).unwrap();
        let computing = estimate(|| {
            let end = thread_time() + STEP;
            while thread_time() < end {
                std::hint::spin_loop();
            }
        });
        assert!(computing >= all, "{computing:?}");
        let waiting = estimate(|| std::thread::park_timeout(STEP));
        assert!(waiting < all, "{waiting:?}");
    }
}
