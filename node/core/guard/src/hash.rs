//! Hashing with a secret seed, so that a peer cannot choose addresses or numbers that collide.

use std::hash::{BuildHasher, Hash};

use foldhash::quality::FixedState;

/// A hash seed that differs for each node and run. Its `Debug` output is redacted.
#[derive(Clone, Copy)]
pub struct HashSeed(u64);

impl HashSeed {
    /// Takes 64 random bits.
    #[must_use]
    pub const fn new(bits: u64) -> Self {
        Self(bits)
    }

    /// Hashes `value` with this seed.
    #[must_use]
    pub fn hash<T: Hash + ?Sized>(&self, value: &T) -> u64 {
        FixedState::with_seed(self.0).hash_one(value)
    }
}

impl std::fmt::Debug for HashSeed {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Seed(…)")
    }
}
