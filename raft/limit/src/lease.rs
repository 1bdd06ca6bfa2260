//! Token leases: tokens that a node takes in advance and spends locally, without a log entry per
//! request.
//!
//! Leased tokens still occupy capacity in the buckets that they came from, so buckets and leases
//! together never exceed the burst. The capacity is released when the node reports the tokens as
//! spent or returns them, when the node restarts, or when the lease expires. In the last two cases
//! the tokens count as spent.

use holdline_model::limit::Tokens;
use holdline_model::{Incarnation, Name, NodeId};
use serde::{Deserialize, Serialize};

use crate::plan::LimitPlan;
use crate::tree::{ClassLevels, TokenSources};

/// Identifies a lease. The leases of one class are adjacent.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct LeaseKey {
    /// The class whose tokens are leased.
    pub class: Name,
    /// The node that holds the lease.
    pub node: NodeId,
}

/// The tokens of one class that one node holds.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct TokenLease {
    /// The incarnation of the node's process.
    pub incarnation: Incarnation,
    /// The sequence number of the last request, used to detect duplicates.
    pub request: u64,
    /// The amount granted for that request.
    pub granted: Tokens,
    /// The tokens held, by the class whose bucket they came from.
    pub(crate) buckets: Vec<(Name, u64)>,
    /// The tokens held, by the class whose ceiling they count against.
    pub(crate) ceilings: Vec<(Name, u64)>,
    /// When the lease expires unless it is renewed, on the [`crate::LimitClock`].
    pub(crate) until_ms: u64,
}

/// How long a node may spend leased tokens.
pub(crate) const VALID_MS: u64 = 2_000;

/// A lease that is not renewed for this long expires, and its tokens count as spent.
pub(crate) const EXPIRY_MS: u64 = 10 * VALID_MS;

impl TokenLease {
    pub(crate) const fn new(incarnation: Incarnation) -> Self {
        Self {
            incarnation,
            request: 0,
            granted: Tokens(0),
            buckets: Vec::new(),
            ceilings: Vec::new(),
            until_ms: 0,
        }
    }

    /// Returns the number of tokens that the node holds.
    #[must_use]
    pub fn held(&self) -> Tokens {
        Tokens(self.buckets.iter().map(|(_, part)| part).sum())
    }

    /// Adds newly granted tokens to the lease.
    pub(crate) fn add(
        &mut self,
        plan: &LimitPlan,
        levels: &mut ClassLevels,
        sources: &TokenSources,
    ) {
        for (at, part, _) in &sources.buckets {
            levels.level_mut(*at, |level| level.leased += part);
            put(&mut self.buckets, plan, *at, *part);
        }
        for (at, part) in &sources.ceilings {
            levels.level_mut(*at, |level| level.ceiling_leased += part);
            put(&mut self.ceilings, plan, *at, *part);
        }
    }

    /// Marks `amount` as spent, so that its capacity can refill. The class's own tokens are spent
    /// before borrowed ones.
    pub(crate) fn spend(&mut self, plan: &LimitPlan, levels: &mut ClassLevels, amount: u64) {
        settle(&mut self.buckets, amount, |class, part| {
            free(plan, levels, class, |level| level.leased = level.leased.saturating_sub(part));
        });
        settle_each(&mut self.ceilings, amount, |class, part| {
            free(plan, levels, class, |level| {
                level.ceiling_leased = level.ceiling_leased.saturating_sub(part);
            });
        });
    }

    /// Returns `amount` to the buckets that it came from. Borrowed tokens are returned first.
    pub(crate) fn return_tokens(
        &mut self,
        plan: &LimitPlan,
        levels: &mut ClassLevels,
        amount: u64,
    ) {
        self.buckets.reverse();
        settle(&mut self.buckets, amount, |class, part| {
            free(plan, levels, class, |level| {
                level.leased = level.leased.saturating_sub(part);
                level.missing = level.missing.saturating_sub(part);
            });
        });
        self.buckets.reverse();
        settle_each(&mut self.ceilings, amount, |class, part| {
            free(plan, levels, class, |level| {
                level.ceiling_leased = level.ceiling_leased.saturating_sub(part);
                level.ceiling_missing = level.ceiling_missing.saturating_sub(part);
            });
        });
    }

    /// Reserves the lease's capacity in the buckets of a new configuration.
    pub(crate) fn reserve(&self, plan: &LimitPlan, levels: &mut ClassLevels) {
        for (class, part) in &self.buckets {
            free(plan, levels, class, |level| {
                level.leased = level.leased.saturating_add(*part);
                level.missing = level.missing.max(level.leased);
            });
        }
        for (class, part) in &self.ceilings {
            free(plan, levels, class, |level| {
                level.ceiling_leased = level.ceiling_leased.saturating_add(*part);
                level.ceiling_missing = level.ceiling_missing.max(level.ceiling_leased);
            });
        }
    }
}

fn put(parts: &mut Vec<(Name, u64)>, plan: &LimitPlan, at: usize, part: u64) {
    let Some(class) = plan.classes.get(at) else { return };
    match parts.iter_mut().find(|(name, _)| *name == class.name) {
        Some((_, held)) => *held += part,
        None => parts.push((class.name.clone(), part)),
    }
}

/// Subtracts `amount` from the parts in order, and calls `act` with the share of each.
fn settle(parts: &mut Vec<(Name, u64)>, amount: u64, mut act: impl FnMut(&Name, u64)) {
    let mut left = amount;
    for (class, held) in parts.iter_mut() {
        let part = left.min(*held);
        *held -= part;
        left -= part;
        act(class, part);
    }
    parts.retain(|(_, held)| *held > 0);
}

/// Subtracts `amount` from every part, because a borrowed token counts against each ceiling on its
/// path.
fn settle_each(parts: &mut Vec<(Name, u64)>, amount: u64, mut act: impl FnMut(&Name, u64)) {
    for (class, held) in parts.iter_mut() {
        let part = amount.min(*held);
        *held -= part;
        act(class, part);
    }
    parts.retain(|(_, held)| *held > 0);
}

fn free(
    plan: &LimitPlan,
    levels: &mut ClassLevels,
    class: &Name,
    act: impl FnOnce(&mut crate::tree::ClassLevel),
) {
    if let Some(at) = plan.class_named(class) {
        levels.level_mut(at, act);
    }
}
