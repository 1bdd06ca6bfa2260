//! Invariants of the whole cluster that the simulation and jepsen observe in their own ways.

use holdline_model::Money;

/// Returns whether a green status may claim this failure tolerance. Green promises at least 1.
#[must_use]
pub const fn may_claim(tolerance: u64, healthy: u64, nodes: u64) -> bool {
    tolerance > 0 && healthy > nodes / 2 + tolerance
}

/// A tenant's account after all its calls have ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Settled {
    pub balance: Money,
    pub overrun: Money,
    pub reserved: Money,
}

impl Settled {
    /// Returns the account that follows from the top-ups and the sums of the CDRs.
    #[must_use]
    pub fn expected(paid: Money, charged: Money, overrun: Money) -> Self {
        Self { balance: paid - charged, overrun, reserved: Money::ZERO }
    }
}
