//! Which of the cluster's keys a node takes, and by which one it proves who it is itself: how a key is
//! exchanged while all goes on. PURE.
//!
//! Each node decides by itself, from what it and the others have *said*, which is durable where it was said:
//!
//! 1. It takes a new key beside those that it has.
//! 2. When every member takes a newer key than the one that it speaks, it speaks that.
//! 3. When every member speaks a newer key, the older ones are dropped.
//!
//! All of this only goes forward, so it does not matter how old what was said is, who dies in between, or
//! whether two keys are made at once.
//!
//! Invariant: every member takes the key that any other one speaks.

use std::collections::BTreeSet;

use holdline_config::ClusterKey;
use serde::{Deserialize, Serialize};

/// The keys of one node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct ClusterKeys {
    active: ClusterKey,
    /// The one that is spoken, too.
    accepted: BTreeSet<ClusterKey>,
}

/// What a node tells of its ring: names of keys alone.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct KeyringStatus {
    pub(crate) active: String,
    pub(crate) accepted: BTreeSet<String>,
}

impl ClusterKeys {
    pub(crate) fn new(key: ClusterKey) -> Self {
        Self { active: key, accepted: BTreeSet::from([key]) }
    }

    /// What counts when a node starts: what it had kept, unless the configuration has a newer key or
    /// another cluster's.
    pub(crate) fn resume(configured: ClusterKey, stored: Option<Self>) -> Self {
        let newest = |ring: &Self| ring.accepted.last().copied().unwrap_or(ring.active);
        stored.filter(|ring| ring.active.has_same_root(&configured) && configured <= newest(ring))
            .unwrap_or_else(|| Self::new(configured))
    }

    /// Reads what [`ClusterKeys::to_text`] wrote.
    pub(crate) fn from_text(text: &str) -> Option<Self> {
        let accepted: Option<Vec<_>> = text.lines().map(|line| ClusterKey::read(line).ok()).collect();
        let accepted = accepted?;
        Some(Self { active: *accepted.first()?, accepted: accepted.into_iter().collect() })
    }

    /// A line for each key, the one that is spoken first: so the file can stand in the place of
    /// `cluster.key_file`.
    pub(crate) fn to_text(&self) -> String {
        let others = self.accepted.iter().filter(|key| **key != self.active);
        std::iter::once(&self.active).chain(others).map(|key| key.to_text() + "\n").collect()
    }

    pub(crate) const fn active(&self) -> &ClusterKey {
        &self.active
    }

    /// All keys that count, the oldest first.
    pub(crate) fn accepted(&self) -> impl Iterator<Item = &ClusterKey> {
        self.accepted.iter()
    }

    /// Whether an exchange is under way, as far as this node knows.
    pub(crate) fn is_rotating(&self) -> bool {
        self.accepted.len() > 1
    }

    pub(crate) fn status(&self) -> KeyringStatus {
        let accepted = self.accepted.iter().map(ClusterKey::id).collect();
        KeyringStatus { active: self.active.id(), accepted }
    }

    /// Begins an exchange with new random bytes.
    pub(crate) fn begin(&mut self, random: [u8; 32]) {
        let newest = self.accepted.last().unwrap_or(&self.active);
        self.accepted.insert(newest.next(random));
    }

    /// Step 1. Older keys than the one that is spoken never come back.
    pub(crate) fn learn(&mut self, key: ClusterKey) {
        if key > self.active && key.has_same_root(&self.active) && self.accepted.len() < MAX_KEYS {
            self.accepted.insert(key);
        }
    }

    /// Steps 2 and 3, by what each other member has said, if it has said anything.
    pub(crate) fn advance(&mut self, others: &[Option<KeyringStatus>]) {
        // What anybody speaks, all take: whoever speaks it, too, is understood by those who came later.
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
        let by_all = |key: &&ClusterKey| others.iter().all(|status| status.accepted.contains(&key.id()));
        if let Some(newest) = self.accepted.iter().rev().find(by_all) {
            self.active = self.active.max(*newest);
        }
        let known =
            |status: &&KeyringStatus| self.accepted.iter().find(|key| key.id() == status.active).copied();
        // Who speaks a key that is not known here has gone on, and its key is on the way.
        let oldest = others.iter().filter_map(known).min().unwrap_or(self.active);
        let oldest = oldest.min(self.active);
        self.accepted.retain(|key| *key >= oldest);
    }
}

