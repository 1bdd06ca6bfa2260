//! A validated limits configuration, with names resolved to indexes and percentages converted to
//! rates.

mod check;
mod customers;
mod matcher;

use std::collections::BTreeMap;
use std::sync::Arc;

use holdline_model::limit::{
    Borrow, ClassConfig, ConcurrentConfig, CustomerLimits, Dimension, LimitAction, LimitConfig,
    LimitConfigError, LimitRequest, Operation, PerKeyConfig, Tokens,
};
use holdline_model::{Name, limits};

use crate::{BucketShape, Tenants};

pub(crate) use customers::{
    BUILT_IN, LOGIN, TENANT_CHANNELS, TENANT_CPS, TRUNK_CHANNELS, TRUNK_CPS,
};
pub(crate) use matcher::Matcher;

/// A validated limits configuration.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LimitPlan {
    /// Ordered so that parents precede their children.
    pub(crate) classes: Vec<Class>,
    pub(crate) roots: Vec<usize>,
    pub(crate) per_key: Vec<PerKeyLimit>,
    pub(crate) concurrent: Vec<ConcurrentLimit>,
    pub(crate) cost: BTreeMap<Operation, Tokens>,
    /// The status of rejections by the limits in `customers`.
    pub(crate) status: u16,
    pub(crate) customers: Arc<CustomerLimits>,
    /// The rows, whose limits are not in `customers`.
    pub(crate) tenants: Tenants,
}

/// A node of a class tree. Rates are in billionths of a token per millisecond, amounts in
/// billionths of a token.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Class {
    pub(crate) name: Name,
    pub(crate) parent: Option<usize>,
    pub(crate) children: Vec<usize>,
    pub(crate) matcher: Matcher,
    /// The assured rate, including that of its children.
    pub(crate) assured: u64,
    /// The assured rate minus that of its children.
    pub(crate) own_rate: u64,
    /// The burst, including that of its children.
    pub(crate) burst: u64,
    /// The capacity of its own bucket: the burst minus that of its children, without the debt.
    pub(crate) size: u64,
    pub(crate) debt: u64,
    /// The bucket that limits borrowing. It refills at the ceiling minus the assured rate. The
    /// class's own tokens bypass it, so borrowing by one child cannot reduce the assured rate of
    /// another.
    pub(crate) ceiling: Option<BucketShape>,
    pub(crate) borrow: Borrow,
    pub(crate) priority: u8,
    pub(crate) weight: u64,
    pub(crate) penalty: Penalty,
}

/// A rate limit with a separate bucket for each key.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct PerKeyLimit {
    pub(crate) name: Name,
    pub(crate) matcher: Matcher,
    pub(crate) by: Dimension,
    pub(crate) shape: BucketShape,
    pub(crate) penalty: Penalty,
}

/// A concurrent call limit.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct ConcurrentLimit {
    pub(crate) name: Name,
    pub(crate) matcher: Matcher,
    pub(crate) by: Option<Dimension>,
    pub(crate) calls: u32,
    pub(crate) status: u16,
}

/// The properties of a class that a node needs in order to lease its tokens.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LeasableClass<'a> {
    pub name: &'a Name,
    /// The smallest amount to lease: enough for the most expensive operation, yet small enough that
    /// several nodes can hold it at once.
    pub least: Tokens,
    /// The status for rejecting a request when no tokens are left. `None` for a class that only
    /// marks, whose requests always pass.
    pub status: Option<u16>,
}

/// The action for a request that exceeds a limit.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Penalty {
    /// Reject it with this status.
    Drop { status: u16 },
    /// Delay it by up to `max_wait_ms`, or reject it with `status` if it would have to wait longer.
    Delay { max_wait_ms: u64, status: u16 },
    /// Admit it and add this header field.
    Mark { header: Name },
}

/// Validates a configuration.
///
/// # Errors
/// The first error found, with the values that conflict.
pub fn check(config: &LimitConfig) -> Result<LimitPlan, LimitConfigError> {
    LimitPlan::new(config)
}

