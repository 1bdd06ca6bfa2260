//! A sparse histogram.

use serde::{Deserialize, Serialize};

/// Counts by key, sorted by key. Keys above 1023 are clamped. Each entry is packed as `count * KEYS
/// + key`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct SparseCounts(Vec<u64>);

impl SparseCounts {
    pub(crate) fn add(&mut self, key: u64, count: u64) {
        let key = key.min(KEYS - 1);
        match self.0.binary_search_by_key(&key, |word| word % KEYS) {
            Ok(at) => self.0[at] += count * KEYS,
            Err(at) => self.0.insert(at, count * KEYS + key),
        }
    }

    pub(crate) fn merge(&mut self, other: &Self) {
        other.iter().for_each(|(key, count)| self.add(key, count));
    }

    /// Returns the `(key, count)` pairs in key order.
    pub(crate) fn iter(&self) -> impl Iterator<Item = (u64, u64)> {
        self.0.iter().map(|word| (word % KEYS, word / KEYS))
    }

    pub(crate) fn sum(&self, is_wanted: impl Fn(u64) -> bool) -> u64 {
        self.iter().filter(|(key, _)| is_wanted(*key)).map(|(_, count)| count).sum()
    }
}

const KEYS: u64 = 1_024;
