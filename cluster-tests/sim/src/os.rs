//! Virtual time and seeded randomness below the standard library.
//!
//! Time and randomness are used in many places, mostly in dependencies: tokio's `select!` order,
//! openraft's election timeouts, chitchat's choice of peers, and the iteration order of every
//! `HashMap`. All of them end up in two libc functions, `clock_gettime` and `getrandom`. This
//! module defines both, and the linker prefers these definitions. On a simulation thread they use
//! the virtual clock and the seed; on any other thread they call the kernel. Production code
//! therefore needs no abstraction for either, and new code cannot bypass the simulation
//! (docs/adr/0008-simulation-beneath-the-standard-library.md).
//!
//! The module needs `unsafe` because these functions take pointers.
#![expect(unsafe_code, reason = "defines libc functions")]

use std::cell::Cell;
use std::ffi::{c_int, c_long, c_uint, c_void};
use std::time::Duration;

use rustix::time::ClockId;

use crate::rng::SimRng;

/// The source of a thread's clocks.
#[derive(Clone, Copy, Debug)]
enum SimClock {
    /// The kernel's time.
    Real,
    /// A fixed time.
    Frozen(Reading),
    /// The time of a paused tokio runtime that the thread has entered.
    Runtime { base: tokio::time::Instant, at_base: Reading },
}

/// A reading of a machine's two clocks.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Reading {
    /// Time since an arbitrary origin.
    pub monotonic: Duration,
    /// Time since the Unix epoch.
    pub wall: Duration,
}

impl Reading {
    /// Returns the reading after `elapsed` has passed.
    #[must_use]
    pub fn after(self, elapsed: Duration) -> Self {
        Self { monotonic: self.monotonic + elapsed, wall: self.wall + elapsed }
    }
}

thread_local! {
    static CLOCK: Cell<SimClock> = const { Cell::new(SimClock::Real) };
    static RNG: Cell<Option<SimRng>> = const { Cell::new(None) };
}

/// Derives this thread's randomness from `seed` from now on.
pub fn seed(seed: u64) {
    RNG.set(Some(SimRng::new(seed)));
}

/// Runs `work` without consuming seeded randomness. `tempfile` draws some when its names collide, which
/// depends on the other simulations on the machine.
pub fn unseeded<T>(work: impl FnOnce() -> T) -> T {
    let rng = RNG.take();
    let done = work();
    RNG.set(rng);
    done
}

/// Fixes this thread's clocks until the returned guard is dropped.
#[must_use]
pub fn freeze(reading: Reading) -> ClockGuard {
    ClockGuard(CLOCK.replace(SimClock::Frozen(reading)))
}

/// Makes this thread's clocks follow the paused runtime that it has entered, until the returned
/// guard is dropped. `at_base` is their reading at the runtime's instant `base`.
#[must_use]
pub fn follow(base: tokio::time::Instant, at_base: Reading) -> ClockGuard {
    ClockGuard(CLOCK.replace(SimClock::Runtime { base, at_base }))
}

/// Restores the previous clock source on drop.
#[derive(Debug)]
pub struct ClockGuard(SimClock);

impl Drop for ClockGuard {
    fn drop(&mut self) {
        CLOCK.set(self.0);
    }
}

/// Returns the kernel's monotonic time, even on a simulation thread.
#[must_use]
pub fn real_time() -> Duration {
    kernel(ClockId::Monotonic)
}

fn kernel(id: ClockId) -> Duration {
    let now = rustix::time::clock_gettime(id);
    let seconds = u64::try_from(now.tv_sec).unwrap_or(0);
    Duration::new(seconds, u32::try_from(now.tv_nsec).unwrap_or(0))
}

fn reading() -> Option<Reading> {
    match CLOCK.get() {
        SimClock::Real => None,
        SimClock::Frozen(reading) => Some(reading),
        SimClock::Runtime { base, at_base } => {
            // tokio may read the system clock here, so fix it to prevent infinite recursion.
            let _frozen = freeze(at_base);
            let elapsed = tokio::time::Instant::now().saturating_duration_since(base);
            Some(at_base.after(elapsed))
        }
    }
}

#[repr(C)]
struct Timespec {
    seconds: c_long,
    nanoseconds: c_long,
}

const CLOCK_REALTIME: c_int = 0;

/// Replaces libc's `clock_gettime`, which `Instant::now` and `SystemTime::now` call.
#[unsafe(no_mangle)]
extern "C" fn clock_gettime(clock: c_int, to: *mut Timespec) -> c_int {
    let simulated = reading();
    let time = match (simulated, clock) {
        (Some(reading), CLOCK_REALTIME) => reading.wall,
        (Some(reading), _) => reading.monotonic,
        (None, CLOCK_REALTIME) => kernel(ClockId::Realtime),
        (None, _) => kernel(ClockId::Monotonic),
    };
    let seconds = c_long::try_from(time.as_secs()).unwrap_or(c_long::MAX);
    let time = Timespec { seconds, nanoseconds: c_long::from(time.subsec_nanos() as c_int) };
    // SAFETY: the caller passes a pointer that is valid for writing one `timespec`.
    unsafe { to.write(time) };
    0
}

/// Replaces libc's `getrandom`.
#[unsafe(no_mangle)]
extern "C" fn getrandom(to: *mut c_void, length: usize, _flags: c_uint) -> isize {
    // SAFETY: the caller passes `length` writable bytes. They may be uninitialized, so they are
    // zeroed before the slice is created.
    let bytes = unsafe {
        to.cast::<u8>().write_bytes(0, length);
        std::slice::from_raw_parts_mut(to.cast::<u8>(), length)
    };
    let filled = match RNG.take() {
        Some(mut rng) => {
            rng.fill(bytes);
            RNG.set(Some(rng));
            length
        }
        None => rustix::rand::getrandom(bytes, rustix::rand::GetRandomFlags::empty()).unwrap_or(0),
    };
    isize::try_from(filled).unwrap_or(isize::MAX)
}

/// Returns whether the standard library and the `getrandom` crate use the functions above.
#[must_use]
pub fn in_place() -> bool {
    use std::hash::BuildHasher as _;
    // Use a new thread, because only a thread's first `RandomState` requests randomness.
    let sample = || {
        let thread = std::thread::spawn(|| {
            seed(1);
            let hash = std::hash::RandomState::new().hash_one(1);
            let number = getrandom::u64().unwrap_or(0);
            let reading = Reading { monotonic: Duration::from_secs(5), ..Reading::default() };
            let first = now();
            let _frozen = freeze(reading);
            ((hash, number), now() != first && now() == now())
        });
        thread.join().ok()
    };
    let first = sample();
    let second = sample();
    first.is_some_and(|(_, clock)| clock) && first == second
}

#[expect(clippy::disallowed_methods, reason = "tests whether the clock is simulated")]
fn now() -> std::time::Instant {
    std::time::Instant::now()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_standard_library_uses_the_replacements() {
        assert!(in_place());
    }

    #[test]
    fn other_threads_use_the_kernel() {
        assert_ne!(std::time::SystemTime::UNIX_EPOCH.elapsed().unwrap(), Duration::ZERO);
        let first = now();
        while now() == first {}
        let hash = || std::hash::BuildHasher::hash_one(&std::hash::RandomState::new(), 1);
        let other = std::thread::spawn(hash).join().unwrap();
        assert_ne!(hash(), other);
    }
}
