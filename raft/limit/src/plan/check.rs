//! Validation of a limits configuration. Each error names the values that conflict.

use std::collections::{BTreeMap, BTreeSet};

use holdline_model::limit::{
    ClassConfig, Dimension, LimitAction, LimitConfig, LimitConfigError, Match, Operation,
    PerKeyConfig, Rate, Tokens,
};
use holdline_model::{Name, limits};

use super::{Class, Penalty};

/// Validates sizes, names, statuses and match lists.
pub(super) fn whole(config: &LimitConfig) -> Result<(), LimitConfigError> {
    for (what, count, max) in [
        ("classes", config.class.len(), limits::MAX_LIMIT_CLASSES),
        ("per-key limits", config.per_key.len(), limits::MAX_PER_KEY_LIMITS),
        ("concurrent call limits", config.concurrent.len(), limits::MAX_CONCURRENT_LIMITS),
        ("emergency numbers", config.emergency.len(), limits::MAX_LIMIT_MATCHES),
    ] {
        at_most(what.into(), count, max)?;
    }
    names(config)?;
    status(&"default".into(), Some(config.status))?;
    for class in &config.class {
        list(&class.name, &class.matches)?;
        no_trunk_out(&class.name, &class.matches, None)?;
        status(&class.name, class.status)?;
        mark(&class.name, class.mark.as_ref())?;
    }
    for per_key in &config.per_key {
        list(&per_key.name, &per_key.matches)?;
        no_trunk_out(&per_key.name, &per_key.matches, Some(per_key.by))?;
        status(&per_key.name, per_key.status)?;
        mark(&per_key.name, per_key.mark.as_ref())?;
    }
    for concurrent in &config.concurrent {
        list(&concurrent.name, &concurrent.matches)?;
        status(&concurrent.name, concurrent.status)?;
    }
    Ok(())
}

fn at_most(what: Name, count: usize, max: usize) -> Result<(), LimitConfigError> {
    if count <= max {
        return Ok(());
    }
    Err(LimitConfigError::TooMany { what, count: count as u64, max: max as u64 })
}

fn names(config: &LimitConfig) -> Result<(), LimitConfigError> {
    let classes = config.class.iter().map(|class| ("class", &class.name));
    let per_key = config.per_key.iter().map(|per_key| ("per-key limit", &per_key.name));
    let concurrent =
        config.concurrent.iter().map(|concurrent| ("concurrent call limit", &concurrent.name));
    let mut seen = BTreeSet::new();
    for (what, name) in classes.chain(per_key).chain(concurrent) {
        if name.is_empty() || name.len() > limits::MAX_LIMIT_TEXT {
            let len = u32::try_from(name.len()).unwrap_or(u32::MAX);
            let max = u32::try_from(limits::MAX_LIMIT_TEXT).unwrap_or(u32::MAX);
            return Err(LimitConfigError::Name { what: what.into(), len, max });
        }
        if !seen.insert(name) || super::BUILT_IN.contains(&name.as_str()) {
            return Err(LimitConfigError::DuplicateName { name: name.clone() });
        }
    }
    Ok(())
}

fn list(name: &Name, matches: &Match) -> Result<(), LimitConfigError> {
    let count = matches.operation.len()
        + matches.pop.len()
        + matches.tenant.len()
        + matches.trunk.len()
        + matches.trunk_out.len()
        + matches.source.len()
        + matches.caller.len()
        + matches.called.len();
    at_most(format!("entries in the match of \"{name}\"").into(), count, limits::MAX_LIMIT_MATCHES)
}

fn no_trunk_out(
    name: &Name,
    matches: &Match,
    by: Option<Dimension>,
) -> Result<(), LimitConfigError> {
    if matches.trunk_out.is_empty() && by != Some(Dimension::TrunkOut) {
        return Ok(());
    }
    Err(LimitConfigError::TrunkOut { class: name.clone() })
}

fn status(name: &Name, status: Option<u16>) -> Result<(), LimitConfigError> {
    match status {
        None | Some(429 | 503) => Ok(()),
        Some(status) => Err(LimitConfigError::Status { class: name.clone(), status }),
    }
}

/// Checks that `mark` is a single-line header field whose name starts with `X-`, so that it cannot
/// inject or override SIP headers.
fn mark(name: &Name, mark: Option<&Name>) -> Result<(), LimitConfigError> {
    let Some(mark) = mark else { return Ok(()) };
    let is_token = |byte: u8| byte.is_ascii_alphanumeric() || b"-.!%*_+`'~".contains(&byte);
    let is_field = mark.split_once(": ").is_some_and(|(field, value)| {
        field.to_ascii_lowercase().starts_with("x-")
            && field.bytes().all(is_token)
            && !value.trim().is_empty()
            && value.chars().all(|c| !c.is_control())
    });
    if is_field && mark.len() <= 2 * limits::MAX_LIMIT_TEXT {
        return Ok(());
    }
    Err(LimitConfigError::Mark { class: name.clone(), mark: mark.clone() })
}

