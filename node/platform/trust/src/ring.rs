//! The key rotation protocol: which cluster keys a node accepts, and which one is active and
//! authenticates it. Performs no I/O.
//!
//! Each node decides alone, from its own keys and the status reported by the others. A node reports
//! only what it has stored durably.
//!
//! 1. It accepts a new key in addition to its current ones.
//! 2. When every member accepts a newer key, it makes that key active.
//! 3. When every member has activated a newer key, it drops the older ones.
//!
//! Every step is monotonic, so the protocol tolerates stale reports, crashes and concurrent
//! rotations.
//!
//! Invariant: every member accepts the active key of every other member.

use std::collections::BTreeSet;

use holdline_config::ClusterKey;
use serde::{Deserialize, Serialize};

/// The keys of one node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ClusterKeys {
    active: ClusterKey,
    /// Includes the active key.
    accepted: BTreeSet<ClusterKey>,
}

/// The status of a node's keys. It contains key IDs, never the keys.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct KeyringStatus {
    pub active: String,
    pub accepted: BTreeSet<String>,
}

impl ClusterKeys {
    pub(crate) fn new(key: ClusterKey) -> Self {
        Self { active: key, accepted: BTreeSet::from([key]) }
    }

    /// Returns the keys to use at startup: the stored ones, unless the configured key is newer or
    /// belongs to another cluster.
    pub(crate) fn resume(configured: ClusterKey, stored: Option<Self>) -> Self {
        let newest = |ring: &Self| ring.accepted.last().copied().unwrap_or(ring.active);
        stored
            .filter(|ring| ring.active.has_same_root(&configured) && configured <= newest(ring))
            .unwrap_or_else(|| Self::new(configured))
    }

    /// Parses the output of [`ClusterKeys::to_text`].
    pub(crate) fn from_text(text: &str) -> Option<Self> {
        let accepted: Option<Vec<_>> =
            text.lines().map(|line| ClusterKey::read(line).ok()).collect();
        let accepted = accepted?;
        Some(Self { active: *accepted.first()?, accepted: accepted.into_iter().collect() })
    }

    /// Encodes one key per line, the active key first, so that the file can replace
    /// `cluster.key_file`.
    pub(crate) fn to_text(&self) -> String {
        let others = self.accepted.iter().filter(|key| **key != self.active);
        std::iter::once(&self.active).chain(others).map(|key| key.to_text() + "\n").collect()
    }

    pub const fn active(&self) -> &ClusterKey {
        &self.active
    }

    /// Returns the accepted keys, oldest first.
    pub fn accepted(&self) -> impl Iterator<Item = &ClusterKey> {
        self.accepted.iter()
    }

    /// Returns whether this node knows of a rotation in progress.
    pub fn is_rotating(&self) -> bool {
        self.accepted.len() > 1
    }

    pub fn status(&self) -> KeyringStatus {
        let accepted = self.accepted.iter().map(ClusterKey::id).collect();
        KeyringStatus { active: self.active.id(), accepted }
    }

    /// Starts a rotation to a new key made from `random`.
    pub fn begin(&mut self, random: [u8; 32]) {
        let newest = self.accepted.last().unwrap_or(&self.active);
        self.accepted.insert(newest.next(random));
    }

    /// Performs step 1. A key older than the active one is never accepted again.
    pub fn learn(&mut self, key: ClusterKey) {
        if key > self.active && key.has_same_root(&self.active) && self.accepted.len() < MAX_KEYS {
            self.accepted.insert(key);
        }
    }

    /// Performs steps 2 and 3, given the status of each other member that has reported one.
    pub fn advance(&mut self, others: &[Option<KeyringStatus>]) {
        // A key that is active on any member is accepted by all, so it is safe to activate here.
        // Members that joined later may accept only that key.
        let active = |key: &&ClusterKey| {
            let mut status = others.iter().flatten();
            status.any(|status| status.active == key.id())
        };
        if let Some(newest) = self.accepted.iter().rev().find(active) {
            self.active = self.active.max(*newest);
        }
        let Some(others) = others.iter().map(Option::as_ref).collect::<Option<Vec<_>>>() else {
            return;
        };
        let by_all =
            |key: &&ClusterKey| others.iter().all(|status| status.accepted.contains(&key.id()));
        if let Some(newest) = self.accepted.iter().rev().find(by_all) {
            self.active = self.active.max(*newest);
        }
        let known = |status: &&KeyringStatus| {
            self.accepted.iter().find(|key| key.id() == status.active).copied()
        };
        // A member whose active key is unknown here is ahead of this node, and that key will
        // arrive.
        let oldest = others.iter().filter_map(known).min().unwrap_or(self.active);
        let oldest = oldest.min(self.active);
        self.accepted.retain(|key| *key >= oldest);
    }
}

/// The maximum number of accepted keys, which allows for consecutive and concurrent rotations.
const MAX_KEYS: usize = 8;

#[cfg(test)]
mod tests {
    use rand::{RngExt as _, SeedableRng as _};
    use rand_xoshiro::SplitMix64;

    use super::*;

    fn key() -> ClusterKey {
        ClusterKey::first([1; 32])
    }

