//! Delay, loss and duplication of datagrams, determined by a seed.
//!
//! The generator is fixed here, so that a library upgrade cannot change what a replay command does.

const DELAY_MS: u64 = 5;
const JITTER_MS: u64 = 20;

#[derive(Debug)]
pub(crate) struct LossyNetwork {
    /// 0 for a perfect network.
    state: u64,
    loss: u64,
}

impl LossyNetwork {
    /// Creates a network that drops `loss` of 1,000 datagrams and duplicates half as many. Seed 0
    /// selects a perfect network with a constant delay.
    pub(crate) fn new(seed: u64, loss: u64) -> Self {
        Self { state: seed.wrapping_mul(0x9e37_79b9_7f4a_7c15), loss }
    }

    /// Returns the delay of each copy of the next datagram. The list is empty if it is lost.
    pub(crate) fn delays_ms(&mut self) -> Vec<u64> {
        if self.state == 0 {
            return vec![DELAY_MS];
        }
        let sample = self.xorshift() % 1_000;
        let copies = if sample < self.loss {
            0
        } else if sample < self.loss + self.loss / 2 {
            2
        } else {
            1
        };
        (0..copies).map(|_| DELAY_MS + self.xorshift() % JITTER_MS).collect()
    }

    fn xorshift(&mut self) -> u64 {
        self.state ^= self.state << 13;
        self.state ^= self.state >> 7;
        self.state ^= self.state << 17;
        self.state >> 11
    }
}
