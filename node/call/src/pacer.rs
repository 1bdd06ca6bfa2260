//! Spaces out the re-INVITEs that move dialogs, because carriers limit their rate.

use std::collections::BTreeMap;
use std::num::NonZeroU32;

use holdline_model::{Millis, Name};
use parking_lot::Mutex;

/// The next free turn of each trunk, in microseconds. All engines of a node share it.
#[derive(Debug, Default)]
pub(crate) struct TrunkPacer(Mutex<BTreeMap<Name, u64>>);

impl TrunkPacer {
    /// Reserves the next turn of a trunk that allows `rate` turns per second, and returns its time.
    pub(crate) fn reserve(&self, now: Millis, trunk: &Name, rate: NonZeroU32) -> Millis {
        let mut turns = self.0.lock();
        let now_us = now.0.saturating_mul(1_000);
        turns.retain(|_, next_us| *next_us > now_us);
        let next_us = turns.entry(trunk.clone()).or_insert(now_us);
        let turn = Millis(*next_us / 1_000);
        *next_us = next_us.saturating_add(1_000_000 / u64::from(rate.get()));
        turn
    }
}
