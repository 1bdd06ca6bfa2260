//! The money of a tenant: its account and its top-ups.
//!
//! Only apply changes these records, so all nodes share one balance. `raft/limit` has the rules.

use serde::{Deserialize, Serialize};
use sha2::{Digest as _, Sha256};

use crate::limit::LimitReason;
use crate::{Calendar, Currency, Keyed, Keyspace, Millis, Money, Name};

/// The SIP status of a call that is rejected or ended for lack of money.
pub const PAYMENT_REQUIRED: u16 = 402;

/// The length of a day on which the clocks go forward by two hours, which is the shortest.
const SHORTEST_DAY_MS: u64 = 22 * 3_600_000;

/// No billing day is longer, even after a change of the time zone.
const LONGEST_DAY_MS: u64 = 48 * 3_600_000;

/// What the configuration says about the money of a tenant.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct SpendLimits {
    /// The currency of all amounts.
    pub currency: Option<Currency>,
    /// How far the balance may fall below zero. It is zero for a prepaid tenant.
    pub credit: Option<Money>,
    /// The maximum spend per billing day.
    pub daily: Option<Money>,
    /// The alarm threshold for the balance plus the credit limit.
    pub low_balance: Option<Money>,
}

/// The totals of a tenant.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Account {
    /// The limits that the document or the tenant's row sets. Of a stored account, only the currency
    /// is current.
    pub limits: SpendLimits,
    /// The sum of all top-ups.
    pub topped_up: Money,
    /// The number of top-ups.
    pub top_ups: u64,
    /// The sum of the prices of all CDRs.
    pub charged: Money,
    /// The part of `charged` that the limits did not cover.
    pub overrun: Money,
    /// The sum of the reservations of active calls.
    pub reserved: Money,
    /// The number of those reservations.
    pub reservations: u32,
    /// The number of calls that have been ended for lack of money.
    pub calls_exhausted: u64,
    /// The end of the latest billing day with a charge, and the sum of its charges.
    pub spend: (Millis, Money),
    /// The limit that last rejected or ended a call, and the end of that day. New money, new limits
    /// and the next admitted call clear it.
    pub reached: Option<(LimitReason, Millis)>,
    /// The log index at which the reservations last became invalid, because the limits no longer
    /// covered them. 0 if that has not happened.
    pub revoked_at: u64,
    /// The sum of the prices that were waived for abandoned attempts.
    pub waived: Money,
    /// The end of the latest billing day with such a waiver, and the number of its waivers.
    pub waivers: (Millis, u32),
}

/// A payment into an account, or a correction if the amount is negative.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct TopUp {
    /// The tenant whose account it changes.
    pub tenant: Name,
    /// Identifies the top-up among those of the tenant. A second one with this key has no effect.
    pub key: String,
    /// The amount to add.
    pub amount: Money,
    /// Free text.
    pub note: String,
    /// The name of the API token that made it.
    pub actor: String,
    /// The proposer's time, in UTC.
    pub at: Millis,
}

/// A top-up that has taken effect.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LedgerEntry {
    /// Counts the tenant's top-ups from 1.
    pub number: u64,
    /// The top-up as it was first proposed.
    pub top_up: TopUp,
    /// The balance after it.
    pub balance: Money,
    /// The log index at which it took effect.
    pub index: u64,
}

/// The [`LedgerEntry::number`] of the top-up with a key.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct TopUpNumber(pub u64);

impl SpendLimits {
    /// Returns whether calls must reserve money.
    #[must_use]
    pub const fn is_limited(&self) -> bool {
        self.credit.is_some() || self.daily.is_some()
    }
}

impl Account {
    /// Returns whether the balance plus the credit limit is below [`SpendLimits::low_balance`].
    #[must_use]
    pub fn is_low(&self) -> bool {
        let limits = self.limits.low_balance.zip(self.limits.credit);
        limits.is_some_and(|(threshold, credit)| self.balance() + credit < threshold)
    }

    /// Returns the top-ups minus the charges.
    #[must_use]
    pub fn balance(&self) -> Money {
        self.topped_up - self.charged
    }

    /// Returns the end of the day to which a charge at `utc` counts.
    ///
    /// A change of the time zone never grants an additional daily limit: the running day keeps its
    /// end, and the next one is lengthened if it would be shorter than a day.
    #[must_use]
    pub fn day_end(&self, calendar: &Calendar, utc: Millis) -> Millis {
        let last = self.spend.0;
        if is_running(last, utc) {
            return last;
        }
        let has_ended = last > Millis(0) && last <= utc;
        let earliest = if has_ended { last.plus_ms(SHORTEST_DAY_MS - 1) } else { utc };
        calendar.next_midnight(utc.max(earliest))
    }

    /// Returns the sum of the prices of the calls that ended on the day of `utc`.
    #[must_use]
    pub fn spent_on(&self, utc: Millis) -> Money {
        if is_running(self.spend.0, utc) { self.spend.1 } else { Money::ZERO }
    }

    /// Returns what can still be reserved, and the limit that determines it. `None` means unlimited.
    #[must_use]
    pub fn available(&self, utc: Millis) -> Option<(Money, LimitReason)> {
        let SpendLimits { credit, daily, .. } = self.limits;
        let of_balance = credit.map(|credit| (self.balance() + credit, LimitReason::Balance));
        let of_day = daily.map(|daily| (daily - self.spent_on(utc), LimitReason::DailyLimit));
        let (left, reason) =
            of_balance.into_iter().chain(of_day).min_by_key(|allowance| allowance.0)?;
        Some((left - self.reserved, reason))
    }

    /// Returns the limit that has rejected or ended a call, unless there has been money since.
    #[must_use]
    pub fn reached_limit(&self, utc: Millis) -> Option<LimitReason> {
        let (reason, day_end) = self.reached?;
        (reason != LimitReason::DailyLimit || is_running(day_end, utc)).then_some(reason)
    }
}

/// Returns whether `utc` counts to the day that ends at `day_end`. The clocks of the nodes differ
/// slightly, so a day that has begun is not left for the one before. A larger step is a corrected
/// clock.
const fn is_running(day_end: Millis, utc: Millis) -> bool {
    matches!(day_end.since(utc), 1..=LONGEST_DAY_MS)
}

impl TopUp {
    /// The maximum length of a key and of a note, in bytes.
    pub const MAX_TEXT_BYTES: usize = 255;

    /// The number of top-ups that are kept for each tenant. The key of an older one is forgotten.
    pub const MAX_KEPT: u64 = 100_000;
}

impl LedgerEntry {
    /// Returns the storage key. The entries of a tenant are adjacent, and the newest is first.
    #[must_use]
    pub fn key(tenant: &str, number: u64) -> Vec<u8> {
        [tenant.as_bytes(), &[0], &(!number).to_be_bytes()].concat()
    }
}

impl Keyed for LedgerEntry {
    const KEYSPACE: Keyspace = Keyspace::Ledger;
}

impl TopUpNumber {
    /// Returns the storage key. It is a hash, because a client's key may be personal data.
    #[must_use]
    pub fn key(top_up: &TopUp) -> [u8; 32] {
        Sha256::digest([top_up.tenant.as_bytes(), &[0], top_up.key.as_bytes()].concat()).into()
    }
}

impl Keyed for TopUpNumber {
    const KEYSPACE: Keyspace = Keyspace::TopUpKeys;
}
