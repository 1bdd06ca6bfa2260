//! The counters of the fraud rules: the recent attempts and spend of each customer under each rule.
//!
//! A counter divides the window into [`SLICES`] parts, and a part counts until all of it has left
//! the window. A counter is evicted when nothing in it counts any longer.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use holdline_model::limit::{Customer, FraudRule};
use holdline_model::{DialedNumber, Millis, Money, Name, limits};
use serde::{Deserialize, Serialize};

use crate::payer::Payer;

/// Identifies a [`FraudCounter`].
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct FraudKey {
    /// The name of the rule.
    pub rule: Name,
    /// The customer whose calls are counted.
    pub customer: Customer,
}

/// The history of one customer under one rule. All times are on the cluster clock.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct FraudCounter {
    /// Oldest first.
    slices: Vec<Slice>,
    /// The spend of calls that started before this time does not count.
    pub(crate) resumed_at: Millis,
    /// When a threshold was last found exceeded, and which one.
    pub(crate) exceeded: Option<(Millis, String)>,
    pub(crate) expires_at: Millis,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct Slice {
    until: Millis,
    attempts: u32,
    spend: Money,
}

/// What the thresholds of a rule are compared with.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct FraudUsage {
    /// The attempts within the window.
    pub attempts: u32,
    /// The active calls.
    pub calls: u32,
    /// The price of the active calls so far, and of those that ended within the window.
    pub spend: Money,
}

impl FraudUsage {
    /// Describes the first threshold of a rule that this usage exceeds.
    pub(crate) fn exceeds(self, rule: &FraudRule) -> Option<String> {
        let Self { attempts, calls, spend } = self;
        let window = || holdline_model::duration::format(Duration::from_millis(rule.window_ms));
        if let Some(most) = rule.max_spend.filter(|most| spend > *most) {
            return Some(format!("spend of {spend} in {} exceeds max_spend ({most})", window()));
        }
        if let Some(most) = rule.max_attempts.filter(|most| attempts > *most) {
            return Some(format!(
                "{attempts} attempts in {} exceed max_attempts ({most})",
                window()
            ));
        }
        let most = rule.max_concurrent.filter(|most| calls > *most)?;
        Some(format!("{calls} concurrent calls exceed max_concurrent ({most})"))
    }
}

impl FraudCounter {
    /// Adds attempts, and the price of calls that have ended.
    pub(crate) fn add(&mut self, rule: &FraudRule, at: Millis, attempts: u32, spend: Money) {
        self.slices.retain(|slice| slice.until.plus_ms(rule.window_ms) > at);
        // Slices from before the window was lengthened must not make the list grow.
        let is_full = self.slices.len() > 2 * usize::from(SLICES);
        let until = at.plus_ms(slice_ms(rule));
        match self.slices.last_mut().filter(|last| at < last.until || is_full) {
            Some(last) => {
                last.until = if at < last.until { last.until } else { until };
                last.attempts = last.attempts.saturating_add(attempts);
                last.spend += spend;
            }
            None => self.slices.push(Slice { until, attempts, spend }),
        }
        self.expires_at = self.expires_at.max(until.plus_ms(rule.window_ms));
    }

    /// Returns the attempts, and the spend of ended calls, within the window.
    pub(crate) fn usage(&self, rule: &FraudRule, now: Millis) -> FraudUsage {
        let recent = self.slices.iter().filter(|slice| slice.until.plus_ms(rule.window_ms) > now);
        recent.fold(FraudUsage::default(), |sum, slice| FraudUsage {
            attempts: sum.attempts.saturating_add(slice.attempts),
            spend: sum.spend + slice.spend,
            ..sum
        })
    }

    /// Returns an empty counter that ignores the calls which are active at this time.
    pub(crate) fn resumed(at: Millis) -> Self {
        Self { resumed_at: at, expires_at: at.plus_ms(RESUMED_MS), ..Self::default() }
    }
}

/// All counters that have not been evicted.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct FraudCounters {
    counters: BTreeMap<FraudKey, FraudCounter>,
    expiry: BTreeSet<(Millis, FraudKey)>,
    /// The counters that have exceeded a threshold.
    exceeded: BTreeSet<FraudKey>,
    /// The number of counters of each tenant that has any.
    by_tenant: BTreeMap<Name, usize>,
}

impl FraudCounters {
    pub(crate) fn get(&self, key: &FraudKey) -> Option<&FraudCounter> {
        self.counters.get(key)
    }

    /// Returns all keys, starting with those of counters that have exceeded a threshold.
    pub(crate) fn keys(&self) -> impl Iterator<Item = &FraudKey> {
        let others = self.counters.iter().filter(|(_, counter)| counter.exceeded.is_none());
        self.exceeded().chain(others.map(|(key, _)| key))
    }

    pub(crate) fn exceeded(&self) -> impl Iterator<Item = &FraudKey> {
        self.exceeded.iter()
    }

    /// Changes a counter, which is created if necessary. A user of a tenant that has
    /// [`limits::MAX_FRAUD_COUNTERS`] gets none, so only its active calls count.
    pub(crate) fn update(&mut self, key: &FraudKey, change: impl FnOnce(&mut FraudCounter)) {
        let mut counter = self.remove(key).unwrap_or_default();
        let count = self.by_tenant.get(&key.customer.tenant).copied().unwrap_or(0);
        if count < limits::MAX_FRAUD_COUNTERS || key.customer.user.is_none() {
            change(&mut counter);
            self.insert(key.clone(), counter);
        }
    }

    pub(crate) fn insert(&mut self, key: FraudKey, counter: FraudCounter) {
        *self.by_tenant.entry(key.customer.tenant.clone()).or_default() += 1;
        self.expiry.insert((counter.expires_at, key.clone()));
        self.exceeded.extend(counter.exceeded.as_ref().map(|_| key.clone()));
        self.counters.insert(key, counter);
    }

    pub(crate) fn remove(&mut self, key: &FraudKey) -> Option<FraudCounter> {
        let counter = self.counters.remove(key)?;
        self.expiry.remove(&(counter.expires_at, key.clone()));
        self.exceeded.remove(key);
        let count = self.by_tenant.remove(&key.customer.tenant).unwrap_or(0);
        self.by_tenant.extend((count > 1).then(|| (key.customer.tenant.clone(), count - 1)));
        Some(counter)
    }

    /// Evicts up to `most` expired counters, and returns their keys.
    pub(crate) fn evict(&mut self, now: Millis, most: usize) -> Vec<FraudKey> {
        let due = self.expiry.iter().take_while(|(at, _)| *at <= now).take(most);
        let keys: Vec<FraudKey> = due.map(|(_, key)| key.clone()).collect();
        for key in &keys {
            self.remove(key);
        }
        keys
    }
}

/// Returns the rules that match a call, once with each counter that the call belongs to.
pub(crate) fn matching<'a>(
    rules: &'a [FraudRule],
    payer: &'a Payer,
    called: &'a str,
) -> impl Iterator<Item = (&'a FraudRule, FraudKey)> {
    let called = DialedNumber::new(called);
    rules.iter().flat_map(move |rule| {
        let customers = payer.counted_by(rule, called).into_iter().flatten();
        customers.map(move |customer| (rule, FraudKey { customer, rule: rule.name.clone() }))
    })
}

pub(crate) fn slice_ms(rule: &FraudRule) -> u64 {
    rule.window_ms.div_ceil(SLICES.into())
}

/// The number of parts of a window.
const SLICES: u16 = 12;

/// How long a counter remembers that its customer was resumed: longer than almost any call.
const RESUMED_MS: u64 = 24 * 3_600_000;
