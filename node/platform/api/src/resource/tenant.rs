//! Tenants with their usage, their changes in bulk, and the credentials of their programmable calls.
//! The configuration of one tenant is changed like that of other resources (`config_resource.rs`).

use axum::body::Body;
use holdline_derive::{TenantQuery, View, endpoints};
use holdline_model::{Aor, Money, Name};
use serde::{Deserialize, Serialize};
use utoipa::{IntoParams, ToSchema};

use super::{BalanceView, Placement, SuspensionView, TENANT_NAME, YesQuery};
use crate::endpoint::Raw;
use crate::operation::{ETAG, RequestBody, status};
use crate::page::PageView;
use crate::route::Reply;
use crate::schema;
use crate::table::{Cell, ToCell as _, Tone};

/// The maximum size of a file of tenants.
pub const MAX_TENANT_FILE_BYTES: usize = 128 << 20;

endpoints! {
    handler: TenantApi,
    tag: "tenants",

    /// List tenants by name, with their state, limits and usage
    fn list_tenants(query: TenantListQuery) -> PageView<TenantView> {
        route: GET "/v1/tenants",
        roles: ANY,
        scope: OwnTenant,
        audit: Never,
        responses: [status(200, "A page")],
        command: "tenant list",
    }

    /// Import a file of tenants as rows, all or none; tenants that it does not name stay as they are
    fn import_tenants(query: TenantImportQuery, file: Body) -> TenantsChangedView {
        route: PATCH "/v1/tenants",
        roles: ADMIN,
        audit: Change,
        body: RequestBody::csv("name,channels\ninitech,30\n")
            .description("CSV, or TOML as `application/toml` (docs/how-to/manage-many-customers.md)"),
        responses: [status(200, "The changes")],
        problems: [AlreadyExists, AnyConfigChange],
    }

    /// Download the tenants' rows as a file that can be imported again
    ///
    /// Secrets appear as `<unchanged>`. Tenants that are managed in the configuration document are not included.
    fn export_tenants(query: TenantExportQuery) -> Reply<Raw> {
        route: GET "/v1/tenant-export",
        roles: OPERATOR,
        audit: Read,
        responses: [
            status(200, "One revision of the rows").content(&[("application/toml", schema::text)]),
        ],
        problems: [NotFound],
    }

    /// Remove the rows of several tenants, all or none
    fn remove_tenants(query: TenantRemovalQuery, body: TenantNamesBody) -> TenantsChangedView {
        route: POST "/v1/tenant-removals",
        roles: ADMIN,
        audit: Change,
        body: RequestBody::json(
            r#"{"names": ["globex"]}"#,
            r#"send, for example, {"names": ["acme", "globex"]}"#,
        ),
        responses: [status(200, "The changes")],
        problems: [NotFound, AnyConfigChange],
    }

    /// Show a tenant's trunks, users, numbers, limits, usage and spend
    fn get_tenant(#[path(TENANT_NAME)] name: String) -> Reply<TenantDetailView> {
        route: GET "/v1/tenants/{name}",
        roles: ANY,
        scope: OwnTenant,
        audit: Never,
        responses: [status(200, "The tenant").headers(&[ETAG])],
        problems: [NotFound],
    }

    /// Show a tenant's auth token, which is created on first use
    fn get_auth_token(#[path(TENANT_NAME)] name: String) -> Reply<AuthTokenView> {
        route: GET "/v1/tenants/{name}/auth-token",
        roles: ADMIN,
        scope: OwnTenant,
        audit: Read,
        responses: [status(200, "The credentials")],
        problems: [NotFound],
    }

    /// Replace a tenant's auth token; the previous one stops working at once
    fn rotate_auth_token(
        #[path(TENANT_NAME)] name: String,
        query: YesQuery,
    ) -> Reply<AuthTokenView> {
        route: POST "/v1/tenants/{name}/auth-token",
        roles: ADMIN,
        scope: OwnTenant,
        audit: Change,
        responses: [status(200, "The new credentials")],
        problems: [NotFound, ConfirmationRequired],
    }
}

