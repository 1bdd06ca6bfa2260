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
    spoken: ClusterKey,
    /// The one that is spoken, too.
    taken: BTreeSet<ClusterKey>,
}

/// What a node tells of its ring: names of keys alone.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct RingFacts {
    pub(crate) spoken: String,
    pub(crate) taken: BTreeSet<String>,
}

impl ClusterKeys {
    pub(crate) fn new(key: ClusterKey) -> Self {
        Self { spoken: key, taken: BTreeSet::from([key]) }
    }

    /// What counts when a node starts: what it had kept, unless the configuration has a newer key or
    /// another cluster's.
    pub(crate) fn resume(configured: ClusterKey, kept: Option<Self>) -> Self {
        let newest = |ring: &Self| ring.taken.last().copied().unwrap_or(ring.spoken);
        kept.filter(|ring| ring.spoken.has_same_root(&configured) && configured <= newest(ring))
            .unwrap_or_else(|| Self::new(configured))
    }

    /// Reads what [`ClusterKeys::to_text`] wrote.
    pub(crate) fn from_text(text: &str) -> Option<Self> {
        let taken: Option<Vec<_>> = text.lines().map(|line| ClusterKey::read(line).ok()).collect();
        let taken = taken?;
        Some(Self { spoken: *taken.first()?, taken: taken.into_iter().collect() })
    }

    /// A line for each key, the one that is spoken first: so the file can stand in the place of
    /// `cluster.key_file`.
    pub(crate) fn to_text(&self) -> String {
        let others = self.taken.iter().filter(|key| **key != self.spoken);
        std::iter::once(&self.spoken).chain(others).map(|key| key.to_text() + "\n").collect()
    }

    pub(crate) const fn spoken(&self) -> &ClusterKey {
        &self.spoken
    }

    /// All keys that count, the oldest first.
    pub(crate) fn taken(&self) -> impl Iterator<Item = &ClusterKey> {
        self.taken.iter()
    }

    /// Whether an exchange is under way, as far as this node knows.
    pub(crate) fn is_changing(&self) -> bool {
        self.taken.len() > 1
    }

    pub(crate) fn said(&self) -> RingFacts {
        let taken = self.taken.iter().map(ClusterKey::id).collect();
        RingFacts { spoken: self.spoken.id(), taken }
    }

    /// Begins an exchange with new random bytes.
    pub(crate) fn begin(&mut self, random: [u8; 32]) {
        let newest = self.taken.last().unwrap_or(&self.spoken);
        self.taken.insert(newest.next(random));
    }

    /// Step 1. Older keys than the one that is spoken never come back.
    pub(crate) fn learn(&mut self, key: ClusterKey) {
        if key > self.spoken && key.has_same_root(&self.spoken) && self.taken.len() < MOST {
            self.taken.insert(key);
        }
    }

    /// Steps 2 and 3, by what each other member has said, if it has said anything.
    pub(crate) fn advance(&mut self, others: &[Option<RingFacts>]) {
        // What anybody speaks, all take: whoever speaks it, too, is understood by those who came later.
        let spoken = |key: &&ClusterKey| {
            let mut said = others.iter().flatten();
            said.any(|said| said.spoken == key.id())
        };
        if let Some(newest) = self.taken.iter().rev().find(spoken) {
            self.spoken = self.spoken.max(*newest);
        }
        let Some(others) = others.iter().map(Option::as_ref).collect::<Option<Vec<_>>>() else {
            return;
        };
        let by_all = |key: &&ClusterKey| others.iter().all(|said| said.taken.contains(&key.id()));
        if let Some(newest) = self.taken.iter().rev().find(by_all) {
            self.spoken = self.spoken.max(*newest);
        }
        let known =
            |said: &&RingFacts| self.taken.iter().find(|key| key.id() == said.spoken).copied();
        // Who speaks a key that is not known here has gone on, and its key is on the way.
        let oldest = others.iter().filter_map(known).min().unwrap_or(self.spoken);
        let oldest = oldest.min(self.spoken);
        self.taken.retain(|key| *key >= oldest);
    }
}

