//! The balance of a tenant, and its top-ups. Amounts are exact decimals in strings.

use holdline_derive::{View, endpoints};
use holdline_model::balance::{Account, LedgerEntry};
use holdline_model::limit::LimitReason;
use holdline_model::{Currency, Millis, Money, Name};
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use super::TENANT_NAME;
use crate::operation::{LOG_INDEX, RequestBody, status};
use crate::page::{PageView, PagingQuery};
use crate::route::Reply;
use crate::schema;
use crate::table::Cell;
use crate::time::{self, Timestamp};

endpoints! {
    handler: BalanceApi,
    tag: "limits",

    /// Show a tenant's balance, spend and reservations
    fn get_balance(#[path(TENANT_NAME)] name: String) -> BalanceView {
        route: GET "/v1/tenants/{name}/balance",
        roles: ANY,
        scope: OwnTenant,
        audit: Never,
        responses: [status(200, "The balance")],
        problems: [NotFound],
        command: "tenant balance",
    }

    /// List a tenant's top-ups, newest first
    fn list_top_ups(#[path(TENANT_NAME)] name: String, query: PagingQuery) -> PageView<TopUpView> {
        route: GET "/v1/tenants/{name}/top-ups",
        roles: RECORDS,
        scope: OwnTenant,
        audit: Never,
        responses: [status(200, "One page of top-ups")],
        problems: [NotFound],
        command: "tenant top-ups",
    }

    /// Add money to a tenant's balance, at most once per key
    ///
    /// The key is checked in the same log entry that changes the balance. A request can therefore be repeated at any node, with any token and at any time.
    fn top_up(#[path(TENANT_NAME)] name: String, body: TopUpBody) -> Reply<TopUpView> {
        route: POST "/v1/tenants/{name}/top-ups",
        roles: OPERATOR,
        audit: Change,
        body: RequestBody::json(
            r#"{"amount": "50.00", "key": "invoice-1017"}"#,
            TopUpBody::NEXT_STEP,
        ),
        responses: [
            status(201, "The top-up").headers(&[LOG_INDEX]),
            status(200, "The earlier top-up with this key; nothing was added").headers(&[LOG_INDEX]),
        ],
        problems: [NotFound, ChangeRejected, KeyReused],
    }
}

/// The money of a tenant, across the cluster.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema, View)]
pub struct BalanceView {
    #[view(tenant)]
    #[schema(value_type = schema::Name)]
    pub tenant: Name,
    /// The currency of all amounts; `null` if the configuration names none.
    #[view(tenant)]
    #[schema(value_type = Option<schema::Currency>)]
    pub currency: Option<Currency>,
    /// `topped_up` minus `charged`. Active calls are not yet included.
    #[view(tenant, detail = "Balance", cell = Self::balance_with_terms)]
    #[schema(value_type = schema::Money)]
    pub balance: Money,
    /// The sum of all top-ups.
    #[view(tenant, detail = "Topped up")]
    #[schema(value_type = schema::Money)]
    pub topped_up: Money,
    /// The sum of the prices of all CDRs, including those that have been purged.
    #[view(tenant, detail = "Charged")]
    #[schema(value_type = schema::Money)]
    pub charged: Money,
    /// The part of `charged` that the limits did not cover, such as talk time during an outage.
    #[view(tenant, detail = "Overrun")]
    #[schema(value_type = schema::Money)]
    pub overrun: Money,
    /// The sum of the prices of the calls that ended on the current billing day.
    #[view(tenant, detail = "Spent today")]
    #[schema(value_type = schema::Money)]
    pub spent_today: Money,
    /// What active calls have reserved.
    #[view(tenant, detail = "Reserved")]
    #[schema(value_type = schema::Money)]
    pub reserved: Money,
    /// The number of calls that have a reservation.
    #[view(tenant, detail = "Reserving calls")]
    pub reserving_calls: u32,
    /// What can still be reserved under both limits; `null` if there is no limit.
    #[view(tenant, detail = "Available")]
    #[schema(value_type = Option<schema::Money>)]
    pub available: Option<Money>,
    /// Whether the credit limit is zero.
    #[view(tenant)]
    pub prepaid: bool,
    /// How far the balance may fall below zero; `null` if there is no limit.
    #[view(tenant, detail = "Credit limit")]
    #[schema(value_type = Option<schema::Money>)]
    pub credit_limit: Option<Money>,
    /// The maximum spend per billing day; `null` if there is none.
    #[view(tenant, detail = "Daily limit")]
    #[schema(value_type = Option<schema::Money>)]
    pub daily_limit: Option<Money>,
    /// The threshold of the alert `balance_low`; `null` if there is none.
    #[view(tenant, detail = "Low balance")]
    #[schema(value_type = Option<schema::Money>)]
    pub low_balance: Option<Money>,
    /// `balance` or `daily_limit` if that limit has rejected or ended a call, and no call has been
    /// admitted since.
    #[view(tenant, detail = "Blocked", cell = Self::blocked)]
    pub limit_reached: Option<SpendLimit>,
}

