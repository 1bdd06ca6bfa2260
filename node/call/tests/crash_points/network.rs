//! Delay, loss and duplication of datagrams, determined by a seed.

use rand::{RngExt as _, SeedableRng as _};
use rand_xoshiro::SplitMix64;

const DELAY_MS: u64 = 5;
const JITTER_MS: u64 = 20;

#[derive(Debug)]
pub(crate) struct LossyNetwork {
    /// `None` for a perfect network.
    rng: Option<SplitMix64>,
    loss: u64,
}

impl LossyNetwork {
    /// Creates a network that drops `loss` of 1,000 datagrams and duplicates half as many. Seed 0
    /// selects a perfect network with a constant delay.
    pub(crate) fn new(seed: u64, loss: u64) -> Self {
        // The seed is inverted so that this stream differs from the one that chose the faults.
        Self { rng: (seed != 0).then(|| SplitMix64::seed_from_u64(!seed)), loss }
    }

    /// Returns the delay of each copy of the next datagram. The list is empty if it is lost.
    pub(crate) fn delays_ms(&mut self) -> Vec<u64> {
        let Some(rng) = &mut self.rng else { return vec![DELAY_MS] };
        let sample = rng.random_range(0..1_000_u64);
        let copies = if sample < self.loss {
            0
        } else if sample < self.loss + self.loss / 2 {
            2
        } else {
            1
        };
        (0..copies).map(|_| DELAY_MS + rng.random_range(0..JITTER_MS)).collect()
    }
}
