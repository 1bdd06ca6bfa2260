//! Lets a light load pass overload control.
//!
//! The controller's rate derives from recent traffic, so it is low on a quiet node. If such a node is
//! slow, its calls are not the cause, and are served late. Under a heavy load the same allowance would
//! undo the controller's decrease, so there is none.

use std::time::Duration;

use super::NodeSize;
use crate::{Meter, MeterRate};

/// The CPS that pass in addition to the controller's rate.
const ALLOWANCE: f64 = 50.0;

/// More offered CPS are a heavy load, until they have stayed below this rate for [`CALM_NS`].
const HEAVY: f64 = 100.0;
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
    pub(super) fn count(&mut self, now_ns: u64, arrived_ns: u64, size: NodeSize) {
        if !self.offered.take(arrived_ns, rate(HEAVY, size)) {
            self.heavy_until_ns = now_ns.saturating_add(CALM_NS);
        }
    }

    /// Returns whether a new call passes in addition to the rate, if there is one. `delay` is how far
    /// the shard is behind.
    pub(super) fn passes(
        &mut self,
        now_ns: u64,
        is_limiting: bool,
        delay: Duration,
        size: NodeSize,
    ) -> bool {
        is_limiting
            && !self.is_heavy(now_ns)
            && delay < MAX_DELAY
            && self.passed.take(now_ns, rate(ALLOWANCE, size))
    }

    pub(super) const fn is_heavy(&self, now_ns: u64) -> bool {
        now_ns < self.heavy_until_ns
    }
}

/// Returns that rate for a node of this size, with a burst of two seconds.
fn rate(cps: f64, size: NodeSize) -> MeterRate {
    let cps = size.scale(cps) as u32;
    MeterRate::new(cps, 2 * cps)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_load_that_was_heavy_before_the_limit_began_gets_no_allowance() {
        for (per_second, expected) in [(40, 40), (300, 0)] {
            let mut load = LightLoad::default();
            let size = NodeSize::default();
            // The limit begins after two seconds.
            let passed = (0..3 * per_second).filter(|call: &u64| {
                let now_ns = call * 1_000_000_000 / per_second;
                load.count(now_ns, now_ns, size);
                load.passes(now_ns, *call >= 2 * per_second, Duration::ZERO, size)
            });
            assert_eq!(passed.count(), expected, "{per_second} CPS");
        }
    }
}