/// A limit on what a tenant spends.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema, View)]
#[serde(rename_all = "snake_case")]
pub enum SpendLimit {
    Balance,
    DailyLimit,
}

/// A payment into the account of a tenant.
#[derive(Clone, Debug, Default, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct TopUpBody {
    /// The amount, such as `"50.00"`. A negative amount is a correction or a refund.
    #[schema(value_type = schema::Money)]
    pub amount: Money,
    /// Identifies the payment, in 1 to 255 bytes. Repeating a request with the same key has no
    /// further effect. The default is the `Idempotency-Key` header; one of the two is required.
    #[serde(default)]
    pub key: Option<String>,
    /// A note for operators, at most 255 bytes. The tenant does not see it.
    #[serde(default)]
    pub note: String,
}

/// A top-up that has taken effect.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema, View)]
pub struct TopUpView {
    /// Counts the tenant's top-ups from 1.
    #[view(tenant, column = "Number", cell = Self::number)]
    pub number: u64,
    #[view(tenant, column = "Time")]
    pub at: Timestamp,
    /// The amount that was added.
    #[view(tenant, column = "Amount")]
    #[schema(value_type = schema::Money)]
    pub amount: Money,
    /// The balance right after it.
    #[view(tenant, column = "Balance after")]
    #[schema(value_type = schema::Money)]
    pub balance: Money,
    /// Its idempotency key.
    #[view(tenant, column = "Key")]
    pub key: String,
    /// The token that made it; empty for a tenant's token.
    #[view(column = "By")]
    #[schema(value_type = schema::Name)]
    pub actor: Name,
    /// The operator's note; empty for a tenant's token.
    #[view(column = "Note")]
    pub note: String,
}

impl BalanceView {
    /// Returns the view of an account at the date `utc`.
    #[must_use]
    pub fn new(tenant: Name, account: &Account, utc: Millis) -> Self {
        let limits = account.limits;
        Self {
            tenant,
            currency: limits.currency,
            balance: account.balance(),
            topped_up: account.topped_up,
            charged: account.charged,
            overrun: account.overrun,
            spent_today: account.spent_on(utc),
            reserved: account.reserved,
            reserving_calls: account.reservations,
            available: account.available(utc).map(|(left, _)| left.max(Money::ZERO)),
            prepaid: limits.credit == Some(Money::ZERO),
            credit_limit: limits.credit,
            daily_limit: limits.daily,
            low_balance: limits.low_balance,
            limit_reached: account.reached_limit(utc).map(|reason| match reason {
                LimitReason::DailyLimit => SpendLimit::DailyLimit,
                _ => SpendLimit::Balance,
            }),
        }
    }

    /// Returns the limit that stops the tenant's paid calls, even if it has not yet rejected one.
    #[must_use]
    pub fn blocking_limit(&self) -> Option<SpendLimit> {
        // A tenant without a currency is not charged.
        let is_spent = self.currency.is_some()
            && self.credit_limit.is_some_and(|credit| self.balance + credit <= Money::ZERO);
        self.limit_reached.or_else(|| is_spent.then_some(SpendLimit::Balance))
    }

    fn balance_with_terms(&self) -> String {
        let terms = if self.prepaid { " (prepaid)" } else { "" };
        format!("{}{terms}", Cell::Money(self.balance, self.currency))
    }

    fn blocked(&self) -> Option<&'static str> {
        self.blocking_limit().map(SpendLimit::effect)
    }
}

impl SpendLimit {
    /// Describes a tenant that has reached this limit.
    #[must_use]
    pub const fn effect(self) -> &'static str {
        match self {
            Self::Balance => "balance used up",
            Self::DailyLimit => "daily limit reached",
        }
    }
}

impl TopUpBody {
    /// The next step of every problem about an invalid top-up.
    pub const NEXT_STEP: &str = r#"send, for example, {"amount": "50.00", "key": "invoice-1017"}"#;
}

impl TopUpView {
    fn number(&self) -> Cell {
        Cell::Number(self.number.to_string())
    }
}

impl From<LedgerEntry> for TopUpView {
    fn from(LedgerEntry { number, top_up, balance, .. }: LedgerEntry) -> Self {
        Self {
            number,
            at: time::format(top_up.at),
            amount: top_up.amount,
            balance,
            key: top_up.key,
            actor: top_up.actor.into(),
            note: top_up.note,
        }
    }
}
