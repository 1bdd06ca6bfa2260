//! Heavy hitters: the keys that were seen most often recently.
//!
//! A sketch counts every key, and a bounded candidate set stores the keys with the highest
//! estimates. The set is small enough that a linear scan of its hashes beats an indexed heap. Time
//! is divided into panes; a report covers the current pane and the previous one.
//!
//! Invariant: a key is a candidate if its count in the current pane exceeds the smallest candidate
//! count by more than [`HeavyHitters::error`].

use std::borrow::Borrow;
use std::collections::BTreeMap;
use std::hash::Hash;

use crate::{CountMin, HashSeed};

/// The size and time window of a [`HeavyHitters`] table.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct TopOptions {
    /// Counters per row of the sketch.
    pub width: usize,
    /// Maximum number of stored keys.
    pub candidates: usize,
    /// Length of a pane.
    pub pane_ns: u64,
}

impl Default for TopOptions {
    /// Uses 64 KiB per pane, and covers the last 30 to 60 seconds.
    fn default() -> Self {
        Self { width: 4096, candidates: 64, pane_ns: 30_000_000_000 }
    }
}

/// A key and its count.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct HeavyHitter<K> {
    pub key: K,
    /// Upper bound of the true count.
    pub count: u64,
}

/// Tracks the most frequent keys.
#[derive(Clone, Debug)]
pub struct HeavyHitters<K> {
    options: TopOptions,
    seed: HashSeed,
    now: CountingWindow<K>,
    before: CountingWindow<K>,
    pane: u64,
}

#[derive(Clone, Debug)]
struct CountingWindow<K> {
    sketch: CountMin,
    /// Hashes of the candidates, parallel to `counts` and `keys`.
    hashes: Vec<u64>,
    counts: Vec<u32>,
    keys: Vec<K>,
    /// Index of the smallest count, which is evicted next.
    least: usize,
}

impl<K: Clone + Eq + Hash + Ord> HeavyHitters<K> {
    /// Allocates the table.
    #[must_use]
    pub fn new(options: TopOptions, seed: HashSeed) -> Self {
        let pane = CountingWindow::new(options);
        Self { options, seed, before: pane.clone(), now: pane, pane: 0 }
    }

    /// Counts one observation. `own` creates the owned key, and runs only for a new candidate.
    pub fn observe<Q>(&mut self, now_ns: u64, key: &Q, own: impl FnOnce(&Q) -> K)
    where
        K: Borrow<Q>,
        Q: Hash + Eq + ?Sized,
    {
        self.turn(now_ns);
        let hash = self.seed.hash(key);
        let count = self.now.sketch.observe(hash);
        self.now.remember(self.options.candidates, hash, count, || own(key));
    }

    /// Returns the `limit` most frequent keys in descending order, and the period covered in
    /// nanoseconds.
    pub fn heaviest(&mut self, now_ns: u64, limit: usize) -> (Vec<HeavyHitter<K>>, u64) {
        self.turn(now_ns);
        let mut counts = BTreeMap::new();
        for pane in [&self.now, &self.before] {
            for (hash, key) in pane.hashes.iter().zip(&pane.keys) {
                let count = self.now.sketch.estimate(*hash);
                let before = self.before.sketch.estimate(*hash);
                counts.insert(key, u64::from(count) + u64::from(before));
            }
        }
        let list = counts.into_iter().map(|(key, count)| HeavyHitter { key: key.clone(), count });
        let pane_ns = self.options.pane_ns.max(1);
        // The first pane has no predecessor.
        let panes_before = u64::from(self.before.sketch.total() > 0);
        (first(list.collect(), limit), now_ns % pane_ns + panes_before * pane_ns)
    }

    /// Removes the stored keys that match. The sketch keeps their counts, but not the keys.
    pub fn forget(&mut self, matches: impl Fn(&K) -> bool) {
        for pane in [&mut self.now, &mut self.before] {
            while let Some(at) = pane.keys.iter().position(&matches) {
                pane.hashes.swap_remove(at);
                pane.counts.swap_remove(at);
                pane.keys.swap_remove(at);
            }
            pane.find_least();
        }
    }

    /// Returns the number of observations in the period that [`HeavyHitters::heaviest`] covers.
    #[must_use]
    pub const fn total(&self) -> u64 {
        self.now.sketch.total().saturating_add(self.before.sketch.total())
    }

    /// Returns the error bound of the counts, which holds for about 98 % of them.
    #[must_use]
    pub fn error(&self) -> u64 {
        self.now.sketch.error().saturating_add(self.before.sketch.error())
    }

    fn turn(&mut self, now_ns: u64) {
        let pane = now_ns / self.options.pane_ns.max(1);
        let passed = pane.saturating_sub(self.pane);
        if passed == 0 {
            return;
        }
        self.pane = pane;
        std::mem::swap(&mut self.now, &mut self.before);
        self.now.clear();
        if passed > 1 {
            self.before.clear();
        }
    }
}

impl<K> CountingWindow<K> {
    fn new(options: TopOptions) -> Self {
        Self {
            sketch: CountMin::new(options.width),
            hashes: Vec::with_capacity(options.candidates),
            counts: Vec::with_capacity(options.candidates),
            keys: Vec::with_capacity(options.candidates),
            least: 0,
        }
    }