    #[test]
    fn every_member_accepts_every_active_key_despite_delays_and_concurrent_rotations() {
        let times = std::env::var("HOLDLINE_FUZZ").map_or(1, |times| times.parse().unwrap());
        for seed in 0..30 * times {
            let mut rng = SplitMix64::seed_from_u64(seed);
            let members = rng.random_range(2..6_usize);
            let mut rings = vec![ClusterKeys::new(key()); members];
            // The last status that each member received from each other, which may be stale.
            let mut received = vec![vec![Some(ClusterKeys::new(key()).status()); members]; members];
            let mut begun = 0;
            let quiet = 300;
            for round in 0..quiet * 2 {
                let me = rng.random_range(0..members);
                let other = rng.random_range(0..members);
                match rng.random_range(0..8) {
                    0 if round < quiet && begun < 4 => {
                        begun += 1;
                        let mut random = [rng.random_range(0..250); 32];
                        random[0] = 100 + begun;
                        rings[me].begin(random);
                    }
                    1 | 2 => {
                        let keys: Vec<_> = rings[me].accepted().copied().collect();
                        keys.into_iter().for_each(|key| rings[other].learn(key));
                    }
                    3..=5 => received[me][other] = Some(rings[other].status()),
                    _ => {
                        let others: Vec<_> = (0..members)
                            .filter(|member| *member != me)
                            .map(|member| received[me][member].clone())
                            .collect();
                        rings[me].advance(&others);
                    }
                }
                for (sender, receiver) in
                    rings.iter().flat_map(|a| rings.iter().map(move |b| (a, b)))
                {
                    assert!(
                        receiver.accepted.contains(&sender.active),
                        "seed {seed}, round {round}"
                    );
                }
            }
            // Deliver everything to every member until the keys converge.
            for _ in 0..8 {
                let all: BTreeSet<_> =
                    rings.iter().flat_map(|ring| ring.accepted.clone()).collect();
                for ring in &mut rings {
                    all.iter().for_each(|key| ring.learn(*key));
                }
                for me in 0..members {
                    let others: Vec<_> = (0..members)
                        .filter(|member| *member != me)
                        .map(|member| Some(rings[member].status()))
                        .collect();
                    rings[me].advance(&others);
                }
            }
            assert!(
                rings.iter().all(|ring| *ring == rings[0] && !ring.is_rotating()),
                "seed {seed}"
            );
            assert!(begun == 0 || rings[0].active > key(), "seed {seed}");
        }
    }

    #[test]
    fn a_returning_node_activates_the_key_of_the_others_while_a_member_is_silent() {
        let mut ring = ClusterKeys::new(key());
        ring.begin([2; 32]);
        let mut others = ring.clone();
        others.advance(&[]);
        ring.advance(&[Some(others.status()), None]);
        assert_eq!(ring.active, others.active);
        assert!(ring.is_rotating(), "the silent member may still use the old key");
    }

    /// Otherwise a leaked key, relabeled with a high generation, could displace all real keys.
    #[test]
    fn the_key_id_depends_on_the_generation() {
        let first = key();
        let again = ClusterKey::read(&format!("9:{0}:{0}", first.to_text())).unwrap();
        assert!(again > first && again.id() != first.id());
    }

    #[test]
    fn a_rotation_does_not_advance_while_a_member_is_silent() {
        let mut ring = ClusterKeys::new(key());
        ring.begin([2; 32]);
        let before = ring.clone();
        ring.advance(&[Some(before.status()), None]);
        assert_eq!(ring, before);
        ring.advance(&[]);
        assert!(!ring.is_rotating() && ring.active > key(), "a single node completes the rotation");
    }

    #[test]
    fn stored_keys_are_used_until_the_configuration_has_a_newer_key() {
        let mut ring = ClusterKeys::new(key());
        ring.begin([2; 32]);
        assert_eq!(ClusterKeys::from_text(&ring.to_text()), Some(ring.clone()));
        let newest = *ring.accepted().last().unwrap();
        ring.advance(&[]);
        let stored = || Some(ring.clone());
        assert_eq!(
            ClusterKey::read(&ring.to_text()),
            Ok(newest),
            "the keyring works as a key file"
        );
        assert_eq!(ClusterKeys::resume(key(), stored()), ring, "the configuration was not changed");
        assert_eq!(ClusterKeys::resume(newest, stored()), ring);
        let later = newest.next([3; 32]);
        assert_eq!(ClusterKeys::resume(later, stored()), ClusterKeys::new(later));
        let other = ClusterKey::first([9; 32]);
        assert_eq!(ClusterKeys::resume(other, stored()), ClusterKeys::new(other));
        assert_eq!(ClusterKeys::resume(key(), None), ClusterKeys::new(key()));
        assert_eq!(ClusterKeys::from_text(""), None);
    }

    #[test]
    fn does_not_accept_a_dropped_key_or_a_key_of_another_cluster() {
        let mut ring = ClusterKeys::new(key());
        ring.begin([2; 32]);
        ring.advance(&[]);
        let rotated = ring.clone();
        ring.learn(key());
        ring.learn(ClusterKey::first([9; 32]).next([9; 32]));
        assert_eq!(ring, rotated);
    }
}