/// Keys that count at a time: one exchange after the other, and some that were begun at once.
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
    fn all_take_what_any_speaks_whatever_comes_late_and_whoever_begins() {
        let times = std::env::var("HOLDLINE_FUZZ").map_or(1, |times| times.parse().unwrap());
        for seed in 0..30 * times {
            let mut rng = SplitMix64::seed_from_u64(seed);
            let members = rng.random_range(2..6_usize);
            let mut rings = vec![ClusterKeys::new(key()); members];
            // What each has heard of each, which may be from long ago.
            let mut received = vec![vec![Some(ClusterKeys::new(key()).status()); members]; members];
            let mut begun = 0;
            let quiet = 300;
            for round in 0..quiet * 2 {
                let (me, other) = (rng.random_range(0..members), rng.random_range(0..members));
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
                            .filter(|it| *it != me)
                            .map(|it| received[me][it].clone())
                            .collect();
                        rings[me].advance(&others);
                    }
                }
                for (sender, receiver) in rings.iter().flat_map(|a| rings.iter().map(move |b| (a, b)))
                {
                    assert!(receiver.accepted.contains(&sender.active), "seed {seed}, round {round}");
                }
            }
            // Then everybody hears everybody, until nothing changes.
            for _ in 0..8 {
                let all: BTreeSet<_> = rings.iter().flat_map(|ring| ring.accepted.clone()).collect();
                for ring in &mut rings {
                    all.iter().for_each(|key| ring.learn(*key));
                }
                for me in 0..members {
                    let others: Vec<_> = (0..members)
                        .filter(|it| *it != me)
                        .map(|it| Some(rings[it].status()))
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
    fn who_returns_speaks_what_the_others_speak_though_one_does_not_understand_it() {
        let mut ring = ClusterKeys::new(key());
        ring.begin([2; 32]);
        let mut others = ring.clone();
        others.advance(&[]);
        ring.advance(&[Some(others.status()), None]);
        assert_eq!(ring.active, others.active);
        assert!(ring.is_rotating(), "the other one may speak the old key");
    }

    /// A key that everybody knows, as a later one, would keep all real ones out.
    #[test]
    fn a_key_has_another_name_under_another_number() {
        let first = key();
        let again = ClusterKey::read(&format!("9:{0}:{0}", first.to_text())).unwrap();
        assert!(again > first && again.id() != first.id());
    }

    #[test]
    fn nothing_goes_on_while_a_member_says_nothing() {
        let mut ring = ClusterKeys::new(key());
        ring.begin([2; 32]);
        let before = ring.clone();
        ring.advance(&[Some(before.status()), None]);
        assert_eq!(ring, before);
        ring.advance(&[]);
        assert!(!ring.is_rotating() && ring.active > key(), "a node that is alone");
    }

    #[test]
    fn a_ring_is_kept_until_the_configuration_has_a_newer_key() {
        let mut ring = ClusterKeys::new(key());
        ring.begin([2; 32]);
        assert_eq!(ClusterKeys::from_text(&ring.to_text()), Some(ring.clone()));
        let newest = *ring.accepted().last().unwrap();
        ring.advance(&[]);
        let stored = || Some(ring.clone());
        assert_eq!(ClusterKey::read(&ring.to_text()), Ok(newest), "it can be configured");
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
    fn what_was_dropped_or_is_another_cluster_s_is_not_learnt() {
        let mut ring = ClusterKeys::new(key());
        ring.begin([2; 32]);
        ring.advance(&[]);
        let rotated = ring.clone();
        ring.learn(key());
        ring.learn(ClusterKey::first([9; 32]).next([9; 32]));
        assert_eq!(ring, rotated);
    }
}
