//! Stops packets that circle: through joined calls, other nodes, or hosts that reflect them.
//!
//! A packet that circles keeps arriving at the same endpoint, which a hairpin or an echo test never
//! causes. Senders also repeat packets on purpose, so only every eleventh copy is dropped. That ends
//! a circle, and costs a repeating sender little.

use std::hash::{BuildHasher as _, Hash};
use std::time::{Duration, Instant};

use foldhash::quality::FixedState;

/// How often a packet may arrive. RTP events and T.38 repeat theirs three or four times.
const MAX_COPIES: u8 = 10;
/// The number of packets that are followed at a time.
const SLOTS: usize = 64;
/// How long a packet keeps its slot after its latest arrival. If newer ones could displace it, a
/// loop with enough packets in it would go unnoticed.
const HOLD: Duration = Duration::from_secs(5);

#[derive(Clone, Copy, Debug)]
struct Followed {
    hash: u64,
    copies: u8,
    arrived: Instant,
}

#[derive(Debug)]
pub(crate) struct LoopDetector {
    hasher: FixedState,
    slots: Box<[Option<Followed>; SLOTS]>,
}

impl LoopDetector {
    /// `seed` must be random, so that a peer cannot choose the slots of its packets.
    pub(crate) fn new(seed: u64) -> Self {
        Self { hasher: FixedState::with_seed(seed), slots: Box::new([None; SLOTS]) }
    }

    /// Records an arrival, and returns whether the packet must be dropped. `identity` must leave out
    /// what a relay rewrites.
    pub(crate) fn is_circling(&mut self, now: Instant, identity: impl Hash) -> bool {
        let hash = self.hasher.hash_one(identity);
        let slot = &mut self.slots[hash as usize % SLOTS];
        let copies = match *slot {
            Some(followed) if followed.hash == hash => followed.copies + 1,
            Some(followed) if now - followed.arrived < HOLD => return false,
            Some(_) | None => 1,
        };
        *slot = (copies <= MAX_COPIES).then_some(Followed { hash, copies, arrived: now });
        slot.is_none()
    }
}