impl LimitPlan {
    /// Validates a configuration and compiles it.
    ///
    /// # Errors
    /// The first error found, with the values that conflict.
    pub fn new(config: &LimitConfig) -> Result<Self, LimitConfigError> {
        check::whole(config)?;
        let order = check::order(&config.class)?;
        let mut classes: Vec<Class> = Vec::with_capacity(order.len());
        let mut index = BTreeMap::new();
        for class in order {
            let parent = class.parent.as_ref().and_then(|parent| index.get(parent).copied());
            let made = make_class(config, class, parent.and_then(|at: usize| classes.get(at)))?;
            let at = classes.len();
            if let Some(above) = parent.and_then(|parent| classes.get_mut(parent)) {
                above.children.push(at);
            }
            index.insert(class.name.clone(), at);
            classes.push(Class { parent, ..made });
        }
        check::sums(&mut classes, config)?;
        let roots = (0..classes.len()).filter(|at| classes.get(*at).is_some_and(is_root));
        Ok(Self {
            roots: roots.collect(),
            per_key: config
                .per_key
                .iter()
                .map(|per_key| make_per_key(config, per_key))
                .collect::<Result<_, _>>()?,
            concurrent: config
                .concurrent
                .iter()
                .map(|concurrent| make_concurrent(config, concurrent))
                .collect::<Result<_, _>>()?,
            classes,
            cost: config.cost.clone(),
            status: config.status,
            customers: Arc::default(),
            tenants: Tenants::default(),
        })
    }

    /// Returns a plan without any limits.
    pub(crate) fn unlimited() -> Self {
        Self {
            classes: Vec::new(),
            roots: Vec::new(),
            per_key: Vec::new(),
            concurrent: Vec::new(),
            cost: BTreeMap::new(),
            status: LimitConfig::default().status,
            customers: Arc::default(),
            tenants: Tenants::default(),
        }
    }

    /// Returns the cost of an operation, one token by default.
    #[must_use]
    pub fn cost(&self, operation: Operation) -> Tokens {
        self.cost.get(&operation).copied().unwrap_or(Tokens::ONE)
    }

    /// Returns the class that a request belongs to in each matching tree, as indexes into
    /// [`LimitPlan::leasable_classes`]. For requests other than call admissions, a node leases
    /// tokens from these classes.
    pub fn classes_of<'a>(
        &'a self,
        request: &'a LimitRequest<'_>,
    ) -> impl Iterator<Item = usize> + 'a {
        self.roots.iter().filter_map(|root| self.leaf(*root, request))
    }

    /// Returns the lowest maximum rate, in requests per hour, that any class allows for this
    /// request, and that class.
    #[must_use]
    pub fn bottleneck(&self, request: &LimitRequest<'_>) -> Option<(u64, &Name)> {
        let rejects = |leaf: &usize| {
            self.classes
                .get(*leaf)
                .is_some_and(|class| !matches!(class.penalty, Penalty::Mark { .. }))
        };
        let classes =
            self.classes_of(request).filter(rejects).flat_map(|leaf| path_to_root(self, leaf));
        let rates = classes.filter_map(|(_, class)| {
            let borrows = class.parent.is_some() && class.borrow != Borrow::Never;
            let per_ms =
                class.assured.saturating_add(if borrows { class.ceiling?.rate } else { 0 });
            let cost = self.cost(request.operation).0;
            let per_hour = per_ms.saturating_mul(3_600_000).saturating_add(cost / 2);
            Some((per_hour.checked_div(cost)?, &class.name))
        });
        rates.min()
    }

    /// Returns the leasing properties of every class, in plan order.
    pub fn leasable_classes(&self) -> impl Iterator<Item = LeasableClass<'_>> {
        self.classes.iter().enumerate().map(|(at, class)| {
            let mut sizes = path_to_root(self, at).map(|(_, class)| class.size);
            let burst = sizes.find(|size| *size > 0).unwrap_or(class.size);
            let over = match class.penalty {
                Penalty::Drop { status } | Penalty::Delay { status, .. } => Some(status),
                Penalty::Mark { .. } => None,
            };
            let most = MAX_FIRST_SLICE.max(self.max_cost());
            let least = (burst / SLICES).clamp(self.max_cost(), most);
            LeasableClass { name: &class.name, least: Tokens(least), status: over }
        })
    }

    /// Returns the class of a request within one tree, by descending from the root to the first
    /// matching child at each level.
    ///
    /// A request other than an INVITE belongs to the tree only if a class on that path lists its
    /// operation or the operation has a configured cost. Otherwise a limit intended for calls would
    /// also throttle OPTIONS pings and the API.
    pub(crate) fn leaf(&self, root: usize, request: &LimitRequest<'_>) -> Option<usize> {
        let mut applies =
            request.operation == Operation::Invite || self.cost.contains_key(&request.operation);
        let matches = |at: &usize| {
            self.classes.get(*at).is_some_and(|class| class.matcher.matches(request, None))
        };
        let mut at = Some(root).filter(matches)?;
        loop {
            let class = self.classes.get(at)?;
            applies |= class.matcher.names_operation();
            match class.children.iter().copied().find(|child| matches(child)) {
                Some(child) => at = child,
                None => return applies.then_some(at),
            }
        }
    }

    /// Returns the cost of the most expensive operation.
    pub(crate) fn max_cost(&self) -> u64 {
        self.cost.values().map(|cost| cost.0).chain([Tokens::ONE.0]).max().unwrap_or(Tokens::ONE.0)
    }

    /// Returns the cost of the cheapest operation, which is the smallest amount worth leasing.
    pub(crate) fn min_cost(&self) -> u64 {
        self.cost.values().map(|cost| cost.0).chain([Tokens::ONE.0]).min().unwrap_or(1).max(1)
    }

    pub(crate) fn class_named(&self, name: &str) -> Option<usize> {
        self.classes.iter().position(|class| class.name.as_str() == name)
    }
}