/// Sorts the classes so that parents precede their children. Otherwise the configured order is
/// kept.
pub(super) fn order(classes: &[ClassConfig]) -> Result<Vec<&ClassConfig>, LimitConfigError> {
    let by_name: BTreeMap<&Name, &ClassConfig> =
        classes.iter().map(|class| (&class.name, class)).collect();
    let mut ordered = Vec::with_capacity(classes.len());
    let mut placed = BTreeSet::new();
    for class in classes {
        let mut chain: Vec<&ClassConfig> = Vec::new();
        let mut next = Some(class);
        while let Some(class) = next.filter(|class| !placed.contains(&class.name)) {
            if chain.iter().any(|other| other.name == class.name) {
                let parent = class.parent.clone().unwrap_or_default();
                return Err(LimitConfigError::Cycle { class: class.name.clone(), parent });
            }
            chain.push(class);
            next = match &class.parent {
                None => None,
                Some(parent) => match by_name.get(parent) {
                    Some(parent) => Some(*parent),
                    None => {
                        let class = class.name.clone();
                        let parent = parent.clone();
                        return Err(LimitConfigError::UnknownParent { class, parent });
                    }
                },
            };
        }
        for class in chain.into_iter().rev() {
            placed.insert(&class.name);
            ordered.push(class);
        }
    }
    Ok(ordered)
}

/// Converts a rate, which may be a percentage of the parent's, to billionths of a token per
/// millisecond.
pub(super) fn resolve(
    name: &Name,
    rate: Rate,
    parent: Option<u64>,
) -> Result<u64, LimitConfigError> {
    match (rate, parent) {
        (Rate::Share(_), None) => {
            Err(LimitConfigError::ShareOfNothing { class: name.clone(), share: rate })
        }
        (Rate::Absolute(_) | Rate::Share(_), _) => Ok(rate.resolve(parent.unwrap_or(0))),
    }
}

/// Returns the highest cost among the operations that `matches` selects.
pub(super) fn max_cost(config: &LimitConfig, matches: &Match) -> Tokens {
    let all = [
        Operation::Invite,
        Operation::Register,
        Operation::Options,
        Operation::Message,
        Operation::Subscribe,
        Operation::Api,
    ];
    let selected = all
        .iter()
        .filter(|operation| matches.operation.is_empty() || matches.operation.contains(operation));
    let cost = |operation| config.cost.get(operation).copied().unwrap_or(Tokens::ONE);
    selected.map(cost).max().unwrap_or(Tokens::ONE)
}

/// Validates one class in isolation.
pub(super) fn class(
    class: &ClassConfig,
    assured: u64,
    ceiling: Option<u64>,
    max_cost: Tokens,
) -> Result<(), LimitConfigError> {
    let name = || class.name.clone();
    if !(1..=MAX_WEIGHT).contains(&class.weight) {
        return Err(LimitConfigError::Weight {
            class: name(),
            weight: class.weight,
            max: MAX_WEIGHT,
        });
    }
    if assured > 0 || class.parent.is_none() {
        bounds(&class.name, assured)?;
        enough(&class.name, assured, class.burst, class.debt, max_cost)?;
    }
    if let Some(ceiling) = ceiling {
        bounds(&class.name, ceiling)?;
        if ceiling < assured {
            let ceiling = Rate::Absolute(ceiling);
            let assured = Rate::Absolute(assured);
            return Err(LimitConfigError::CeilingBelowAssured { class: name(), ceiling, assured });
        }
        let bursts = Bursts::new(class, assured);
        if ceiling > assured && bursts.borrowed(ceiling, assured) < max_cost.0 {
            let burst = Tokens(bursts.own);
            let ceiling_burst = Tokens(bursts.ceiling);
            let error = LimitConfigError::CeilingBurst {
                class: name(),
                ceiling_burst,
                burst,
                cost: max_cost,
            };
            return Err(error);
        }
    }
    let why = match class.action {
        LimitAction::Delay if assured == 0 => {
            "but no assured rate at which delayed requests could be released"
        }
        LimitAction::Delay if !(1..=MAX_WAIT_MS).contains(&class.max_wait_ms) => {
            "but max_wait_ms is not between 1 and 30000"
        }
        LimitAction::Reject | LimitAction::Delay | LimitAction::Mark => return Ok(()),
    };
    Err(LimitConfigError::Action { class: name(), action: "delay".into(), why: why.into() })
}

