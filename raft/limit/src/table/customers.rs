//! Suspensions, the fraud rules that cause them, and the count of wrong passwords.
//!
//! A tenant that does not exist counts as suspended, with its active calls to be ended.
//!
//! Invariant: a suspended customer starts no call, transfer or forward, and none of its calls moves on
//! to another trunk, except to an emergency number.
//!
//! Invariant: `ending` holds exactly the active calls that a suspension requires to end. Their owners
//! poll it, so the requirement outlives any node.

use std::sync::Arc;

use holdline_model::access::SELFTEST_TENANT;
use holdline_model::limit::{
    Customer, CustomerLimits, FraudRule, LimitReason, LimitRejection, LoginReport, SuspendedBy,
    Suspension, Tokens,
};
use holdline_model::{CallId, CallRecord, LegId, Millis, Money, Name, Phase, limits};

use super::LimitTable;
use crate::calls::ActiveCall;
use crate::change::{LimitRecord, LimitSettings};
use crate::fraud::{FraudCounter, FraudKey, FraudUsage, matching, slice_ms};
use crate::payer::Payer;
use crate::plan::{LOGIN, truncate};

/// The state of one customer under one fraud rule.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FraudStatus {
    /// The rule and the customer.
    pub key: FraudKey,
    /// The current usage.
    pub usage: FraudUsage,
    /// The threshold that was exceeded within the rule's window, if any.
    pub exceeded: Option<String>,
}

impl LimitTable {
    /// Replaces the limits of tenants, trunks and logins, and the fraud rules.
    pub fn set_customers(&mut self, customers: &CustomerLimits, at: Millis) {
        self.accounts.calendar = customers.calendar.clone();
        if *self.plan.customers == *customers {
            return;
        }
        Arc::make_mut(&mut self.plan).customers = Arc::new(customers.clone());
        self.calls.recount(&self.plan);
        let is_void = |key: &&FraudKey| {
            self.rule(&key.rule).is_none_or(|rule| rule.is_per_user != key.customer.user.is_some())
        };
        for key in self.fraud.keys().filter(is_void).cloned().collect::<Vec<_>>() {
            self.fraud.remove(&key);
            self.dirty.insert(LimitRecord::Fraud(key));
        }
        let version = self.settings.version + 1;
        let config = self.settings.config.clone();
        let customers = customers.clone();
        self.settings = Arc::new(LimitSettings { version, set_at: at, config, customers });
        self.dirty.insert(LimitRecord::Settings);
    }

    /// Suspends a customer. Returns false if its tenant has too many suspended users.
    pub fn suspend(&mut self, customer: &Customer, mut new: Suspension) -> bool {
        let old = self.suspensions.get(customer);
        let was_ending = old.is_some_and(|old| old.hangs_up);
        if let Some(old) = old {
            new.since = old.since;
            new.hangs_up = new.hangs_up || old.hangs_up;
            if new.reason.is_empty() || matches!(new.by, SuspendedBy::Rule(_)) {
                new.by = old.by.clone();
                new.reason = old.reason.clone();
            }
            if new == *old {
                return true;
            }
        } else if customer.user.is_some()
            && self.suspended_users(&customer.tenant) >= limits::MAX_SUSPENDED_USERS
        {
            return false;
        }
        let starts_ending = new.hangs_up && !was_ending;
        self.suspensions.insert(customer.clone(), new);
        self.dirty.insert(LimitRecord::Suspension(customer.clone()));
        if starts_ending {
            self.find_ending();
        }
        true
    }

    /// Ends the suspension of a customer, and resets its fraud counters. Otherwise the same calls
    /// would suspend it again.
    pub fn resume(&mut self, customer: &Customer, at: Millis) {
        self.suspensions.remove(customer);
        self.dirty.insert(LimitRecord::Suspension(customer.clone()));
        for call in self.ending.clone() {
            self.follow_ending(call);
        }
        let customers = Arc::clone(&self.plan.customers);
        for rule in
            customers.fraud.iter().filter(|rule| rule.is_per_user == customer.user.is_some())
        {
            let key = FraudKey { rule: rule.name.clone(), customer: customer.clone() };
            if self.fraud.get(&key).is_some() || self.calls.watched_calls(&key) > 0 {
                self.count(&key, |counter| *counter = FraudCounter::resumed(at));
            }
        }
    }

    /// Returns the suspension of exactly this customer.
    #[must_use]
    pub fn suspension(&self, customer: &Customer) -> Option<&Suspension> {
        self.suspensions.get(customer)
    }

