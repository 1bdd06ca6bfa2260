//! Rate-limit tokens that this node has leased for requests that are not calls: REGISTER, OPTIONS,
//! MESSAGE, SUBSCRIBE and admin API requests.
//!
//! Each class of the active limits has one [`LeasedTokens`]. Any task can spend from it within
//! nanoseconds, and the task in `token_leases` refills it. A class keeps its tokens when the limits
//! change, even if it is removed and added again, so leased tokens are always accounted for.
//!
//! A tenant's requests to the call API are leased in the same way, from a bucket of its own.

use std::collections::BTreeMap;
use std::sync::Arc;

use arc_swap::ArcSwap;
use holdline_guard::{
    LeaseStatus, LeasedTokenCounts, LeasedTokens, SpendOutcome, TokenLeaserOptions,
};
use holdline_limit::{LimitPlan, LimitTable};
use holdline_model::Name;
use holdline_model::limit::{Allowed, ApiRate, LimitRequest, Throttled, Tokens};
use holdline_runtime::clock::Clock;
use parking_lot::Mutex;
use tokio::sync::Notify;

/// The leased tokens of this node.
#[derive(Debug)]
pub struct Allowances {
    clock: Clock,
    limits: ArcSwap<LeasedLimits>,
    /// The tokens of every class seen so far, up to [`MAX_CLASSES`].
    leased_tokens: Mutex<BTreeMap<Name, Arc<LeasedTokens>>>,
    /// The tokens of the tenants that have sent an API request within [`TENANT_IDLE_NS`], with the
    /// time of the last one. Each has valid credentials, whose number is limited.
    tenants: Mutex<BTreeMap<Name, (Arc<LeasedTokens>, u64)>>,
    /// Notified when a request needs tokens that have not been leased yet.
    pub(crate) wanted: Notify,
}

/// The active limits, with the leased tokens of each class.
#[derive(Debug, Default)]
pub(crate) struct LeasedLimits {
    /// `None` until limits are configured.
    plan: Option<Arc<LimitPlan>>,
    /// In the order of the plan.
    pub(crate) classes: Vec<ClassTokens>,
}

/// A limit class whose tokens can be leased.
#[derive(Clone, Debug)]
pub(crate) struct ClassTokens {
    pub(crate) name: Name,
    pub(crate) leased_tokens: Arc<LeasedTokens>,
    /// The minimum size of a lease.
    pub(crate) least: Tokens,
    /// The maximum size of a lease.
    pub(crate) most: Tokens,
    /// The status code for rejections, or `None` if requests over the limit are allowed.
    status: Option<u16>,
}

impl Allowances {
    pub(crate) fn new(clock: Clock) -> Self {
        Self {
            clock,
            limits: ArcSwap::default(),
            leased_tokens: Mutex::default(),
            tenants: Mutex::default(),
            wanted: Notify::new(),
        }
    }

    /// Switches to the classes of the active limits.
    pub(crate) fn follow(&self, table: &LimitTable) {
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
                most: TokenLeaserOptions::default().most,
                status: leasable.status,
            })
            .collect();
        if leased_tokens.len() > MAX_CLASSES {
            // The tokens of removed classes count as spent once they have gone unreported for long
            // enough.
            *leased_tokens =
                classes.iter().map(|one| (one.name.clone(), one.leased_tokens.clone())).collect();
        }
        drop(leased_tokens);
        self.limits.store(Arc::new(LeasedLimits { plan: Some(plan), classes }));
    }

    pub(crate) fn limits(&self) -> Arc<LeasedLimits> {
        self.limits.load_full()
    }

    /// Returns the buckets of the tenants that have sent API requests lately, and forgets the others.
    pub(crate) fn of_tenants(&self) -> Vec<ClassTokens> {
        let now_ns = self.clock.elapsed_ns();
        let limits = self.limits.load();
        let mut tenants = self.tenants.lock();
        tenants.retain(|_, (_, used_ns)| now_ns.saturating_sub(*used_ns) < TENANT_IDLE_NS);
        let classes = tenants.iter().map(|(tenant, (leased_tokens, _))| {
            let rate = limits.plan.as_ref().map(|plan| plan.api_rate(tenant)).unwrap_or_default();
            // Tokens that one node holds are missing on the others, so a lease is a small part.
            let most = Tokens::whole((u64::from(rate.burst) / TENANT_SLICES).max(1));
            ClassTokens {
                name: ApiRate::class(tenant),
                leased_tokens: Arc::clone(leased_tokens),
                least: TokenLeaserOptions::default().least.min(most),
                most,
                status: Some(TOO_MANY_REQUESTS),
            }
        });
        classes.collect()
    }

    /// Spends one token of a tenant's API requests.
    pub fn take_for_tenant(&self, tenant: &Name, again: bool) -> Allowed {
        let now_ns = self.clock.elapsed_ns();
        let mut tenants = self.tenants.lock();
        let (leased_tokens, used_ns) = tenants.entry(tenant.clone()).or_default();
        *used_ns = now_ns;
        let outcome = match again {
            true => leased_tokens.take_again(now_ns, Tokens::ONE),
            false => leased_tokens.take(now_ns, Tokens::ONE),
        };
        drop(tenants);
        let class = ApiRate::LIMIT.into();
        let status = TOO_MANY_REQUESTS;
        match outcome {
            SpendOutcome::Taken => Allowed::Pass,
            SpendOutcome::Empty { retry_after_ms } => {
                Allowed::Rejected(Throttled { class, status, retry_after_ms })
            }
            SpendOutcome::NotYet => {
                self.wanted.notify_one();
                Allowed::Wait(Throttled { class, status, retry_after_ms: UNKNOWN_RETRY_MS })
            }
        }
    }

    /// Returns the lease status of each class for which tokens were ever granted or requested.
    pub fn status(&self) -> Vec<LeaseStatus> {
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

    /// Spends the cost of a request from one class in each tree.
    pub fn take(&self, request: &LimitRequest<'_>, again: bool) -> Allowed {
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
                    Allowed::Rejected(throttled(retry_after_ms))
                }
                SpendOutcome::NotYet | SpendOutcome::Taken => {
                    Allowed::Wait(throttled(UNKNOWN_RETRY_MS))
                }
            };
        }
        Allowed::Pass
    }
}

/// Counts a request that was rejected for lack of leased tokens.
pub fn count_rejection(operation: holdline_model::limit::Operation, status: u16) {
    holdline_metrics::limit_requests_rejected_total(operation.as_str(), status.to_string())
        .increment(1);
}

/// The maximum number of classes whose tokens are tracked, including removed classes.
pub(crate) const MAX_CLASSES: usize = 4 * holdline_model::limits::MAX_LIMIT_CLASSES;

/// A tenant's tokens are returned long before it has been idle for this long.
const TENANT_IDLE_NS: u64 = 60_000_000_000;

/// A node leases at most a tenant's burst divided by this number.
const TENANT_SLICES: u64 = 8;

const TOO_MANY_REQUESTS: u16 = 429;

/// The retry delay to report while the cluster has not replied to a lease request.
const UNKNOWN_RETRY_MS: u64 = 1_000;

#[cfg(test)]
mod tests;
