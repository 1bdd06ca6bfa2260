//! Spaces out the re-INVITEs that move dialogs, because carriers limit their rate.

use std::collections::BTreeMap;
use std::num::NonZeroU32;

use holdline_model::{Millis, Name};
use parking_lot::Mutex;

/// The next free turn of each trunk, in microseconds. All engines of a node share it.
#[derive(Debug, Default)]
pub(crate) struct TrunkPacer(Mutex<Turns>);

#[derive(Debug, Default)]
struct Turns {
    next_us: BTreeMap<Name, u64>,
    /// When the idle trunks are next removed. A failover may involve thousands of trunks at once.
    prune_at_us: u64,
}

const PRUNE_INTERVAL_US: u64 = 1_000_000;

impl TrunkPacer {
    /// Reserves the next turn of a trunk that allows `rate` turns per second, and returns its time.
    pub(crate) fn reserve(&self, now: Millis, trunk: &Name, rate: NonZeroU32) -> Millis {
        let mut turns = self.0.lock();
        let now_us = now.0.saturating_mul(1_000);
        if now_us >= turns.prune_at_us {
            turns.next_us.retain(|_, next_us| *next_us > now_us);
            turns.prune_at_us = now_us.saturating_add(PRUNE_INTERVAL_US);
        }
        let next_us = turns.next_us.entry(trunk.clone()).or_default();
        *next_us = now_us.max(*next_us);
        let turn = Millis(*next_us / 1_000);
        *next_us = next_us.saturating_add(1_000_000 / u64::from(rate.get()));
        turn
    }
}