    /// Returns all suspensions. That of a tenant precedes those of its users.
    pub fn suspensions(&self) -> impl Iterator<Item = (&Customer, &Suspension)> {
        self.suspensions.iter()
    }

    /// Returns the number of a tenant's users that have a suspension of their own.
    #[must_use]
    pub fn suspended_users(&self, tenant: &Name) -> usize {
        let from =
            self.suspensions.range(Customer::of_tenant(tenant)..).map(|(customer, _)| customer);
        from.take_while(|customer| customer.tenant == *tenant)
            .filter(|customer| customer.user.is_some())
            .count()
    }

    /// Returns the active calls that a suspension requires to end.
    pub fn calls_to_end(&self) -> impl Iterator<Item = CallId> {
        self.ending.iter().copied()
    }

    /// Returns whether a suspension requires this call to end.
    #[must_use]
    pub fn is_ending(&self, call: CallId) -> bool {
        self.ending.contains(&call)
    }

    /// Adds the price of the call, or of its parties, that a change has ended to the fraud counters.
    /// It must precede [`LimitTable::update_call`] and [`LimitTable::untrack_call`].
    pub fn settle(&mut self, record: &CallRecord, at: Millis) {
        let is_over = record.phase == Phase::Finished;
        if self.plan.customers.fraud.is_empty() || (!is_over && record.transfers.is_none()) {
            return;
        }
        let Some(call) = self.calls.get(record.call) else { return };
        let is_active = |first: u16| {
            !is_over
                && record
                    .charged()
                    .iter()
                    .any(|party| party.tried.start == first && party.is_active)
        };
        let ended =
            call.parties().filter(|(first, _)| first.map_or(is_over, |first| !is_active(first)));
        let ended: Vec<ActiveCall> = ended.map(|(_, party)| party.clone()).collect();
        let customers = Arc::clone(&self.plan.customers);
        for party in &ended {
            // An answered call pays at least its minimum.
            let until = party.answered_at.map_or(at, |answered| at.max(answered.plus_ms(1)));
            for (rule, key) in matching(&customers.fraud, &party.payer, &party.called) {
                let spend = self.counted_spend(&key, party, until);
                self.add_spend(rule, &key, spend, at);
            }
        }
    }

    /// Adds the minimum charge for a leg that has answered too late to the fraud counters of its payer.
    pub fn count_late_answer(&mut self, record: &CallRecord, leg: LegId, at: Millis) {
        let late = match record.charged_party(leg) {
            Some(party) => ActiveCall::of_party(record, party),
            None => ActiveCall::new(record),
        };
        let customers = Arc::clone(&self.plan.customers);
        for (rule, key) in matching(&customers.fraud, &late.payer, &late.called) {
            let spend =
                late.payer.rate_of(&key.customer).map_or(Money::ZERO, |rate| rate.charge(1));
            self.add_spend(rule, &key, spend, at);
        }
    }

    fn add_spend(&mut self, rule: &FraudRule, key: &FraudKey, spend: Money, at: Millis) {
        if spend > Money::ZERO {
            self.count(key, |counter| counter.add(rule, at, 0, spend));
            let spend = self.history(rule, key, at).spend;
            self.enforce(rule, key, FraudUsage { spend, ..FraudUsage::default() }, at);
        }
    }

    /// Returns the state of all fraud counters. Those that have exceeded a threshold come first.
    pub fn fraud_status(&self, now: Millis) -> impl Iterator<Item = FraudStatus> {
        let uncounted = self.calls.watched().filter(|key| self.fraud.get(key).is_none());
        self.fraud.keys().chain(uncounted).filter_map(move |key| {
            let rule = self.rule(&key.rule)?;
            let history = self.history(rule, key, now);
            let spend = history.spend + self.active_spend(key, now);
            let usage = FraudUsage { calls: self.calls.watched_calls(key), spend, ..history };
            let exceeded = self.exceeded(key, now).map(str::to_owned);
            Some(FraudStatus { key: key.clone(), usage, exceeded })
        })
    }

    /// Returns the counters that have exceeded a threshold within their window, with that threshold.
    pub fn fraud_alerts(&self, now: Millis) -> impl Iterator<Item = (&FraudKey, &str)> {
        self.fraud.exceeded().filter_map(move |key| Some((key, self.exceeded(key, now)?)))
    }

