//! Spend limits: the accounts of all tenants, and the rules by which calls reserve from them.
//!
//! A call reserves its minimum charge when it is admitted, and more in the entry that records its
//! answer. From then on its owner renews the reservation before the paid time ends. A renewal takes
//! only a share of the money that is left, so concurrent calls run out at about the same time. The
//! entry that writes a CDR charges its price and releases its reservation. If a target of that CDR may
//! still answer at the tenant's expense, the reservation is held until its outcome is known.
//!
//! [`Account::limits`] are derived from the document and the rows, also when the table is loaded. New
//! limits therefore write no account, unless they affect its calls, its currency or a reached limit.
//!
//! Invariants:
//!
//! - The balance of a tenant is the sum of its top-ups minus the sum of the prices of its CDRs.
//! - [`Account::reserved`] is the sum of the tenant's reservations in the records of calls.
//! - A reservation grows only by money that is available.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound;

use holdline_model::balance::{
    Account, PAYMENT_REQUIRED, Payer, RENEW_AHEAD_MS, Reservation, SpendLimits,
};
use holdline_model::limit::{LimitReason, LimitRejection};
use holdline_model::{
    Calendar, CallRecord, Cdr, Currency, Millis, Money, Name, Rate, Rejection, limits, mutant,
};

/// How far ahead a call reserves if there is plenty of money. Most calls are shorter, and so need no
/// renewal.
const HORIZON_MS: u64 = 300_000;

/// The calls of a tenant together take one part in this many of the available money at a time.
const SHARES: u64 = 8;

/// The paid time that a call keeps when the limits no longer cover it. The tenant's other calls return
/// what they hold during that time, so no call ends because of money that is about to be released.
const SETTLE_MS: u64 = 1_000;

/// The number of abandoned attempts that any tenant is spared each day.
const DAILY_WAIVERS: u32 = 10;

/// Beyond those, a tenant is spared at most one part in this many of what it has been charged.
const WAIVED_SHARE: u64 = 50;

/// The accounts of all tenants that have limits, top-ups or charges.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Accounts {
    by_tenant: BTreeMap<Name, Account>,
    /// The accounts that are persisted. The others have nothing but limits.
    stored: BTreeSet<Name>,
    /// The accounts whose [`Account::revoked_at`] is set.
    revoked: BTreeSet<Name>,
    /// The accounts that are low, or whose [`Account::reached`] is set.
    short: BTreeSet<Name>,
    /// The accounts that have changed since they were last persisted.
    pub(crate) dirty: BTreeSet<Name>,
    /// The billing days: a copy of those in the settings, which are persisted.
    pub(crate) calendar: Calendar,
}

impl Accounts {
    /// Returns the account of a tenant, unless it has no limits and has never been used.
    #[must_use]
    pub fn get(&self, tenant: &Name) -> Option<&Account> {
        self.by_tenant.get(tenant)
    }

    /// Returns all accounts, ordered by tenant.
    pub fn all(&self) -> impl Iterator<Item = (&Name, &Account)> {
        self.by_tenant.iter()
    }

    /// Returns the accounts after `after` that are low or have reached a limit, without visiting the
    /// others.
    pub fn short_of_money(&self, after: Option<&Name>) -> impl Iterator<Item = (&Name, &Account)> {
        let from = after.cloned().map_or(Bound::Unbounded, Bound::Excluded);
        let short = self.short.range::<Name, _>((from, Bound::Unbounded));
        short.filter_map(|tenant| self.by_tenant.get_key_value(tenant))
    }

    /// Updates [`Self::short`]. Call it after changing an account's balance, limits or `reached`.
    fn index(&mut self, tenant: &Name) {
        if self.get(tenant).is_some_and(|account| account.is_low() || account.reached.is_some()) {
            self.short.insert(tenant.clone());
        } else {
            self.short.remove(tenant);
        }
    }

    /// Returns [`Account::revoked_at`] for each tenant whose calls may have to renew at once.
    #[must_use]
    pub fn revocations(&self) -> BTreeMap<Name, u64> {
        let revoked = self.revoked.iter();
        revoked.filter_map(|tenant| Some((tenant.clone(), self.get(tenant)?.revoked_at))).collect()
    }

    /// Returns the tenants whose accounts have been used.
    pub(crate) fn stored(&self) -> impl Iterator<Item = &Name> {
        self.stored.iter()
    }