    fn remember(&mut self, capacity: usize, hash: u64, count: u32, own: impl FnOnce() -> K) {
        if let Some(at) = self.hashes.iter().position(|known| *known == hash) {
            if let Some(known) = self.counts.get_mut(at) {
                *known = count;
            }
            if at == self.least {
                self.find_least();
            }
        } else if self.hashes.len() < capacity {
            self.hashes.push(hash);
            self.counts.push(count);
            self.keys.push(own());
            self.find_least();
        } else if let (Some(least), Some(least_hash), Some(least_key)) = (
            self.counts.get_mut(self.least),
            self.hashes.get_mut(self.least),
            self.keys.get_mut(self.least),
        ) && *least < count
        {
            *least = count;
            *least_hash = hash;
            *least_key = own();
            self.find_least();
        }
    }

    fn find_least(&mut self) {
        let least = self.counts.iter().enumerate().min_by_key(|(_, count)| **count);
        self.least = least.map_or(0, |(at, _)| at);
    }

    fn clear(&mut self) {
        self.sketch.clear();
        self.hashes.clear();
        self.counts.clear();
        self.keys.clear();
        self.least = 0;
    }
}

/// Sums the counts of several nodes, and returns the `limit` most frequent keys in descending
/// order.
#[must_use]
pub fn merge<K: Ord>(
    lists: impl IntoIterator<Item = HeavyHitter<K>>,
    limit: usize,
) -> Vec<HeavyHitter<K>> {
    let mut counts = BTreeMap::<K, u64>::new();
    for HeavyHitter { key, count } in lists {
        let sum = counts.entry(key).or_default();
        *sum = sum.saturating_add(count);
    }
    first(counts.into_iter().map(|(key, count)| HeavyHitter { key, count }).collect(), limit)
}

/// Sorts by count and truncates. Ties are ordered by key, so that the output is stable.
fn first<K: Ord>(mut list: Vec<HeavyHitter<K>>, limit: usize) -> Vec<HeavyHitter<K>> {
    list.sort_by(|a, b| b.count.cmp(&a.count).then_with(|| a.key.cmp(&b.key)));
    list.truncate(limit);
    list
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    const SECOND: u64 = 1_000_000_000;

    fn top() -> HeavyHitters<String> {
        HeavyHitters::new(
            TopOptions { width: 1024, candidates: 16, pane_ns: 10 * SECOND },
            HashSeed::new(3),
        )
    }

    fn names(list: &[HeavyHitter<String>]) -> Vec<(&str, u64)> {
        list.iter().map(|heavy| (heavy.key.as_str(), heavy.count)).collect()
    }

    #[test]
    fn the_most_frequent_keys_are_found_among_many_rare_ones() {
        let mut top = top();
        for n in 0..5_000_u64 {
            top.observe(n, format!("light-{n}").as_str(), str::to_owned);
            if n % 5 == 0 {
                top.observe(n, "heavy", str::to_owned);
            }
            if n % 10 == 0 {
                top.observe(n, "half", str::to_owned);
            }
        }
        let error = top.error();
        let (list, over_ns) = top.heaviest(2 * SECOND, 2);
        assert_eq!((list[0].key.as_str(), list[1].key.as_str()), ("heavy", "half"));
        assert!((1_000..=1_000 + error).contains(&list[0].count), "{list:?} ± {error}");
        assert!((500..=500 + error).contains(&list[1].count), "{list:?} ± {error}");
        assert_eq!(over_ns, 2 * SECOND);
    }

    #[test]
    fn observations_expire_after_two_panes() {
        let mut top = top();
        top.observe(SECOND, "old", str::to_owned);
        top.observe(11 * SECOND, "new", str::to_owned);
        assert_eq!(names(&top.heaviest(12 * SECOND, 9).0), [("new", 1), ("old", 1)]);
        assert_eq!(top.heaviest(12 * SECOND, 9).1, 12 * SECOND);
        assert_eq!(names(&top.heaviest(21 * SECOND, 9).0), [("new", 1)]);
        assert_eq!(names(&top.heaviest(60 * SECOND, 9).0), []);
    }

    #[test]
    fn counts_of_several_nodes_are_summed() {
        let heavy = |key: &str, count| HeavyHitter { key: key.to_owned(), count };
        let merged = merge([heavy("a", 3), heavy("b", 5), heavy("a", 4), heavy("c", 5)], 2);
        assert_eq!(names(&merged), [("a", 7), ("b", 5)]);
    }

    proptest! {
        #[test]
        fn every_key_above_the_bound_is_listed(
            seed in any::<u64>(),
            order in prop::collection::vec(0_u8..200, 500..3_000),
        ) {
            let options = TopOptions { width: 512, candidates: 16, pane_ns: u64::MAX };
            let mut top = HeavyHitters::<u8>::new(options, HashSeed::new(seed));
            let mut exact = [0_u64; 200];
            for (n, key) in order.iter().enumerate() {
                // Skew the distribution, so that a few keys dominate.
                let key = key % (1 + key % 13).pow(2).clamp(1, 199);
                top.observe(n as u64, &key, |key| *key);
                exact[usize::from(key)] += 1;
            }
            let (list, _) = top.heaviest(order.len() as u64, 16);
            let least = list.last().map_or(0, |heavy| heavy.count);
            for (key, count) in (0_u8..).zip(exact) {
                let is_listed = list.iter().any(|heavy| heavy.key == key);
                prop_assert!(
                    is_listed || count <= least + top.error(),
                    "key {} has count {}, and the smallest listed count is {}", key, count, least
                );
            }
        }
    }
}