    /// Counts the wrong passwords that a node has reported.
    pub fn count_logins(&mut self, report: &LoginReport) {
        let Some(shape) = self.plan.login_shape().filter(|_| !report.failures.is_empty()) else {
            return;
        };
        self.advance(report.node, report.at);
        for (login, count) in &report.failures {
            let (key, mut bucket) = self.buckets.peek(&LOGIN.into(), shape, login, self.now_ms());
            // Several nodes may have checked a password with the same token. The excess is a debt.
            bucket.take(Tokens::ONE.0.saturating_mul((*count).into()));
            bucket.missing = bucket.missing.min(shape.size.saturating_mul(MAX_LOGIN_DEBT));
            self.dirty.insert(LimitRecord::Bucket(key.clone()));
            self.buckets.put(shape, key, bucket);
        }
    }

    /// Returns how many more wrong passwords may be tried for a login, or `None` if there is no limit.
    #[must_use]
    pub fn guesses_left(&self, login: &str) -> Option<u64> {
        let shape = self.plan.login_shape()?;
        let (_, bucket) = self.buckets.peek(&LOGIN.into(), shape, login, self.now_ms());
        Some(bucket.level(shape) / Tokens::ONE.0)
    }

    /// Returns the logins that have used up more than three quarters of their wrong passwords.
    #[must_use]
    pub fn throttled_logins(&self, most: usize) -> Vec<String> {
        let (Some(shape), name) = (self.plan.login_shape(), Name::from(LOGIN)) else {
            return Vec::new();
        };
        let all = self.buckets.of_limit(&name).take(MAX_SCANNED_LOGINS);
        let throttled = all.filter_map(|(login, bucket)| {
            let mut bucket = *bucket;
            bucket.refill(self.now_ms(), shape);
            (bucket.level(shape) < shape.size / 4).then(|| login.to_owned())
        });
        throttled.take(most).collect()
    }

    /// Returns whether a tenant may not pay for calls because it does not exist.
    pub(super) fn is_unknown(&self, tenant: &Name) -> bool {
        !self.tenants().has(tenant) && tenant.as_str() != SELFTEST_TENANT
    }

    /// Returns a customer of the payer that is suspended or does not exist.
    pub(super) fn suspended_customer(&self, payer: &Payer) -> Option<Customer> {
        payer.customers().find(|customer| {
            self.is_unknown(&customer.tenant) || self.suspension(customer).is_some()
        })
    }

    /// Returns a rejection if a customer of the payer is suspended or does not exist.
    pub(super) fn check_suspension(&self, payer: &Payer) -> Result<(), LimitRejection> {
        if self.suspended_customer(payer).is_none() {
            return Ok(());
        }
        let class = "suspension".into();
        let shortage = LimitReason::Suspended;
        Err(LimitRejection { class, shortage, status: 403, retry_after_ms: 0 })
    }

    /// Counts an attempt. Returns a rejection if a fraud rule suspends a customer because of it.
    pub(super) fn check_fraud(
        &mut self,
        at: Millis,
        payer: &Payer,
        called: &str,
    ) -> Result<(), LimitRejection> {
        self.evict_counters(at, 3 * limits::MAX_FRAUD_RULES);
        let customers = Arc::clone(&self.plan.customers);
        for (rule, key) in matching(&customers.fraud, payer, truncate(called)) {
            self.count(&key, |counter| counter.add(rule, at, 1, Money::ZERO));
            let calls = self.calls.watched_calls(&key).saturating_add(1);
            let usage = FraudUsage { calls, ..self.history(rule, &key, at) };
            self.enforce(rule, &key, usage, at);
        }
        self.check_suspension(payer)
    }

    /// Checks the spend of the customers that have active calls. A fraudulent call lasts for hours, so
    /// its end is too late.
    pub(super) fn check_spend(&mut self, at: Millis) {
        self.evict_counters(at, super::TICK_EVICTION_CHECKS);
        let customers = Arc::clone(&self.plan.customers);
        for rule in customers.fraud.iter().filter(|rule| rule.max_spend.is_some()) {
            let over = self.calls.watched_by(&rule.name).filter_map(|key| {
                let spend = self.history(rule, key, at).spend + self.active_spend(key, at);
                (Some(spend) > rule.max_spend).then(|| (key.clone(), spend))
            });
            for (key, spend) in over.collect::<Vec<_>>() {
                self.enforce(rule, &key, FraudUsage { spend, ..FraudUsage::default() }, at);
            }
        }
    }

