//! Refilling: each class accrues its share of the root's rate, and overflow goes to the parent.

use super::ClassLevels;
use crate::plan::{Class, LimitPlan};

impl ClassLevels {
    /// Refills all buckets for the `passed_ms` milliseconds that end at `now_ms`.
    pub(crate) fn refill(&mut self, plan: &LimitPlan, passed_ms: u64, now_ms: u64) {
        if passed_ms == 0 || self.is_at_rest() {
            return;
        }
        let deficit_before = cfg!(debug_assertions).then(|| self.deficit());
        let mut overflow = vec![0_u64; plan.classes.len()];
        // Children follow their parents in the plan, so the reverse order computes each overflow
        // before its parent needs it.
        for (at, class) in plan.classes.iter().enumerate().rev() {
            let own = class.own_rate.saturating_mul(passed_ms);
            let inflow = own.saturating_add(overflow.get(at).copied().unwrap_or(0));
            let kept = self.add_tokens(at, inflow);
            if let Some(above) = class.parent.and_then(|parent| overflow.get_mut(parent)) {
                *above = above.saturating_add(inflow - kept);
            }
            self.reserve_for_borrowers(plan, class, kept, now_ms);
            if let Some(ceiling) = class.ceiling {
                let grown = ceiling.rate.saturating_mul(passed_ms);
                self.level_mut(at, |level| {
                    let room = level.ceiling_missing.saturating_sub(level.ceiling_leased);
                    level.ceiling_missing -= room.min(grown);
                });
            }
        }
        debug_assert!(
            deficit_before
                .is_some_and(|before| before - self.deficit() <= accrued(plan, passed_ms)),
            "the buckets gained more tokens than the roots create in {passed_ms} ms"
        );
    }

    /// Returns the total deficit of all buckets.
    fn deficit(&self) -> u128 {
        self.classes.iter().map(|level| u128::from(level.missing)).sum()
    }

    /// Adds `inflow` to a class's bucket. Returns the part that fits.
    fn add_tokens(&mut self, class: usize, inflow: u64) -> u64 {
        let mut kept = 0;
        self.level_mut(class, |level| {
            kept = inflow.min(level.missing.saturating_sub(level.leased));
            level.missing -= kept;
        });
        kept
    }

    /// Reserves `inflow` for the children that are borrowing: by priority first, then in proportion
    /// to their weights, up to each child's share of the bucket. Any class may take the remainder.
    fn reserve_for_borrowers(&mut self, plan: &LimitPlan, class: &Class, inflow: u64, now_ms: u64) {
        let mut left = inflow;
        let mut below: Option<u8> = None;
        for child in &class.children {
            self.level_mut(*child, |level| {
                if level.borrows_until_ms < now_ms {
                    level.reserved = 0;
                }
            });
        }
        while left > 0 {
            let borrowers = || {
                let children = class.children.iter().copied();
                children.filter(|child| self.level(*child).borrows_until_ms >= now_ms)
            };
            let priority_of = |child: usize| plan.classes.get(child).map(|class| class.priority);
            let next = borrowers().filter_map(priority_of).filter(|p| below.is_none_or(|b| *p > b));
            let Some(priority) = next.min() else { return };
            below = Some(priority);
            let sharers: Vec<usize> =
                borrowers().filter(|child| priority_of(*child) == Some(priority)).collect();
            let weights: u64 = sharers.iter().map(|child| weight(plan, *child)).sum();
            let round = left;
            for child in sharers {
                let part = |whole| share(whole, weight(plan, child), weights);
                let room_for = part(class.size).max(plan.max_cost());
                self.level_mut(child, |level| {
                    let given = part(round).min(room_for.saturating_sub(level.reserved));
                    level.reserved += given;
                    left -= given;
                });
            }
        }
    }
}

/// Returns the tokens that all roots together create in `passed_ms`.
fn accrued(plan: &LimitPlan, passed_ms: u64) -> u128 {
    let roots = plan.classes.iter().filter(|class| class.parent.is_none());
    roots.map(|root| u128::from(root.assured) * u128::from(passed_ms)).sum()
}

fn weight(plan: &LimitPlan, class: usize) -> u64 {
    plan.classes.get(class).map_or(1, |class| class.weight)
}

/// Returns `whole` × `weight` / `weights`, rounded down.
fn share(whole: u64, weight: u64, weights: u64) -> u64 {
    let part = u128::from(whole) * u128::from(weight) / u128::from(weights.max(1));
    u64::try_from(part).unwrap_or(u64::MAX)
}
