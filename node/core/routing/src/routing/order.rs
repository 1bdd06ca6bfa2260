//! Load-balancing policies. Each orders the trunks of one priority for one call.

use holdline_deck::Price;
use holdline_model::hash::{fnv1a, fnv1a_extend, mix};

use super::Policy;

/// The properties of a trunk that policies compare.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct TrunkCandidate<'a> {
    /// Configured position within the tier.
    pub(super) position: usize,
    pub(super) name: &'a str,
    pub(super) weight: u16,
    /// Active calls as last published, plus the calls assigned since.
    pub(super) calls: u64,
    pub(super) latency_ms: Option<u32>,
    pub(super) cost: Option<Price>,
    pub(super) quality: Option<u8>,
}

/// The state that a policy keeps between calls, for one tier of one group.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct PolicyMemory {
    /// Number of calls so far.
    calls: usize,
    /// Current credit of each trunk for weighted round robin, by position in the tier.
    credit: Vec<i64>,
}

impl PolicyMemory {
    /// Starts the rotation at an offset derived from `seed`, so that call engines do not all begin
    /// with the same trunk.
    pub(super) fn starting(seed: u64) -> Self {
        Self { calls: usize::try_from(mix(seed) & 0xffff).unwrap_or_default(), credit: Vec::new() }
    }

    /// Orders the usable trunks. `key` is used only by [`Policy::Hash`].
    pub(super) fn order(&mut self, policy: Policy, key: &[u8], of: &mut Vec<TrunkCandidate<'_>>) {
        if of.len() < 2 {
            return;
        }
        match policy {
            Policy::InOrder => {}
            Policy::RoundRobin => self.rotate(of),
            Policy::Weighted => self.by_weight(of),
            Policy::LeastCalls => {
                self.rotate(of);
                // Compare calls / weight by cross-multiplying, to avoid division.
                of.sort_by(|a, b| share(a, b).cmp(&share(b, a)));
            }
            Policy::LowestLatency => self.by_latency(of),
            Policy::LeastCost => {
                of.sort_by_key(|trunk| (trunk.cost.is_none(), trunk.cost));
                if let Some(cheapest) = of.chunk_by_mut(|a, b| a.cost == b.cost).next() {
                    self.rotate(cheapest);
                }
            }
            Policy::BestQuality => self.by_quality(of),
            Policy::Hash(_) => {
                of.sort_by_cached_key(|trunk| {
                    std::cmp::Reverse(score(key, trunk.name, trunk.weight))
                });
            }
        }
    }