    pub(crate) fn is_limited(&self, tenant: &Name) -> bool {
        self.get(tenant).is_some_and(|account| account.limits.is_limited())
    }

    /// Returns the stored form of an account, which has only the currency of its limits. The others can
    /// change without a write, so storing them would make the bytes depend on how entries are batched.
    pub(crate) fn to_store(&self, tenant: &Name) -> Option<Account> {
        let account = self.get(tenant)?;
        let limits = SpendLimits { currency: account.limits.currency, ..SpendLimits::default() };
        Some(Account { limits, ..account.clone() })
    }

    pub(crate) fn restore(&mut self, tenant: Name, account: Account) {
        self.stored.insert(tenant.clone());
        self.revoked.extend((account.revoked_at > 0).then(|| tenant.clone()));
        self.by_tenant.insert(tenant.clone(), account);
        self.index(&tenant);
    }

    fn edit(&mut self, tenant: &Name) -> &mut Account {
        self.dirty.insert(tenant.clone());
        self.stored.insert(tenant.clone());
        self.by_tenant.entry(tenant.clone()).or_default()
    }

    /// Checks that new limits do not change the currency in which a tenant has money.
    pub(crate) fn check_currency(
        &self,
        tenant: &Name,
        new: Option<Currency>,
    ) -> Result<(), Rejection> {
        let Some(account) = self.get(tenant) else { return Ok(()) };
        let has_money = (account.top_ups > 0 || account.limits.credit.is_some())
            && (account.balance() != Money::ZERO || account.reservations > 0);
        match account.limits.currency.zip(new) {
            Some((currency, new)) if currency != new && has_money => {
                Err(Rejection::CurrencyInUse { tenant: tenant.clone(), currency })
            }
            Some(_) | None => Ok(()),
        }
    }

    /// Replaces the limits of a tenant in memory. An account that has been used keeps its currency if
    /// the new limits have none. A tenant that is no longer configured keeps its balance.
    pub(crate) fn derive_limits(&mut self, tenant: &Name, limits: SpendLimits) {
        if limits == SpendLimits::default() && !self.stored.contains(tenant) {
            self.by_tenant.remove(tenant);
            self.short.remove(tenant);
            return;
        }
        let account = self.by_tenant.entry(tenant.clone()).or_default();
        let kept = account.limits.currency.filter(|_| self.stored.contains(tenant));
        account.limits = SpendLimits { currency: limits.currency.or(kept), ..limits };
        self.index(tenant);
    }

    /// Follows a change to the limits of a tenant. Returns whether one of them is now lower.
    pub(crate) fn set_limits(&mut self, tenant: &Name, limits: SpendLimits) -> bool {
        let old = self.get(tenant).map(|account| account.limits).unwrap_or_default();
        self.derive_limits(tenant, limits);
        let Some(account) = self.get(tenant).filter(|account| account.limits != old) else {
            return false;
        };
        let new = account.limits;
        let has_new_currency = new.currency != old.currency && self.stored.contains(tenant);
        if has_new_currency || account.reached.is_some() {
            self.edit(tenant).reached = None;
            self.index(tenant);
        }
        if !new.is_limited() && self.revoked.contains(tenant) {
            self.set_revoked_at(tenant, 0);
        }
        let is_lower = |new: Option<Money>, old: Option<Money>| {
            new.is_some_and(|new| old.is_none_or(|old| new < old))
        };
        is_lower(new.credit, old.credit) || is_lower(new.daily, old.daily)
    }

    /// Revokes the reservations of a tenant by the entry at `index`. 0 removes the revocation.
    pub(crate) fn set_revoked_at(&mut self, tenant: &Name, index: u64) {
        self.edit(tenant).revoked_at = index;
        match index {
            0 => self.revoked.remove(tenant),
            _ => self.revoked.insert(tenant.clone()),
        };
    }

    /// Adds a top-up by the entry at `index`, and returns the account. A correction that leaves less
    /// than is reserved revokes the reservations.
    pub fn top_up(&mut self, tenant: &Name, amount: Money, utc: Millis, index: u64) -> &Account {
        let account = self.edit(tenant);
        account.topped_up += amount;
        account.top_ups = account.top_ups.saturating_add(1);
        if amount > Money::ZERO {
            account.reached.take_if(|(reason, _)| *reason == LimitReason::Balance);
        } else if account.reservations > 0
            && account.available(utc).is_some_and(|(left, _)| left < Money::ZERO)
        {
            self.set_revoked_at(tenant, index);
        }
        self.index(tenant);
        self.edit(tenant)
    }

