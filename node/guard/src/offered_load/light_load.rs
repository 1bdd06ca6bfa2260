//! Lets a light load pass overload control.
//!
//! The controller's rate derives from recent traffic, so it is low on a quiet node. If such a node is
//! slow, its calls are not the cause, and are served late. Under a heavy load the same allowance would
//! undo the controller's decrease, so there is none.

use std::time::Duration;

use crate::{Meter, MeterRate};

/// The calls that pass in addition to the controller's rate.
const ALLOWANCE: MeterRate = MeterRate::new(50, 100);

/// More offered calls are a heavy load, until they have stayed below this rate for [`CALM_NS`].
const HEAVY: MeterRate = MeterRate::new(100, 200);
const CALM_NS: u64 = 1_000_000_000;

/// The delay from which even a light load is limited.
const MAX_DELAY: Duration = Duration::from_millis(1_500);

/// The new calls of a node.
#[derive(Debug, Default)]
pub(super) struct LightLoad {
    offered: Meter,
    passed: Meter,
    heavy_until_ns: u64,
}

impl LightLoad {
    /// Counts a new call that arrived at `arrived_ns`.
    pub(super) const fn count(&mut self, now_ns: u64, arrived_ns: u64) {
        if !self.offered.take(arrived_ns, HEAVY) {
            self.heavy_until_ns = now_ns.saturating_add(CALM_NS);
        }
    }

    /// Returns whether a new call passes in addition to the rate, if there is one. `delay` is how far
    /// the shard is behind.
    pub(super) fn passes(&mut self, now_ns: u64, is_limiting: bool, delay: Duration) -> bool {
        is_limiting
            && !self.is_heavy(now_ns)
            && delay < MAX_DELAY
            && self.passed.take(now_ns, ALLOWANCE)
    }

    pub(super) const fn is_heavy(&self, now_ns: u64) -> bool {
        now_ns < self.heavy_until_ns
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_load_that_was_heavy_before_the_limit_began_gets_no_allowance() {
        for (per_second, expected) in [(40, 40), (300, 0)] {
            let mut load = LightLoad::default();
            // The limit begins after two seconds.
            let passed = (0..3 * per_second).filter(|call: &u64| {
                let now_ns = call * 1_000_000_000 / per_second;
                load.count(now_ns, now_ns);
                load.passes(now_ns, *call >= 2 * per_second, Duration::ZERO)
            });
            assert_eq!(passed.count(), expected, "{per_second} CPS");
        }
    }
}