/// Keys that count at a time: one exchange after the other, and some that were begun at once.
const MOST: usize = 8;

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
            let mut heard = vec![vec![Some(ClusterKeys::new(key()).said()); members]; members];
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
                        let keys: Vec<_> = rings[me].taken().copied().collect();
                        keys.into_iter().for_each(|key| rings[other].learn(key));
                    }
                    3..=5 => heard[me][other] = Some(rings[other].said()),
                    _ => {
                        let others: Vec<_> = (0..members)
                            .filter(|it| *it != me)
                            .map(|it| heard[me][it].clone())
                            .collect();
                        rings[me].advance(&others);
                    }
                }
                for (speaks, takes) in rings.iter().flat_map(|a| rings.iter().map(move |b| (a, b)))
                {
                    assert!(takes.taken.contains(&speaks.spoken), "seed {seed}, round {round}");
                }
            }
            // Then everybody hears everybody, until nothing changes.
            for _ in 0..8 {
                let all: BTreeSet<_> = rings.iter().flat_map(|ring| ring.taken.clone()).collect();
                for ring in &mut rings {
                    all.iter().for_each(|key| ring.learn(*key));
                }
                for me in 0..members {
                    let others: Vec<_> = (0..members)
                        .filter(|it| *it != me)
                        .map(|it| Some(rings[it].said()))
                        .collect();
                    rings[me].advance(&others);
                }
            }
            assert!(
                rings.iter().all(|ring| *ring == rings[0] && !ring.is_changing()),
                "seed {seed}"
            );
            assert!(begun == 0 || rings[0].spoken > key(), "seed {seed}");
        }
    }

    #[test]
    fn who_returns_speaks_what_the_others_speak_though_one_does_not_understand_it() {
        let mut ring = ClusterKeys::new(key());
        ring.begin([2; 32]);
        let mut others = ring.clone();
        others.advance(&[]);
        ring.advance(&[Some(others.said()), None]);
        assert_eq!(ring.spoken, others.spoken);
        assert!(ring.is_changing(), "the other one may speak the old key");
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
        ring.advance(&[Some(before.said()), None]);
        assert_eq!(ring, before);
        ring.advance(&[]);
        assert!(!ring.is_changing() && ring.spoken > key(), "a node that is alone");
    }

    #[test]
    fn a_ring_is_kept_until_the_configuration_has_a_newer_key() {
        let mut ring = ClusterKeys::new(key());
        ring.begin([2; 32]);
        assert_eq!(ClusterKeys::from_text(&ring.to_text()), Some(ring.clone()));
        let newest = *ring.taken().last().unwrap();
        ring.advance(&[]);
        let kept = || Some(ring.clone());
        assert_eq!(ClusterKey::read(&ring.to_text()), Ok(newest), "it can be configured");
        assert_eq!(ClusterKeys::resume(key(), kept()), ring, "the configuration was not changed");
        assert_eq!(ClusterKeys::resume(newest, kept()), ring);
        let later = newest.next([3; 32]);
        assert_eq!(ClusterKeys::resume(later, kept()), ClusterKeys::new(later));
        let other = ClusterKey::first([9; 32]);
        assert_eq!(ClusterKeys::resume(other, kept()), ClusterKeys::new(other));
        assert_eq!(ClusterKeys::resume(key(), None), ClusterKeys::new(key()));
        assert_eq!(ClusterKeys::from_text(""), None);
    }

    #[test]
    fn what_was_dropped_or_is_another_cluster_s_is_not_learnt() {
        let mut ring = ClusterKeys::new(key());
        ring.begin([2; 32]);
        ring.advance(&[]);
        let exchanged = ring.clone();
        ring.learn(key());
        ring.learn(ClusterKey::first([9; 32]).next([9; 32]));
        assert_eq!(ring, exchanged);
    }
}