    /// Returns the limit that does not cover the minimum charge of a new call.
    #[must_use]
    pub fn shortage(&self, tenant: &Name, rate: &Rate, utc: Millis) -> Option<LimitReason> {
        self.shortage_besides(tenant, rate, Money::ZERO, utc)
    }

    fn shortage_besides(
        &self,
        tenant: &Name,
        rate: &Rate,
        besides: Money,
        utc: Millis,
    ) -> Option<LimitReason> {
        let (left, shortage) = self.get(tenant)?.available(utc)?;
        (rate.charge(1) + besides > left && !rate.is_free()).then_some(shortage)
    }

    /// Returns the rejection of a new call or party whose tenant cannot pay the minimum charge.
    pub fn rejects(&mut self, tenant: &Name, rate: &Rate, utc: Millis) -> Option<LimitRejection> {
        self.rejects_besides(tenant, rate, Money::ZERO, utc)
    }

    /// Like [`Self::rejects`], if the same call is about to reserve `besides` as well.
    pub(crate) fn rejects_besides(
        &mut self,
        tenant: &Name,
        rate: &Rate,
        besides: Money,
        utc: Millis,
    ) -> Option<LimitRejection> {
        let shortage = self.shortage_besides(tenant, rate, besides, utc)?;
        let day_end = self.day_end(tenant, utc);
        self.edit(tenant).reached = Some((shortage, day_end));
        self.index(tenant);
        let class = shortage.as_str().into();
        Some(LimitRejection { class, shortage, status: PAYMENT_REQUIRED, retry_after_ms: 0 })
    }

    /// Brings the reservations of a call up to date after a change at `at`, in the entry at `index`:
    /// reserves for new payers, and extends at the answer. `renews` extends or shortens all that are
    /// answered.
    pub fn follow(&mut self, record: &mut CallRecord, at: Millis, index: u64, renews: bool) {
        let utc = record.admission.utc_offset.to_utc(at);
        let mut reservations = Vec::new();
        for payer in record.payers() {
            let held = record.reservation(payer.party);
            let is_current = |reservation: &&Reservation| match payer.final_ms {
                Some(ms) => {
                    reservation.until.is_none() && reservation.amount == payer.rate.charge(ms)
                }
                None => payer.answered_at.is_none() || (reservation.until.is_some() && !renews),
            };
            if let Some(held) = held.filter(is_current) {
                reservations.push(held.clone());
            } else if held.is_some() || self.is_limited(payer.tenant) {
                let day_end = self.day_end(payer.tenant, utc);
                let account = self.edit(payer.tenant);
                reservations.extend(reserve(account, &payer, held, at, utc, day_end));
                self.index(payer.tenant);
            }
        }
        if renews || (record.funds.is_none() && !reservations.is_empty()) {
            record.funds.get_or_insert_default().checked_at = index;
        }
        if let Some(funds) = &mut record.funds {
            funds.reservations = reservations;
        }
        self.follow_warning(record, at, utc);
    }

    /// Decides whether and when to warn the caller, from an estimate of when its money runs out. The
    /// tenant's calls are assumed to get equal shares of what is left.
    fn follow_warning(&self, record: &mut CallRecord, at: Millis, utc: Millis) {
        let Some(&(_, ahead)) = record.sounds().and_then(|sounds| sounds.low_balance.as_ref())
        else {
            return;
        };
        let ahead_ms = Millis::from(ahead).0;
        let tenant = &record.admission.tenant;
        let Some(account) = self.get(tenant) else { return };
        let times = record.payers().filter(|payer| payer.tenant == tenant).filter_map(|payer| {
            let held = record.reservation(payer.party).filter(|held| held.until.is_some())?;
            let (left, _) = account.available(utc)?;
            let share = left.max(Money::ZERO).scaled(1, u64::from(account.reservations.max(1)));
            // Beyond this, the next renewal comes before the warning.
            let most_ms = held.paid_ms.saturating_add(ahead_ms).saturating_add(SETTLE_MS);
            let lasts_ms = affordable_ms(payer.rate, held.amount + share, most_ms);
            let warn_ms = Some(lasts_ms).filter(|ms| *ms < most_ms)?.saturating_sub(ahead_ms);
            Some(payer.answered_at?.plus_ms(warn_ms))
        });
        let warn_at = times.min();
        if let Some(funds) = &mut record.funds {
            funds.warning.get_or_insert_default().follow(at, warn_at, account.top_ups);
        }
    }

