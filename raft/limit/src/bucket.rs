//! A single token bucket, as used for each key of a per-key limit.
//!
//! The bucket stores its deficit instead of its level. A full bucket is therefore all zeros and
//! does not have to be stored.
//!
//! Invariant: over any window, the tokens taken are at most rate × time + size.

use serde::{Deserialize, Serialize};

/// The refill rate and capacity of a bucket.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct BucketShape {
    /// Refill rate, in billionths of a token per millisecond.
    pub rate: u64,
    /// Capacity, in billionths of a token: the burst plus the allowed debt.
    pub size: u64,
}

/// A bucket's deficit at a point in time.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Bucket {
    /// Deficit, in billionths of a token.
    pub missing: u64,
    /// Time of the last refill, on the [`crate::LimitClock`].
    pub at_ms: u64,
}

impl Bucket {
    /// Adds the tokens that have accrued up to `now_ms`.
    pub const fn refill(&mut self, now_ms: u64, shape: BucketShape) {
        debug_assert!(self.at_ms <= now_ms, "the limit clock went backward");
        let passed = now_ms.saturating_sub(self.at_ms);
        self.missing = self.missing.saturating_sub(shape.rate.saturating_mul(passed));
        self.at_ms = now_ms;
    }

    /// Returns whether the bucket is full, in which case it can be evicted.
    #[must_use]
    pub const fn is_full(&self) -> bool {
        self.missing == 0
    }

    /// Returns the amount available.
    #[must_use]
    pub const fn level(&self, shape: BucketShape) -> u64 {
        shape.size.saturating_sub(self.missing)
    }

    /// Returns the milliseconds until `amount` is available, or 0 if it is available now.
    #[must_use]
    pub const fn wait_ms(&self, amount: u64, shape: BucketShape) -> u64 {
        wait_ms(amount.saturating_sub(self.level(shape)), shape.rate)
    }

    /// Takes `amount`. The caller has checked that it is available.
    pub const fn take(&mut self, amount: u64) {
        self.missing = self.missing.saturating_add(amount);
    }

    /// Returns the time at which the bucket will be full, on the [`crate::LimitClock`].
    #[must_use]
    pub const fn full_at_ms(&self, shape: BucketShape) -> u64 {
        self.at_ms.saturating_add(wait_ms(self.missing, shape.rate))
    }
}

/// Returns the milliseconds needed to accrue `amount` at `rate`, rounded up.
pub(crate) const fn wait_ms(amount: u64, rate: u64) -> u64 {
    if rate == 0 {
        return if amount == 0 { 0 } else { u64::MAX };
    }
    amount.div_ceil(rate)
}

#[cfg(test)]
mod tests {
    use super::*;

    const SHAPE: BucketShape = BucketShape { rate: 3, size: 100 };

    #[test]
    fn refills_at_its_rate_up_to_its_capacity() {
        let mut bucket = Bucket::default();
        assert_eq!(bucket.level(SHAPE), 100);
        bucket.take(100);
        assert_eq!(bucket.wait_ms(10, SHAPE), 4, "rounded up");
        bucket.refill(4, SHAPE);
        assert_eq!(bucket.level(SHAPE), 12);
        assert_eq!(bucket.full_at_ms(SHAPE), 4 + 30);
        bucket.refill(34, SHAPE);
        assert!(bucket.is_full());
        assert_eq!(bucket.level(SHAPE), 100, "never above its capacity");
    }

    #[test]
    fn a_rate_of_zero_never_refills() {
        let shape = BucketShape { rate: 0, size: 10 };
        let bucket = Bucket { missing: 10, at_ms: 0 };
        assert_eq!(bucket.wait_ms(1, shape), u64::MAX);
    }
}