/// A tenant with its limits and its current usage.
#[derive(Clone, Debug, Default, Serialize, Deserialize, ToSchema, View)]
pub struct TenantView {
    #[view(tenant, column = "Tenant")]
    #[schema(value_type = schema::Name)]
    pub name: Name,
    #[view(tenant, column = "State", cell = Self::health)]
    pub state: TenantState,
    /// The profile that provides the keys which the tenant does not set; `null` if it has none.
    #[view(column = "Profile")]
    #[schema(value_type = Option<schema::Name>)]
    pub profile: Option<Name>,
    /// `row`, or `document` if the tenant is managed in the configuration document.
    #[view(tenant, detail = "Stored in")]
    pub stored_in: Placement,
    /// The version of its row, or of the document, for `version` and `If-Match`.
    #[view(tenant)]
    pub version: u64,
    /// Whether a row of the same name is stored, which the document overrides.
    pub has_overridden_row: bool,
    /// Why the responding node cannot use the tenant's row, if it cannot.
    pub error: Option<String>,
    /// The suspension, if the tenant is suspended.
    #[view(tenant)]
    pub suspension: Option<SuspensionView>,
    /// The number of the tenant's users that are suspended individually.
    #[view(tenant)]
    pub suspended_users: u64,
    /// The active calls that are charged to the tenant, across the cluster.
    #[view(tenant, column = "Calls")]
    pub calls: u32,
    /// The limit on concurrent calls, its own or its profile's; `null` if there is none.
    #[view(tenant, column = "Channels")]
    pub channels: Option<u32>,
    /// The limit on calls per second, its own or its profile's; `null` if there is none.
    #[view(tenant, column = "CPS limit")]
    pub cps: Option<u32>,
    /// The balance and the spend; `null` for `default` until it has a `[[tenant]]` or a charge.
    #[view(tenant, column = "Balance", cell = Self::balance)]
    #[view(detail = "Spent today", cell = Self::spent_today)]
    pub balance: Option<BalanceView>,
    #[view(tenant, column = "Trunks", cell = Self::trunk_count)]
    pub trunks: Vec<TenantTrunkView>,
    /// The tenant's SIP domains.
    #[view(tenant)]
    pub domains: Vec<String>,
    /// The deck that prices its calls, its own or its profile's; `null` if there is none.
    #[view(tenant, detail = "Sell deck")]
    #[schema(value_type = Option<schema::Name>)]
    pub sell_deck: Option<Name>,
    /// The deck that prices the calls to its numbers; `null` if there is none.
    #[view(tenant, detail = "Inbound deck")]
    #[schema(value_type = Option<schema::Name>)]
    pub inbound_deck: Option<Name>,
    /// The keys that the tenant itself sets, in the form that PUT accepts. Empty for a token that
    /// may not read the configuration.
    #[view(tenant(only = VISIBLE_KEYS))]
    #[view(column = "Description", cell = Self::description)]
    #[schema(value_type = Object)]
    pub config: toml::Table,
}

/// The keys of its own configuration that a tenant sees.
const VISIBLE_KEYS: [&str; 15] = [
    "name",
    "cps",
    "channels",
    "sell_deck",
    "inbound_deck",
    "currency",
    "unpriced",
    "prepaid",
    "credit_limit",
    "daily_limit",
    "low_balance",
    "api_requests_per_second",
    "api_burst",
    "max_applications",
    "max_webhooks",
];

impl TenantView {
    /// Returns the state, or the spend limit that stops the calls of an active tenant.
    #[must_use]
    pub fn health(&self) -> Cell {
        let reached = self.balance.as_ref().and_then(BalanceView::blocking_limit);
        match (self.state, reached) {
            _ if self.error.is_some() => Cell::State(Tone::Bad, "unusable".to_owned()),
            (TenantState::Suspended, _) | (TenantState::Active, None) => self.state.to_cell(),
            (TenantState::Active, Some(limit)) => Cell::State(Tone::Bad, limit.effect().to_owned()),
        }
    }

    /// Returns the tenant's description from the configuration.
    #[must_use]
    pub fn description(&self) -> Option<&str> {
        self.config.get("description")?.as_str()
    }

    fn trunk_count(&self) -> usize {
        self.trunks.len()
    }

    fn balance(&self) -> Option<Cell> {
        self.amount(|account| account.balance)
    }

    fn spent_today(&self) -> Option<Cell> {
        self.amount(|account| account.spent_today)
    }