const fn is_root(class: &Class) -> bool {
    class.parent.is_none()
}

fn make_class(
    config: &LimitConfig,
    class: &ClassConfig,
    parent: Option<&Class>,
) -> Result<Class, LimitConfigError> {
    let max_cost = check::max_cost(config, &class.matches);
    let resolve = |rate| check::resolve(&class.name, rate, parent.map(|parent| parent.assured));
    let assured = resolve(class.assured)?;
    let ceiling = class.ceiling.map(resolve).transpose()?;
    check::class(class, assured, ceiling, max_cost)?;
    let bursts = check::Bursts::new(class, assured);
    Ok(Class {
        name: class.name.clone(),
        parent: None,
        children: Vec::new(),
        matcher: Matcher::new(&class.name, &class.matches)?,
        assured,
        own_rate: assured,
        // A class without an assured rate has no bucket of its own; its burst applies to its
        // ceiling.
        burst: bursts.own,
        size: 0,
        debt: class.debt.0,
        ceiling: ceiling
            .map(|rate| BucketShape { rate: rate - assured, size: bursts.borrowed(rate, assured) }),
        borrow: class.borrow,
        priority: class.priority,
        weight: u64::from(class.weight),
        penalty: penalty(
            class.action,
            class.status.unwrap_or(config.status),
            class.max_wait_ms,
            class.mark.as_ref(),
            &class.name,
        ),
    })
}

fn make_per_key(
    config: &LimitConfig,
    per_key: &PerKeyConfig,
) -> Result<PerKeyLimit, LimitConfigError> {
    let rate = check::resolve(&per_key.name, per_key.rate, None)?;
    check::per_key_limit(config, per_key, rate)?;
    let status = per_key.status.unwrap_or(config.status);
    Ok(PerKeyLimit {
        name: per_key.name.clone(),
        matcher: Matcher::new(&per_key.name, &per_key.matches)?,
        by: per_key.by,
        shape: BucketShape { rate, size: per_key.burst.0.saturating_add(per_key.debt.0) },
        penalty: penalty(per_key.action, status, 0, per_key.mark.as_ref(), &per_key.name),
    })
}

fn make_concurrent(
    config: &LimitConfig,
    concurrent: &ConcurrentConfig,
) -> Result<ConcurrentLimit, LimitConfigError> {
    Ok(ConcurrentLimit {
        name: concurrent.name.clone(),
        matcher: Matcher::new(&concurrent.name, &concurrent.matches)?,
        by: concurrent.by,
        calls: concurrent.calls,
        status: concurrent.status.unwrap_or(config.status),
    })
}

fn penalty(
    action: LimitAction,
    status: u16,
    max_wait_ms: u64,
    mark: Option<&Name>,
    name: &Name,
) -> Penalty {
    match action {
        LimitAction::Reject => Penalty::Drop { status },
        LimitAction::Delay => Penalty::Delay { max_wait_ms, status },
        LimitAction::Mark => {
            let header = mark.cloned().unwrap_or_else(|| format!("X-Limit: {name}").into());
            Penalty::Mark { header }
        }
    }
}

/// The minimum lease is the bucket's capacity divided by this number, but at most
/// [`MAX_FIRST_SLICE`].
const SLICES: u64 = 16;

/// The upper bound of the minimum lease, unless one operation costs more.
const MAX_FIRST_SLICE: u64 = 4 * Tokens::ONE.0;

/// Truncates a key or number to [`limits::MAX_LIMIT_TEXT`] bytes, at a character boundary.
pub(crate) fn truncate(text: &str) -> &str {
    let mut end = text.len().min(limits::MAX_LIMIT_TEXT);
    while !text.is_char_boundary(end) {
        end -= 1;
    }
    text.get(..end).unwrap_or_default()
}

/// Returns a class and its ancestors, ending with the root.
pub(crate) fn path_to_root(plan: &LimitPlan, leaf: usize) -> impl Iterator<Item = (usize, &Class)> {
    let class = |at: usize| plan.classes.get(at).map(|class| (at, class));
    std::iter::successors(class(leaf), move |(_, below)| below.parent.and_then(class))
}
