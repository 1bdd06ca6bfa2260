//! The balance of a tenant, and its top-ups. Amounts are exact decimals in strings.

use holdline_model::balance::{Account, LedgerEntry};
use holdline_model::{Millis, Money};
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use crate::endpoint::declare;
use crate::page::{PageView, PagingQuery};
use crate::time::{self, Timestamp};

declare! {
    get_balance(name: &str) -> BalanceView: GET "/v1/tenants/{name}/balance", ANY, OwnTenant, Never;
    list_top_ups(name: &str) ?PagingQuery -> PageView<TopUpView>:
        GET "/v1/tenants/{name}/top-ups", RECORDS, OwnTenant, Never;
    top_up(name: &str) +TopUpBody -> TopUpView:
        POST "/v1/tenants/{name}/top-ups", OPERATOR, AllTenants, Change;
}

/// The money of a tenant, across the cluster.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct BalanceView {
    /// The tenant's name.
    pub tenant: String,
    /// The currency of all amounts; `null` if the configuration names none.
    pub currency: Option<String>,
    /// `topped_up` minus `charged`. Active calls are not yet included.
    pub balance: String,
    /// The sum of all top-ups.
    pub topped_up: String,
    /// The sum of the prices of all CDRs, including those that have been purged.
    pub charged: String,
    /// The part of `charged` that the limits did not cover, such as talk time during an outage.
    pub overrun: String,
    /// The sum of the prices of the calls that ended since midnight UTC.
    pub spent_today: String,
    /// What active calls have reserved.
    pub reserved: String,
    /// The number of calls that have a reservation.
    pub reserving_calls: u32,
    /// What can still be reserved under both limits; `null` if there is no limit.
    pub available: Option<String>,
    /// Whether the credit limit is zero.
    pub prepaid: bool,
    /// How far the balance may fall below zero; `null` if there is no limit.
    pub credit_limit: Option<String>,
    /// The maximum spend per UTC day; `null` if there is none.
    pub daily_limit: Option<String>,
    /// The threshold of the alarm `balance_low`; `null` if there is none.
    pub low_balance: Option<String>,
    /// `balance` or `daily_limit` if that limit has rejected or ended a call, and no call has been
    /// admitted since.
    pub limit_reached: Option<String>,
}

/// A payment into the account of a tenant.
#[derive(Clone, Debug, Default, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct TopUpBody {
    /// The amount, such as `"50.00"`. A negative amount is a correction or a refund.
    pub amount: String,
    /// Identifies the payment, in 1 to 255 bytes. Repeating a request with the same key has no
    /// further effect. The default is the `Idempotency-Key` header; one of the two is required.
    #[serde(default)]
    pub key: Option<String>,
    /// A note for operators, at most 255 bytes. The tenant does not see it.
    #[serde(default)]
    pub note: String,
}

/// A top-up that has taken effect.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct TopUpView {
    /// Counts the tenant's top-ups from 1.
    pub number: u64,
    /// When it was made.
    pub at: Timestamp,
    /// Its idempotency key.
    pub key: String,
    /// The amount that was added.
    pub amount: String,
    /// The balance right after it.
    pub balance: String,
    /// The token that made it; empty for a tenant's token.
    pub actor: String,
    /// The operator's note; empty for a tenant's token.
    pub note: String,
}

impl BalanceView {
    /// Returns the view of an account at the date `utc`.
    #[must_use]
    pub fn new(tenant: &str, account: &Account, utc: Millis) -> Self {
        let (limits, text) = (account.limits, |amount: Money| amount.to_string());
        Self {
            tenant: tenant.to_owned(),
            currency: limits.currency.map(|it| it.to_string()),
            balance: text(account.balance()),
            topped_up: text(account.topped_up),
            charged: text(account.charged),
            overrun: text(account.overrun),
            spent_today: text(account.spent_on(utc)),
            reserved: text(account.reserved),
            reserving_calls: account.reservations,
            available: account.available(utc).map(|(left, _)| text(left.max(Money::ZERO))),
            prepaid: limits.credit == Some(Money::ZERO),
            credit_limit: limits.credit.map(text),
            daily_limit: limits.daily.map(text),
            low_balance: limits.low_balance.map(text),
            limit_reached: account.reached_limit(utc).map(|it| it.as_str().to_owned()),
        }
    }
}

impl From<LedgerEntry> for TopUpView {
    fn from(LedgerEntry { number, top_up, balance, .. }: LedgerEntry) -> Self {
        Self {
            number,
            at: time::format(top_up.at),
            key: top_up.key,
            amount: top_up.amount.to_string(),
            balance: balance.to_string(),
            actor: top_up.actor,
            note: top_up.note,
        }
    }
}