    /// A tenant without a currency is not charged, so its amounts say nothing.
    fn amount(&self, select: fn(&BalanceView) -> Money) -> Option<Cell> {
        let account = self.balance.as_ref().filter(|account| account.currency.is_some())?;
        Some(Cell::Money(select(account), account.currency))
    }
}

/// Whether a tenant may place calls.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema, View)]
#[serde(rename_all = "snake_case")]
pub enum TenantState {
    #[default]
    #[view(tone = Good)]
    Active,
    #[view(tone = Bad)]
    Suspended,
}

/// A trunk of a tenant.
#[derive(Clone, Debug, Default, Serialize, Deserialize, ToSchema, View)]
pub struct TenantTrunkView {
    #[view(tenant, column = "Trunk")]
    #[schema(value_type = schema::Name)]
    pub name: Name,
    /// The active calls from and to the trunk, across the cluster.
    #[view(tenant, column = "Calls")]
    pub calls: u32,
    /// The limit on concurrent calls; `null` if there is none.
    #[view(tenant, column = "Channels")]
    pub channels: Option<u32>,
    /// The limit on calls per second; `null` if there is none.
    #[view(tenant, column = "CPS limit")]
    pub cps: Option<u32>,
}

/// A tenant with everything that belongs to it.
#[derive(Clone, Debug, Default, Serialize, Deserialize, ToSchema, View)]
pub struct TenantDetailView {
    /// The limits and the usage.
    #[view(tenant)]
    #[serde(flatten)]
    pub tenant: TenantView,
    #[view(tenant)]
    pub user_count: u64,
    /// The first 20 users. Empty for a token that may not list users.
    #[view(tenant)]
    #[schema(value_type = Vec<schema::Aor>)]
    pub users: Vec<Aor>,
    /// The number of telephone numbers, with ranges expanded.
    #[view(tenant)]
    pub number_count: u64,
    /// The first 20 numbers and ranges. Empty for a token that may not list numbers.
    #[view(tenant)]
    pub numbers: Vec<String>,
    /// The names of the applications in the tenant's row.
    #[view(tenant)]
    #[schema(value_type = Vec<schema::Name>)]
    pub applications: Vec<Name>,
    /// The names of the webhooks in the tenant's row.
    #[view(tenant)]
    #[schema(value_type = Vec<schema::Name>)]
    pub webhooks: Vec<Name>,
    /// The names of the barring rules in the tenant's row.
    #[schema(value_type = Vec<schema::Name>)]
    pub barrings: Vec<Name>,
    /// The limits in `[limits]` and the fraud rules that can apply to the tenant's calls. Empty for
    /// a token that may not read the configuration.
    pub other_limits: Vec<String>,
    /// What the tenant uses of its quota on the nodes; `null` if it is not metered.
    pub quota: Option<QuotaView>,
    /// The size of the bindings of the tenant's users.
    pub binding_bytes: u64,
    /// The limit on that size, which grows with the number of users.
    pub max_binding_bytes: u64,
}

/// What a tenant uses of its quota on the nodes.
#[derive(Clone, Debug, Default, Serialize, Deserialize, ToSchema)]
pub struct QuotaView {
    /// The metered commits per second that the tenant may cause on each node.
    pub max_commits_per_second: u32,
    /// Those that it has caused on the busiest node, on average over the last 10 to 20 s.
    pub commits_per_second: u64,
    /// The estimated memory of the calls that it has placed, on all nodes together.
    pub call_bytes: u64,
    /// Whether the quota has rejected or delayed anything in the last minute.
    pub limited: bool,
}

impl TenantDetailView {
    /// The maximum length of `users` and of `numbers`.
    pub const LISTED: usize = 20;
}

#[derive(Clone, Debug, Default, Serialize, Deserialize, IntoParams, TenantQuery)]
#[serde(deny_unknown_fields)]
#[into_params(parameter_in = Query)]
pub struct TenantListQuery {
    /// Only tenants with this text in their name, description, domains, or the name or address of
    /// a trunk; a complete telephone number finds its owner
    pub search: Option<String>,
    /// Only tenants that use this profile
    pub profile: Option<String>,
    /// Only tenants that are stored in the `document`, or in a `row`
    #[param(inline)]
    pub stored_in: Option<Placement>,
    /// Maximum number of items
    #[view(tenant)]
    #[param(minimum = 1, maximum = 1000, default = 100)]
    pub limit: Option<usize>,
    /// `next` from the previous page
    #[view(tenant)]
    pub cursor: Option<String>,
}

