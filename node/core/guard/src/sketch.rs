//! A count-min sketch with conservative update (Cormode and Muthukrishnan 2005; Estan and Varghese
//! 2002).
//!
//! Invariant: an estimate is never below the true count.
//! Invariant: with `width` w and N observations, an estimate exceeds the true count by more than
//! e·N/w with a probability of at most e^-[`DEPTH`] (1.8 %); conservative update only lowers it.

/// Number of rows. Each uses a different hash.
pub(crate) const DEPTH: usize = 4;

/// Approximate counts of hashed keys in fixed memory.
#[derive(Clone, Debug)]
pub struct CountMin {
    mask: usize,
    rows: [Box<[u32]>; DEPTH],
    total: u64,
}

impl CountMin {
    /// Creates a sketch with `width` counters per row, rounded up to a power of two.
    #[must_use]
    pub fn new(width: usize) -> Self {
        let width = width.clamp(2, MAX_WIDTH).next_power_of_two();
        let rows = std::array::from_fn(|_| vec![0; width].into_boxed_slice());
        Self { mask: width - 1, rows, total: 0 }
    }

    /// Counts one observation of a key, and returns its new estimate.
    pub fn observe(&mut self, hash: u64) -> u32 {
        self.total = self.total.saturating_add(1);
        let indexes = self.indexes(hash);
        let raised = self.lowest(&indexes).saturating_add(1);
        for (row, index) in self.rows.iter_mut().zip(indexes) {
            if let Some(counter) = row.get_mut(index) {
                *counter = raised.max(*counter);
            }
        }
        raised
    }

    /// Returns an upper bound for the key's count.
    #[must_use]
    pub fn estimate(&self, hash: u64) -> u32 {
        self.lowest(&self.indexes(hash))
    }

    /// Returns the total number of observations.
    #[must_use]
    pub const fn total(&self) -> u64 {
        self.total
    }

    /// Returns e·N/w, rounded up. About 98 % of estimates exceed the true count by no more than
    /// this.
    #[must_use]
    pub fn error(&self) -> u64 {
        let width = u64::try_from(self.mask).unwrap_or(u64::MAX).saturating_add(1);
        // e is below 2.7183.
        self.total.saturating_mul(27_183).div_ceil(width.saturating_mul(10_000))
    }

    /// Resets all counters without reallocating.
    pub fn clear(&mut self) {
        self.rows.iter_mut().for_each(|row| row.fill(0));
        self.total = 0;
    }

    fn lowest(&self, indexes: &[usize; DEPTH]) -> u32 {
        let counters = self.rows.iter().zip(indexes).filter_map(|(row, index)| row.get(*index));
        counters.copied().min().unwrap_or(0)
    }

    /// Double hashing: the index in row i is the low half of the hash plus i times the high half.
    #[expect(clippy::cast_possible_truncation, reason = "splits the hash into halves")]
    fn indexes(&self, hash: u64) -> [usize; DEPTH] {
        let first = hash as u32;
        let step = (hash >> 32) as u32 | 1;
        let mut index = first;
        std::array::from_fn(|_| {
            let found = index as usize & self.mask;
            index = index.wrapping_add(step);
            found
        })
    }
}

/// Limits the four rows to 16 MiB.
const MAX_WIDTH: usize = 1 << 20;

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use proptest::prelude::*;

    use super::*;
    use crate::HashSeed;

    proptest! {
        #[test]
        fn estimates_are_never_too_low_and_rarely_too_high(
            seed in any::<u64>(),
            keys in prop::collection::vec(0_u32..2_000, 1..4_000),
        ) {
            let seed = HashSeed::new(seed);
            let mut sketch = CountMin::new(256);
            let mut exact = BTreeMap::<u32, u64>::new();
            for key in &keys {
                sketch.observe(seed.hash(key));
                *exact.entry(*key).or_default() += 1;
            }
            prop_assert_eq!(sketch.total(), keys.len() as u64);
            let mut beyond = 0;
            for (key, count) in &exact {
                let estimate = u64::from(sketch.estimate(seed.hash(key)));
                prop_assert!(estimate >= *count, "{} counted as {}", count, estimate);
                beyond += usize::from(estimate > count + sketch.error());
            }
            // At most 1.8 % are expected. Five times as many would indicate poor hashing.
            prop_assert!(beyond * 11 <= exact.len() + 44, "{} of {}", beyond, exact.len());
        }
    }

    #[test]
    fn a_heavy_key_among_many_light_ones_is_counted_within_the_bound() {
        let seed = HashSeed::new(7);
        let mut sketch = CountMin::new(4096);
        for light in 0..100_000_u32 {
            sketch.observe(seed.hash(&light));
            if light % 10 == 0 {
                sketch.observe(seed.hash("heavy"));
            }
        }
        let estimate = u64::from(sketch.estimate(seed.hash("heavy")));
        assert!((10_000..=10_000 + sketch.error()).contains(&estimate), "{estimate}");
        assert_eq!(sketch.error(), 74);
        sketch.clear();
        assert_eq!((sketch.estimate(seed.hash("heavy")), sketch.total()), (0, 0));
    }
}
