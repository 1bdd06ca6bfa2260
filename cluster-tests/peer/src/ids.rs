//! Unique branches, tags and Call-IDs, derived from a seed so that a run can be reproduced.

use rand::{Rng as _, SeedableRng as _};
use rand_xoshiro::SplitMix64;

/// A generator of identifiers. SplitMix64 repeats no output within its period of 2^64.
#[derive(Debug)]
pub(super) struct Ids(SplitMix64);

impl Ids {
    /// Creates a generator. Each user agent in a test needs its own seed.
    pub(super) fn new(seed: u64) -> Self {
        Self(SplitMix64::seed_from_u64(seed))
    }

    /// Returns the next identifier as 16 hexadecimal digits.
    pub(super) fn token(&mut self) -> String {
        format!("{:016x}", self.0.next_u64())
    }

    /// Returns the next Via branch (RFC 3261 section 8.1.1.7).
    pub(super) fn branch(&mut self) -> String {
        format!("z9hG4bK{}", self.token())
    }
}
