//! The seeded RNG of the fuzz tests. A seed produces the same run on every machine.

use std::time::{Duration, Instant};

use rand::{Rng as _, SeedableRng as _};
use rand_xoshiro::SplitMix64;

/// A random number generator.
#[derive(Clone, Debug)]
pub struct FuzzRng(SplitMix64);

impl FuzzRng {
    pub fn new(seed: u64) -> Self {
        Self(SplitMix64::seed_from_u64(seed))
    }

    pub fn draw(&mut self) -> u64 {
        self.0.next_u64()
    }

    /// Returns a number less than `below`, or 0 if `below` is 0.
    pub fn below(&mut self, below: usize) -> usize {
        usize::try_from(self.draw() % u64::try_from(below.max(1)).unwrap_or(1)).unwrap_or(0)
    }

    /// Returns true with probability 1/`of`.
    pub fn once_in(&mut self, of: usize) -> bool {
        self.below(of) == 0
    }

    pub fn pick<'a, T: ?Sized>(&mut self, of: &[&'a T]) -> &'a T {
        of[self.below(of.len())]
    }

    /// Returns a string of `from` to `to` characters drawn from `set`.
    pub fn text(&mut self, set: &str, from: usize, to: usize) -> String {
        let set: Vec<char> = set.chars().collect();
        let length = from + self.below(to - from + 1);
        (0..length).map(|_| set[self.below(set.len())]).collect()
    }
}

/// Returns the seeds of a run: `usual` × `HOLDLINE_FUZZ` consecutive seeds, followed by more until
/// `HOLDLINE_FUZZ_SECONDS` have passed.
pub fn seeds(usual: u64) -> impl Iterator<Item = u64> {
    let first = first_seed();
    let sure = first.saturating_add(usual * number("HOLDLINE_FUZZ").unwrap_or(1));
    let length = number("HOLDLINE_FUZZ_SECONDS").map_or(Duration::ZERO, Duration::from_secs);
    let began = now();
    // Read the clock only every 16th seed, because that costs as much as a small case.
    (first..).take_while(move |seed| {
        *seed < sure || !seed.is_multiple_of(16) || now().duration_since(began) < length
    })
}

/// Returns `HOLDLINE_FUZZ_SEED`, or a fixed default.
pub fn first_seed() -> u64 {
    number("HOLDLINE_FUZZ_SEED").unwrap_or(4475)
}

fn number(variable: &str) -> Option<u64> {
    std::env::var(variable).ok()?.parse().ok()
}

#[expect(clippy::disallowed_methods, reason = "only bounds the duration of a test")]
fn now() -> Instant {
    Instant::now()
}

/// Prints the current input and its seed if the test panics.
#[derive(Debug)]
pub struct Case<'a> {
    pub seed: u64,
    pub bytes: &'a [u8],
}

impl Drop for Case<'_> {
    fn drop(&mut self) {
        if std::thread::panicking() {
            eprintln!("replay: HOLDLINE_FUZZ_SEED={} (the first case of the run)", self.seed);
            eprintln!("bytes: {}", self.bytes.escape_ascii());
        }
    }
}