    fn rotate(&mut self, of: &mut [TrunkCandidate<'_>]) {
        let by = self.calls.checked_rem(of.len()).unwrap_or(0);
        self.calls = self.calls.wrapping_add(1);
        of.rotate_left(by);
    }

    /// Smooth weighted round robin. For each call, every trunk gains credit equal to its weight.
    /// The trunk with the most credit receives the call and loses the sum of all weights. Weights
    /// 5, 1, 1 give a a b a c a a rather than a a a a a b c.
    fn by_weight(&mut self, of: &mut [TrunkCandidate<'_>]) {
        let positions = of.iter().map(|trunk| trunk.position + 1).max().unwrap_or(0);
        if self.credit.len() < positions {
            self.credit.resize(positions, 0);
        }
        let mut total = 0;
        for trunk in of.iter() {
            let weight = i64::from(trunk.weight);
            total += weight;
            if let Some(credit) = self.credit.get_mut(trunk.position) {
                *credit += weight;
            }
        }
        let credit =
            |trunk: &TrunkCandidate<'_>| self.credit.get(trunk.position).copied().unwrap_or(0);
        of.sort_by_key(|trunk| std::cmp::Reverse(credit(trunk)));
        if let Some(credit) = of.first().and_then(|first| self.credit.get_mut(first.position)) {
            *credit -= total;
        }
    }

    /// Puts the best trunks first; an unmeasured trunk counts as one of the best. Every
    /// `SAMPLE_EVERY`th call goes to each trunk in turn, so that a bad trunk's recovery is noticed.
    fn by_quality(&mut self, of: &mut [TrunkCandidate<'_>]) {
        let best = of.iter().filter_map(|trunk| trunk.quality).max().unwrap_or(0);
        let lag = |trunk: &TrunkCandidate<'_>| {
            (best - trunk.quality.unwrap_or(best)).saturating_sub(ABOUT_PERCENT)
        };
        let call = self.calls;
        of.sort_by_key(lag);
        if let Some(best) = of.chunk_by_mut(|a, b| lag(a) == lag(b)).next() {
            self.rotate(best);
        }
        if call % SAMPLE_EVERY == SAMPLE_EVERY - 1 {
            let sampled = call / SAMPLE_EVERY % of.len();
            of.split_at_mut(sampled + 1).0.rotate_right(1);
        }
    }

    /// Puts the fastest trunks first. Trunks with similar latency rotate, so that noise does not
    /// send all calls to one. An unmeasured trunk counts as one of the fastest, so that it gets
    /// measured.
    fn by_latency(&mut self, of: &mut [TrunkCandidate<'_>]) {
        let latency = |trunk: &TrunkCandidate<'_>| trunk.latency_ms.unwrap_or(0);
        let best = of.iter().filter_map(|trunk| trunk.latency_ms).min().unwrap_or(0);
        let about = best.saturating_add(best / ABOUT_PART).saturating_add(ABOUT_MS);
        of.sort_by_key(latency);
        let near = of.iter().take_while(|trunk| latency(trunk) <= about).count();
        if let Some(near) = of.get_mut(..near) {
            self.rotate(near);
        }
    }
}

fn share(of: &TrunkCandidate<'_>, other: &TrunkCandidate<'_>) -> u64 {
    of.calls.saturating_mul(u64::from(other.weight))
}

/// Weighted rendezvous hashing (Thaler and Ravishankar). A trunk's score is the highest of `weight`
/// hashes of the key and the trunk's name.
pub(super) fn score(key: &[u8], name: impl AsRef<[u8]>, weight: u16) -> u64 {
    let seed = fnv1a_extend(fnv1a(name.as_ref()), key);
    (0..u64::from(weight)).map(|draw| mix(seed.wrapping_add(mix(draw + 1)))).max().unwrap_or(0)
}

/// Latencies are similar if they exceed the best by at most 1/`ABOUT_PART` of it plus `ABOUT_MS`.
const ABOUT_PART: u32 = 8;
const ABOUT_MS: u32 = 2;

/// Qualities are similar if they differ by at most this many percentage points.
const ABOUT_PERCENT: u8 = 5;

/// One call in this many is assigned regardless of quality.
const SAMPLE_EVERY: usize = 20;

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use super::*;

    fn trunk(position: usize, name: &str, weight: u16) -> TrunkCandidate<'_> {
        TrunkCandidate {
            position,
            name,
            weight,
            calls: 0,
            latency_ms: None,
            cost: None,
            quality: None,
        }
    }

    fn firsts(policy: Policy, trunks: &[TrunkCandidate<'_>], calls: usize) -> String {
        let mut turn = PolicyMemory::default();
        let mut first = |key: usize| {
            let mut of = trunks.to_vec();
            turn.order(policy, key.to_string().as_bytes(), &mut of);
            of[0].name.to_owned()
        };
        (0..calls).map(&mut first).collect()
    }

    #[test]
    fn round_robin_rotates_and_keeps_the_failover_order() {
        let trunks = [trunk(0, "a", 1), trunk(1, "b", 1), trunk(2, "c", 1)];
        assert_eq!(firsts(Policy::RoundRobin, &trunks, 7), "abcabca");
        let mut of = trunks.to_vec();
        let mut turn = PolicyMemory { calls: 1, credit: Vec::new() };
        turn.order(Policy::RoundRobin, b"", &mut of);
        assert_eq!(of.iter().map(|trunk| trunk.name).collect::<String>(), "bca");
    }

    #[test]
    fn weights_are_interleaved_smoothly() {
        let trunks = [trunk(0, "a", 5), trunk(1, "b", 1), trunk(2, "c", 1)];
        assert_eq!(firsts(Policy::Weighted, &trunks, 14), "aabacaaaabacaa");
    }

    #[test]
    fn weights_apply_among_the_remaining_trunks() {
        let trunks = [trunk(0, "a", 5), trunk(2, "c", 1)];
        let firsts = firsts(Policy::Weighted, &trunks, 60);
        assert_eq!(firsts.matches('a').count(), 50);
    }

    #[test]
    fn least_calls_is_relative_to_weight() {
        let with = |calls, trunk| TrunkCandidate { calls, ..trunk };
        let trunks =
            [with(10, trunk(0, "a", 1)), with(25, trunk(1, "b", 3)), with(9, trunk(2, "c", 1))];
        assert_eq!(firsts(Policy::LeastCalls, &trunks, 3), "bbb");
        let even = [trunk(0, "a", 1), trunk(1, "b", 1)];
        assert_eq!(firsts(Policy::LeastCalls, &even, 4), "abab", "ties rotate");
    }

    #[test]
    fn lowest_latency_comes_first_and_similar_latencies_rotate() {
        let with = |latency_ms, trunk| TrunkCandidate { latency_ms, ..trunk };
        let trunks = [
            with(Some(80), trunk(0, "a", 1)),
            with(Some(40), trunk(1, "b", 1)),
            with(Some(46), trunk(2, "c", 1)),
        ];
        assert_eq!(firsts(Policy::LowestLatency, &trunks, 4), "bcbc");
        let unmeasured = [with(Some(40), trunk(0, "a", 1)), trunk(1, "b", 1)];
        assert_eq!(firsts(Policy::LowestLatency, &unmeasured, 2), "ba");
    }

    #[test]
    fn the_cheapest_trunks_rotate() {
        let with =
            |cost, trunk| TrunkCandidate { cost: Some(Price::from_millionths(cost)), ..trunk };
        let trunks = [
            trunk(0, "a", 1),
            with(9, trunk(1, "b", 1)),
            with(7, trunk(2, "c", 1)),
            with(7, trunk(3, "d", 1)),
        ];
        assert_eq!(firsts(Policy::LeastCost, &trunks, 4), "cdcd");
    }

    #[test]
    fn the_best_trunks_share_calls_and_a_bad_one_is_sampled() {
        let with = |quality, trunk| TrunkCandidate { quality: Some(quality), ..trunk };
        let trunks =
            [with(60, trunk(0, "a", 1)), with(97, trunk(1, "b", 1)), with(99, trunk(2, "c", 1))];
        let firsts = firsts(Policy::BestQuality, &trunks, 600);
        assert_eq!(['a', 'b', 'c'].map(|name| firsts.matches(name).count()), [10, 310, 280]);
    }

    #[test]
    fn removing_a_trunk_moves_only_its_own_share() {
        let all = [trunk(0, "a", 1), trunk(1, "b", 1), trunk(2, "c", 2), trunk(3, "d", 1)];
        let policy = Policy::Hash(crate::HashOver::CallId);
        let before = firsts(policy, &all, 4_000);
        let after = firsts(policy, &[all[0], all[1], all[2]], 4_000);
        let mut shares: BTreeMap<char, usize> = BTreeMap::new();
        for (was, is) in before.chars().zip(after.chars()) {
            *shares.entry(was).or_default() += 1;
            assert!(was == 'd' || was == is, "{was} moved to {is}");
        }
        for (name, share) in [('a', 800), ('b', 800), ('c', 1_600), ('d', 800)] {
            let difference = shares[&name].abs_diff(share);
            assert!(difference < share / 8, "{name}: {} of 4000", shares[&name]);
        }
    }
}