    /// Returns when the money ran out for a call that ends at `at`, if it is only slightly late. The
    /// delay of a commit or a takeover is the cluster's, and is not billed. An outage is.
    #[must_use]
    pub fn ran_out_at(&self, record: &CallRecord, at: Millis) -> Option<Millis> {
        let utc = record.admission.utc_offset.to_utc(at);
        let ends = record.payers().filter_map(|payer| {
            let held =
                record.reservation(payer.party).filter(|reservation| reservation.paid_ms > 0)?;
            let until =
                held.until.filter(|until| (1..=limits::OUTAGE_MS).contains(&at.since(*until)))?;
            let (left, _) = self.get(payer.tenant)?.available(utc)?;
            let missing = payer.rate.charge(at.since(payer.answered_at?)) - held.amount;
            (missing > left).then_some(until)
        });
        ends.min()
    }

    /// Releases those of a call's earlier [`CallRecord::holds`] whose targets are now settled.
    pub fn release_holds(&mut self, record: &mut CallRecord, holds: &[(Name, Reservation)]) {
        for (tenant, held) in holds {
            if !record.is_unsettled(held.party) {
                release(self.edit(tenant), Some(held));
                if let Some(funds) = &mut record.funds {
                    funds.reservations.retain(|other| other.party != held.party);
                }
            }
        }
    }

    /// Returns whether the price of an abandoned attempt is waived, and counts it if so. An honest
    /// caller abandons a tiny part of its calls, but a hostile one can pretend to at every failover.
    pub fn waive(&mut self, cdr: &Cdr) -> bool {
        let price = cdr.rating.price.unwrap_or_default();
        if price == Money::ZERO {
            return true;
        }
        let day = self.day_end(&cdr.tenant, cdr.ended_at);
        let account = self.edit(&cdr.tenant);
        let today = if account.waivers.0 == day { account.waivers.1 } else { 0 };
        let is_waived = today < DAILY_WAIVERS
            || account.waived + price <= account.charged.scaled(1, WAIVED_SHARE);
        if is_waived {
            account.waived += price;
            account.waivers = (day, today.saturating_add(1));
        }
        is_waived
    }

    /// Charges the price of a CDR, and releases its reservation. Records in the CDR what the limits did
    /// not cover.
    pub fn charge(&mut self, cdr: &mut Cdr, held: Option<&Reservation>) {
        let price = cdr.rating.price.unwrap_or_default();
        if price == Money::ZERO && held.is_none() {
            return;
        }
        let utc = cdr.ended_at;
        let day_end = self.day_end(&cdr.tenant, utc);
        let account = self.edit(&cdr.tenant);
        if let Some((left, _)) = account.available(utc) {
            let covered =
                held.map_or(Money::ZERO, |reservation| reservation.amount) + left.max(Money::ZERO);
            cdr.rating.overrun = (price - covered).max(Money::ZERO);
        }
        release(account, held);
        account.charged += price;
        account.overrun += cdr.rating.overrun;
        account.spend = (day_end, account.spent_on(utc) + price);
        self.index(&cdr.tenant);
    }

    fn day_end(&self, tenant: &Name, utc: Millis) -> Millis {
        match self.get(tenant) {
            Some(account) => account.day_end(&self.calendar, utc),
            None => self.calendar.next_midnight(utc),
        }
    }
}

fn release(account: &mut Account, held: Option<&Reservation>) {
    let Some(held) = held else { return };
    debug_assert!(account.reservations > 0 && account.reserved >= held.amount, "{account:?}");
    account.reserved -= held.amount;
    account.reservations = account.reservations.saturating_sub(1);
}