/// The burst sizes of a class.
pub(super) struct Bursts {
    /// The burst of its own bucket. This is 0 for a class without an assured rate, whose `burst`
    /// then applies to its ceiling.
    pub(super) own: u64,
    /// The burst including borrowed tokens.
    ceiling: u64,
}

impl Bursts {
    pub(super) fn new(class: &ClassConfig, assured: u64) -> Self {
        let own = if assured > 0 { class.burst.0 } else { 0 };
        let ceiling =
            class.ceiling_burst.map_or(own.saturating_add(class.burst.0), |burst| burst.0);
        Self { own, ceiling }
    }

    /// Returns how many tokens the class may borrow in one burst.
    pub(super) const fn borrowed(&self, ceiling: u64, assured: u64) -> u64 {
        if ceiling > assured { self.ceiling.saturating_sub(self.own) } else { 0 }
    }
}

/// Validates one per-key limit.
pub(super) fn per_key_limit(
    config: &LimitConfig,
    per_key: &PerKeyConfig,
    rate: u64,
) -> Result<(), LimitConfigError> {
    bounds(&per_key.name, rate)?;
    enough(&per_key.name, rate, per_key.burst, per_key.debt, max_cost(config, &per_key.matches))?;
    match per_key.action {
        LimitAction::Reject | LimitAction::Mark => Ok(()),
        LimitAction::Delay => Err(LimitConfigError::Action {
            class: per_key.name.clone(),
            action: "delay".into(),
            why: "which only classes support".into(),
        }),
    }
}

fn bounds(name: &Name, rate: u64) -> Result<(), LimitConfigError> {
    if rate > 0 && rate <= Rate::MAX_PER_MS {
        return Ok(());
    }
    let max = Rate::Absolute(Rate::MAX_PER_MS);
    Err(LimitConfigError::RateBounds { class: name.clone(), rate: Rate::Absolute(rate), max })
}

fn enough(
    name: &Name,
    rate: u64,
    burst: Tokens,
    debt: Tokens,
    cost: Tokens,
) -> Result<(), LimitConfigError> {
    let total = burst.0.saturating_add(debt.0);
    if burst.0 > 0 && total >= cost.0 && total <= Tokens::MAX.0 {
        return Ok(());
    }
    let class = name.clone();
    let rate = Rate::Absolute(rate);
    Err(LimitConfigError::Burst { class, rate, burst: Tokens(total), cost })
}

/// Checks that children fit within their parent's rate and burst, and computes the share that each
/// class keeps for itself.
pub(super) fn sums(classes: &mut [Class], config: &LimitConfig) -> Result<(), LimitConfigError> {
    let mut children: Vec<(u64, u64)> = vec![(0, 0); classes.len()];
    for class in classes.iter() {
        if let Some(sum) = class.parent.and_then(|parent| children.get_mut(parent)) {
            sum.0 = sum.0.saturating_add(class.assured);
            sum.1 = sum.1.saturating_add(class.burst);
        }
    }
    let cost = config.cost.values().copied().chain([Tokens::ONE]).max().unwrap_or(Tokens::ONE);
    for (class, (assured, burst)) in classes.iter_mut().zip(children) {
        let name = class.name.clone();
        if assured > class.assured {
            let own = Rate::Absolute(class.assured);
            let children = Rate::Absolute(assured);
            return Err(LimitConfigError::AssuredSum { class: name, assured: own, children });
        }
        if burst > class.burst {
            let own = Tokens(class.burst);
            let children = Tokens(burst);
            return Err(LimitConfigError::BurstSum { class: name, burst: own, children });
        }
        if matches!(class.penalty, Penalty::Delay { .. }) && !class.children.is_empty() {
            let why = "but it has children: only leaf classes can delay requests".into();
            return Err(LimitConfigError::Action { class: name, action: "delay".into(), why });
        }
        class.own_rate = class.assured - assured;
        class.size = class.burst - burst;
        if class.assured > 0 && !class.children.is_empty() && class.size < cost.0 {
            let children = Tokens(burst);
            let burst = Tokens(class.burst);
            return Err(LimitConfigError::NoRoomToLend { class: name, burst, children, cost });
        }
    }
    Ok(())
}

const MAX_WEIGHT: u32 = 1_000_000;
const MAX_WAIT_MS: u64 = 30_000;
