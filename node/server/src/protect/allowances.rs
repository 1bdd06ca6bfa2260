//! Tokens that this node has leased, for what rides on no admission: REGISTER, OPTIONS, MESSAGE,
//! SUBSCRIBE and requests of the management API.
//!
//! There are [`LeasedTokens`] for each class of the limits in force, spent from by any task, in nanoseconds; the
//! task in `token_leases` fills them. A class that had one keeps it when the limits change, and has it back
//! when it comes back after it was gone, so that what it holds is always accounted for.

use std::collections::BTreeMap;
use std::sync::Arc;

use arc_swap::ArcSwap;
use holdline_call::{Allowance, Allowed, Throttled};
use holdline_guard::{LeaseStatus, LeasedTokenCounts, LeasedTokens, SpendOutcome};
use holdline_limit::{LimitPlan, LimitTable};
use holdline_model::Name;
use holdline_model::limit::LimitRequest;
use holdline_model::limit::Tokens;
use parking_lot::Mutex;
use tokio::sync::Notify;

use super::Protection;
use crate::clock::Clock;

/// The leased tokens of this node.
#[derive(Debug)]
pub(crate) struct Allowances {
    clock: Clock,
    limits: ArcSwap<LeasedLimits>,
    /// Those of all classes there were. At most [`MAX_CLASSES`].
    leased_tokens: Mutex<BTreeMap<Name, Arc<LeasedTokens>>>,
    /// Somebody wants tokens that are not here.
    pub(super) wanted: Notify,
}

/// The limits in force, with what is leased of each class.
#[derive(Debug, Default)]
pub(crate) struct LeasedLimits {
    /// `None` before the first limits.
    plan: Option<Arc<LimitPlan>>,
    /// In the order of the plan.
    pub(super) classes: Vec<ClassTokens>,
}

/// A class of which tokens can be leased.
#[derive(Clone, Debug)]
pub(crate) struct ClassTokens {
    pub(super) name: Name,
    pub(super) leased_tokens: Arc<LeasedTokens>,
    /// What is leased at least.
    pub(super) least: Tokens,
    /// The status of refusals; `None`: it passes all the same.
    status: Option<u16>,
}

impl Allowances {
    pub(super) fn new(clock: Clock) -> Self {
        Self {
            clock,
            limits: ArcSwap::default(),
            leased_tokens: Mutex::default(),
            wanted: Notify::new(),
        }
    }

    /// Takes the classes of the limits in force.
    pub(super) fn follow(&self, table: &LimitTable) {
        if table.settings().version == 0 {
            return;
        }
        let plan = Arc::clone(table.plan());
        let mut leased_tokens = self.leased_tokens.lock();
        let classes: Vec<ClassTokens> = plan
            .leasable_classes()
            .map(|leasable| ClassTokens {
                name: leasable.name.clone(),
                leased_tokens: Arc::clone(leased_tokens.entry(leasable.name.clone()).or_default()),
                least: leasable.least,
                status: leasable.status,
            })
            .collect();
        if leased_tokens.len() > MAX_CLASSES {
            // What those that are gone hold counts as spent when nothing was heard of them for long.
            *leased_tokens =
                classes.iter().map(|one| (one.name.clone(), one.leased_tokens.clone())).collect();
        }
        drop(leased_tokens);
        self.limits.store(Arc::new(LeasedLimits { plan: Some(plan), classes }));
    }

    pub(super) fn limits(&self) -> Arc<LeasedLimits> {
        self.limits.load_full()
    }

    /// What is leased of each class of which anything ever was, or was wanted.
    pub(crate) fn status(&self) -> Vec<LeaseStatus> {
        let now_ns = self.clock.elapsed_ns();
        let limits = self.limits.load();
        let lease = limits.classes.iter().map(|class| LeaseStatus {
            class: class.name.clone(),
            counts: class.leased_tokens.counts(),
            is_valid: class.leased_tokens.is_valid(now_ns),
        });
        let used = |counts: &LeasedTokenCounts| counts.granted.0 + counts.rejected.0 > 0;
        lease.filter(|lease| used(&lease.counts)).collect()
    }

    /// Spends what a request costs, in one class of each tree.
    pub(crate) fn take(&self, request: &LimitRequest<'_>, again: bool) -> Allowed {
        let limits = self.limits.load();
        let Some(plan) = &limits.plan else { return Allowed::Pass };
        let cost = plan.cost(request.operation);
        if cost.0 == 0 {
            return Allowed::Pass;
        }
        let now_ns = self.clock.elapsed_ns();
        let mut first: Option<&ClassTokens> = None;
        let mut more: Vec<&ClassTokens> = Vec::new();
        for class in plan.classes_of(request).filter_map(|at| limits.classes.get(at)) {
            let short = match again {
                true => class.leased_tokens.take_again(now_ns, cost),
                false => class.leased_tokens.take(now_ns, cost),
            };
            if short == SpendOutcome::Taken {
                if first.is_none() {
                    first = Some(class);
                } else {
                    more.push(class);
                }
                continue;
            }
            if short == SpendOutcome::NotYet {
                self.wanted.notify_one();
            }
            let Some(status) = class.status else { continue };
            for taken in first.into_iter().chain(more) {
                taken.leased_tokens.put_back(cost);
            }
            let throttled =
                |retry_after_ms| Throttled { class: class.name.clone(), status, retry_after_ms };
            return match short {
                SpendOutcome::Empty { retry_after_ms } => {
                    Allowed::Refused(throttled(retry_after_ms))
                }
                SpendOutcome::NotYet | SpendOutcome::Taken => {
                    Allowed::Wait(throttled(UNKNOWN_RETRY_MS))
                }
            };
        }
        Allowed::Pass
    }
}

impl Allowance for Protection {
    fn take(&self, request: &LimitRequest<'_>, again: bool) -> Allowed {
        self.allowances.take(request, again)
    }
}

/// Counts a request that is refused because there are no leased tokens for it.
pub(crate) fn count_rejection(operation: holdline_model::limit::Operation, status: u16) {
    holdline_metrics::limit_requests_rejected_total(operation.as_str(), status.to_string()).increment(1);
}

/// Classes whose tokens are kept at the same time, those of classes that are gone included.
pub(super) const MAX_CLASSES: usize = 4 * holdline_model::limits::MAX_LIMIT_CLASSES;

/// When to come again if the cluster has not said how it stands.
const UNKNOWN_RETRY_MS: u64 = 1_000;

#[cfg(test)]
mod tests;
