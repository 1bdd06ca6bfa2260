//! The buckets of the class trees.
//!
//! Refilling is exact for any interval in which no tokens are taken: a bucket's new level is its
//! old level plus its inflow, up to its capacity, and the overflow goes to its parent. One pass
//! from the leaves to the roots per clock advance is therefore enough.

mod refill;
pub(crate) mod take;

use holdline_model::limit::{LimitReason, LimitRejection};
use serde::{Deserialize, Serialize};

use crate::bucket::wait_ms;
use crate::plan::{Class, LimitPlan};

/// The bucket levels of all classes, in plan order.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ClassLevels {
    pub(crate) classes: Vec<ClassLevel>,
}

/// The bucket levels and counters of one class. The default value is a full bucket.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct ClassLevel {
    /// The deficit of the class's bucket. It exceeds the capacity when the bucket is overdrawn.
    pub(crate) missing: u64,
    /// The deficit of the ceiling's bucket.
    pub(crate) ceiling_missing: u64,
    /// The part of `missing` that is leased to nodes and therefore does not refill.
    pub(crate) leased: u64,
    /// The part of `ceiling_missing` that is leased to nodes.
    pub(crate) ceiling_leased: u64,
    /// The tokens in the parent's bucket that are reserved for this class.
    pub(crate) reserved: u64,
    /// Until when the class counts as a borrower; 0 if it has never borrowed.
    pub(crate) borrows_until_ms: u64,
    /// Requests admitted, including marked ones.
    pub(crate) admitted: u64,
    /// Requests admitted without tokens and marked.
    pub(crate) marked: u64,
    /// Requests rejected by this class.
    pub(crate) rejected: u64,
}

/// The buckets that supply an amount. Either all parts are taken or none.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct TokenSources {
    /// The supplying class, the amount, and the child that borrows it, if any.
    pub(crate) buckets: Vec<(usize, u64, Option<usize>)>,
    /// The classes whose ceilings are charged, and the amounts.
    pub(crate) ceilings: Vec<(usize, u64)>,
    /// The classes that mark the request.
    pub(crate) marks: Vec<usize>,
    /// How long the request is delayed.
    pub(crate) hold_ms: u64,
}

/// The class that cannot supply an amount, and the reason.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct ClassShortage {
    pub(crate) class: usize,
    pub(crate) shortage: LimitReason,
    pub(crate) retry_after_ms: u64,
    pub(crate) status: u16,
}

/// How long a class counts as a borrower after it last tried to borrow, in milliseconds.
pub(crate) const BORROWS_MS: u64 = 1_000;

impl ClassLevels {
    /// Returns levels with every bucket full.
    pub(crate) fn full(plan: &LimitPlan) -> Self {
        Self { classes: vec![ClassLevel::default(); plan.classes.len()] }
    }

    pub(crate) fn level(&self, class: usize) -> ClassLevel {
        self.classes.get(class).copied().unwrap_or_default()
    }

    pub(crate) fn level_mut(&mut self, class: usize, act: impl FnOnce(&mut ClassLevel)) {
        if let Some(level) = self.classes.get_mut(class) {
            act(level);
        }
    }

    /// Returns whether a refill would change nothing.
    pub(crate) fn is_at_rest(&self) -> bool {
        self.classes.iter().all(|level| {
            level.missing <= level.leased
                && level.ceiling_missing <= level.ceiling_leased
                && level.reserved == 0
        })
    }

    /// Returns the tokens in a class's bucket, or 0 if it is overdrawn.
    pub(crate) fn in_bucket(&self, class: usize, plan: &Class) -> u64 {
        plan.size.saturating_sub(self.level(class).missing)
    }

    /// Refills the bucket and ceiling of a class and its descendants, or of all classes. Leased
    /// tokens stay deducted.
    pub(crate) fn reset(&mut self, plan: &LimitPlan, class: Option<usize>) {
        let mut within = vec![false; plan.classes.len()];
        for (at, planned) in plan.classes.iter().enumerate() {
            let inherits = planned.parent.is_some_and(|parent| within.get(parent) == Some(&true));
            if class.is_none_or(|class| class == at) || inherits {
                if let Some(mark) = within.get_mut(at) {
                    *mark = true;
                }
                self.level_mut(at, |level| {
                    level.missing = level.leased;
                    level.ceiling_missing = level.ceiling_leased;
                });
            }
        }
    }
}

impl ClassShortage {
    pub(crate) fn rejection(self, plan: &LimitPlan) -> LimitRejection {
        LimitRejection {
            class: plan.classes.get(self.class).map(|class| class.name.clone()).unwrap_or_default(),
            shortage: self.shortage,
            status: self.status,
            retry_after_ms: self.retry_after_ms.clamp(1, MAX_RETRY_AFTER_MS),
        }
    }
}

/// The upper bound of `Retry-After`: one hour.
pub(crate) const MAX_RETRY_AFTER_MS: u64 = 3_600_000;

/// Returns the time to accrue `amount` at `rate`. Without a rate the time is unknown, and one
/// second is suggested.
pub(crate) const fn retry_ms(amount: u64, rate: u64) -> u64 {
    if rate == 0 { BORROWS_MS } else { wait_ms(amount, rate) }
}