#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize, IntoParams)]
#[serde(deny_unknown_fields)]
#[into_params(parameter_in = Query)]
pub struct TenantImportQuery {
    /// Replace the rows of tenants that exist; otherwise, a row that differs is an error
    #[serde(default)]
    pub replace: bool,
    /// Return the result without applying the change
    #[serde(default)]
    pub dry_run: bool,
    /// Confirm the destructive effects
    #[serde(default)]
    pub yes: bool,
}

#[derive(Clone, Debug, Default, Serialize, Deserialize, IntoParams)]
#[serde(deny_unknown_fields)]
#[into_params(parameter_in = Query)]
pub struct TenantExportQuery {
    /// Only these tenants, separated by commas
    pub names: Option<String>,
    /// Only tenants that use this profile
    pub profile: Option<String>,
}

#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize, IntoParams)]
#[serde(deny_unknown_fields)]
#[into_params(parameter_in = Query)]
pub struct TenantRemovalQuery {
    /// Return the result without applying the change
    #[serde(default)]
    pub dry_run: bool,
    /// Confirm the removal
    #[serde(default)]
    pub yes: bool,
}

/// The tenants to remove.
#[derive(Clone, Debug, Default, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct TenantNamesBody {
    /// The names of tenants that are stored as rows.
    pub names: Vec<String>,
}

/// The result of a change to several tenants.
#[derive(Clone, Debug, Default, Serialize, Deserialize, ToSchema)]
pub struct TenantsChangedView {
    /// For the import of a table, how it was read, and its first lines.
    #[serde(default)]
    pub understood: Vec<String>,
    /// A summary, followed by the first changes.
    pub changes: Vec<String>,
    /// The destructive effects. A change that has any needs `yes=true`.
    pub effects: Vec<String>,
    /// Settings that are valid but probably unintended.
    pub warnings: Vec<String>,
    /// Members that have not yet reported the change as active. They activate it when they catch
    /// up.
    pub nodes_behind: Vec<u64>,
}

/// The credentials of a tenant's programmable calls.
#[derive(Clone, Serialize, Deserialize, ToSchema, View)]
pub struct AuthTokenView {
    /// The user name for the Twilio-compatible API. It is not a secret, and never changes.
    #[view(tenant, detail = "Account SID")]
    pub account_sid: String,
    /// The password for the Twilio-compatible API, and the key of `X-Twilio-Signature`.
    #[view(tenant, detail = "Auth token")]
    pub auth_token: String,
    /// The same key in the form of Standard Webhooks, for requests and callbacks in JSON.
    #[view(tenant, detail = "Webhook secret")]
    pub webhook_secret: String,
}

/// Omits the secrets.
impl std::fmt::Debug for AuthTokenView {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_tuple("AuthTokenView").field(&self.account_sid).finish_non_exhaustive()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::SpendLimit;

    #[test]
    fn the_state_names_a_reached_spend_limit_unless_the_tenant_is_suspended() {
        let health = |state, limit_reached| {
            let balance = Some(BalanceView { limit_reached, ..BalanceView::default() });
            TenantView { state, balance, ..TenantView::default() }.health().to_string()
        };
        assert_eq!(health(TenantState::Active, None), "active");
        assert_eq!(health(TenantState::Active, Some(SpendLimit::Balance)), "balance used up");
        assert_eq!(health(TenantState::Suspended, Some(SpendLimit::DailyLimit)), "suspended");
    }

    #[test]
    fn a_prepaid_tenant_without_money_is_blocked_before_its_first_call() {
        let health = |balance, credit_limit| {
            let currency = "EUR".parse().ok();
            let account = BalanceView { currency, balance, credit_limit, ..BalanceView::default() };
            TenantView { balance: Some(account), ..TenantView::default() }.health().to_string()
        };
        assert_eq!(health(Money::ZERO, Some(Money::ZERO)), "balance used up");
        assert_eq!(health(Money::ONE, Some(Money::ZERO)), "active");
        assert_eq!(health(Money::ZERO, Some(Money::ONE)), "active");
        assert_eq!(health(Money::ZERO, None), "active");
    }
}