/// Replaces the reservation that a payer holds. Returns `None` if the tenant no longer has limits.
fn reserve(
    account: &mut Account,
    payer: &Payer<'_>,
    held: Option<&Reservation>,
    at: Millis,
    utc: Millis,
    day_end: Millis,
) -> Option<Reservation> {
    release(account, held);
    let (mut left, reason) = account.available(utc)?;
    if mutant::is("reservations-not-shared") {
        left += account.reserved;
    }
    account.reservations = account.reservations.saturating_add(1);
    let rate = payer.rate;
    let party = payer.party;
    if let Some(paid_ms) = payer.final_ms {
        // The price is known, and is held until the end of the call writes its CDR.
        let amount = rate
            .charge(paid_ms)
            .min(left.max(held.map_or(Money::ZERO, |reservation| reservation.amount)));
        account.reserved += amount;
        return Some(Reservation { party, amount, paid_ms, until: None, exhausted: None });
    }
    let (needed_ms, wanted_ms) = payer.answered_at.map_or((1, 1), |answered| {
        let elapsed_ms = at.since(answered);
        (elapsed_ms.saturating_add(RENEW_AHEAD_MS + 1), elapsed_ms.saturating_add(HORIZON_MS))
    });
    let spare = (left - rate.charge(needed_ms)).max(Money::ZERO);
    let share = spare.scaled(1, SHARES * u64::from(account.reservations));
    let budget = left.min(rate.charge(needed_ms) + share);
    let kept_ms =
        held.map_or(0, |reservation| reservation.paid_ms.min(needed_ms.saturating_add(SETTLE_MS)));
    let paid_ms = affordable_ms(rate, budget, wanted_ms).max(kept_ms);
    let paid_ms = rate.billed_seconds(paid_ms).saturating_mul(1_000);
    let exhausted = (paid_ms < needed_ms && payer.answered_at.is_some()).then_some(reason);
    if exhausted.is_some() {
        account.reached = Some((reason, day_end));
        account.calls_exhausted = account.calls_exhausted.saturating_add(1);
    } else if held.is_none() {
        account.reached = None;
    }
    let amount = rate.charge(paid_ms);
    account.reserved += amount;
    let until = payer.answered_at.map(|answered| answered.plus_ms(paid_ms));
    Some(Reservation { party, amount, paid_ms, until, exhausted })
}

/// Returns the longest duration up to `most_ms` that costs at most `budget`.
fn affordable_ms(rate: &Rate, budget: Money, most_ms: u64) -> u64 {
    if rate.charge(most_ms) <= budget {
        return most_ms;
    }
    let mut affordable_s = 0;
    let mut too_long_s = most_ms.div_ceil(1_000);
    while too_long_s - affordable_s > 1 {
        let middle_s = affordable_s.midpoint(too_long_s);
        match rate.charge(middle_s * 1_000) <= budget {
            true => affordable_s = middle_s,
            false => too_long_s = middle_s,
        }
    }
    affordable_s * 1_000
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_change_that_writes_no_account_leaves_its_stored_form_as_it_is() {
        let tenant = Name::from("a");
        let limits = |credit| SpendLimits { credit: Some(Money(credit)), ..SpendLimits::default() };
        let mut accounts = Accounts::default();
        accounts.set_limits(&tenant, limits(1));
        accounts.top_up(&tenant, Money(5), Millis(0), 1);
        let written = accounts.to_store(&tenant);
        accounts.dirty.clear();
        accounts.set_limits(&tenant, limits(2));
        assert!(accounts.dirty.is_empty());
        assert_eq!(accounts.to_store(&tenant), written);
    }

    #[test]
    fn the_accounts_that_are_short_of_money_follow_limits_and_top_ups() {
        let short = |accounts: &Accounts, after: Option<&Name>| -> Vec<String> {
            accounts.short_of_money(after).map(|(tenant, _)| tenant.to_string()).collect()
        };
        let tenants = ["a", "b", "c"].map(Name::from);
        let credit = Some(Money::ZERO);
        let limits = SpendLimits { credit, low_balance: Some(Money(5)), ..SpendLimits::default() };
        let mut accounts = Accounts::default();
        for tenant in &tenants {
            accounts.set_limits(tenant, limits);
        }
        accounts.top_up(&tenants[1], Money(5), Millis(0), 1);
        assert_eq!(short(&accounts, None), ["a", "c"]);
        assert_eq!(short(&accounts, Some(&tenants[0])), ["c"]);
        accounts.set_limits(&tenants[0], SpendLimits::default());
        accounts.top_up(&tenants[1], Money(-1), Millis(0), 2);
        assert_eq!(short(&accounts, None), ["b", "c"]);
    }
}