    /// Returns whether [`LimitTable::check_spend`] has calls to look at.
    pub(super) fn has_growing_spend(&self) -> bool {
        let mut rules = self.plan.customers.fraud.iter().filter(|rule| rule.max_spend.is_some());
        rules.any(|rule| self.calls.watched_by(&rule.name).next().is_some())
    }

    /// Updates `ending` after a call or a suspension has changed.
    pub(super) fn follow_ending(&mut self, call: CallId) {
        if self.calls.get(call).is_some_and(|call| self.must_end(call)) {
            self.ending.insert(call);
        } else {
            self.ending.remove(&call);
        }
    }

    pub(super) fn find_ending(&mut self) {
        let calls = self.calls.after(None).filter(|(_, call)| self.must_end(call));
        self.ending = calls.map(|(id, _)| *id).collect();
    }

    fn must_end(&self, call: &ActiveCall) -> bool {
        let hangs_up = |customer: Customer| {
            self.is_unknown(&customer.tenant)
                || self.suspension(&customer).is_some_and(|suspension| suspension.hangs_up)
        };
        // A suspension spares the calls to a tenant, so that an emergency service can call back.
        let has_lost_payer = call.side_payers().any(|tenant| self.is_unknown(tenant));
        (has_lost_payer || call.parties().any(|(_, party)| party.payer.customers().any(hangs_up)))
            && call.parties().all(|(_, party)| !party.payer.is_emergency)
    }

    /// Takes the action of a rule if the usage exceeds one of its thresholds.
    fn enforce(&mut self, rule: &FraudRule, key: &FraudKey, usage: FraudUsage, at: Millis) {
        let Some(reason) = usage.exceeds(rule) else { return };
        let last = self.fraud.get(key).and_then(|counter| counter.exceeded.as_ref());
        if last.is_none_or(|(last, _)| at.since(*last) >= slice_ms(rule)) {
            self.count(key, |counter| {
                counter.exceeded = Some((at, reason.clone()));
                counter.expires_at = counter.expires_at.max(at.plus_ms(rule.window_ms));
            });
        }
        if rule.suspends {
            let by = SuspendedBy::Rule(rule.name.clone());
            let hangs_up = rule.hangs_up;
            let suspension = Suspension { since: at, by, reason, hangs_up };
            if !self.suspend(&key.customer, suspension.clone()) {
                self.suspend(&Customer::of_tenant(&key.customer.tenant), suspension);
            }
        }
    }

    fn rule(&self, name: &Name) -> Option<&FraudRule> {
        self.plan.customers.fraud.iter().find(|rule| rule.name == *name)
    }

    fn exceeded(&self, key: &FraudKey, now: Millis) -> Option<&str> {
        let (at, threshold) = self.fraud.get(key)?.exceeded.as_ref()?;
        (now.since(*at) < self.rule(&key.rule)?.window_ms).then_some(threshold.as_str())
    }

    fn history(&self, rule: &FraudRule, key: &FraudKey, now: Millis) -> FraudUsage {
        self.fraud.get(key).map(|counter| counter.usage(rule, now)).unwrap_or_default()
    }

    fn active_spend(&self, key: &FraudKey, now: Millis) -> Money {
        self.calls.watched_parties(key).map(|call| self.counted_spend(key, call, now)).sum()
    }

    fn counted_spend(&self, key: &FraudKey, call: &ActiveCall, now: Millis) -> Money {
        let is_reset =
            self.fraud.get(key).is_some_and(|counter| call.started_at < counter.resumed_at);
        let rate = call.payer.rate_of(&key.customer);
        match (rate, call.final_ms().or(call.answered_at.map(|at| now.since(at)))) {
            (Some(rate), Some(ms)) if !is_reset => rate.charge(ms),
            _ => Money::ZERO,
        }
    }

    fn count(&mut self, key: &FraudKey, change: impl FnOnce(&mut FraudCounter)) {
        self.fraud.update(key, change);
        self.dirty.insert(LimitRecord::Fraud(key.clone()));
    }

    fn evict_counters(&mut self, now: Millis, most: usize) {
        self.dirty.extend(self.fraud.evict(now, most).into_iter().map(LimitRecord::Fraud));
    }
}

/// The largest deficit of a login's bucket, as a multiple of its size.
const MAX_LOGIN_DEBT: u64 = 2;

/// Apply is blocked while the buckets are scanned.
const MAX_SCANNED_LOGINS: usize = 100_000;
