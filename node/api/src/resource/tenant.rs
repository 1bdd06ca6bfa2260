//! Tenants with their usage, suspensions, and the counters of fraud rules.

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use crate::YesQuery;
use crate::endpoint::declare;
use crate::page::PageView;
use crate::time::Timestamp;

declare! {
    list_tenants() -> PageView<TenantView>: GET "/v1/tenants", ANY, OwnTenant, Never;
    get_tenant(name: &str) -> TenantDetailView: GET "/v1/tenants/{name}", ANY, OwnTenant, Never;
    suspend_tenant(name: &str) +SuspendBody -> SuspensionView:
        POST "/v1/tenants/{name}/suspend", OPERATOR, AllTenants, Change;
    resume_tenant(name: &str) -> (): POST "/v1/tenants/{name}/resume", OPERATOR, AllTenants, Change;
    get_auth_token(name: &str) -> AuthTokenView:
        GET "/v1/tenants/{name}/auth-token", ADMIN, OwnTenant, Read;
    rotate_auth_token(name: &str) ?YesQuery -> AuthTokenView:
        POST "/v1/tenants/{name}/auth-token", ADMIN, OwnTenant, Change;
    suspend_user(id: &str) +SuspendBody -> SuspensionView:
        POST "/v1/users/{id}/suspend", OPERATOR, AllTenants, Change;
    resume_user(id: &str) -> (): POST "/v1/users/{id}/resume", OPERATOR, AllTenants, Change;
    get_fraud_status() -> FraudStatusView: GET "/v1/fraud", OPERATOR, AllTenants, Read;
}

/// A tenant with its limits and its current usage.
#[derive(Clone, Debug, Default, Serialize, Deserialize, ToSchema)]
pub struct TenantView {
    /// The tenant's name.
    pub name: String,
    /// `active` or `suspended`.
    pub state: String,
    /// The suspension, if the tenant is suspended.
    pub suspension: Option<SuspensionView>,
    /// The number of the tenant's users that are suspended individually.
    pub suspended_users: u64,
    /// The limit on calls per second; `null` if there is none.
    pub cps: Option<u32>,
    /// The limit on concurrent calls; `null` if there is none.
    pub channels: Option<u32>,
    /// The active calls that are charged to the tenant, across the cluster.
    pub calls: u32,
    /// The balance and the spend; `null` if no call has been charged and there is no `[[tenant]]`.
    pub balance: Option<super::BalanceView>,
    /// The tenant's trunks.
    pub trunks: Vec<TenantTrunkView>,
    /// The tenant's SIP domains.
    pub domains: Vec<String>,
    /// The keys, in the form that PUT accepts. Empty for a tenant that is only named by a trunk,
    /// domain or user, and for a token that may not read the configuration.
    #[schema(value_type = Object)]
    pub config: toml::Table,
}

/// A trunk of a tenant.
#[derive(Clone, Debug, Default, Serialize, Deserialize, ToSchema)]
pub struct TenantTrunkView {
    /// The trunk's name.
    pub name: String,
    /// The limit on calls per second; `null` if there is none.
    pub cps: Option<u32>,
    /// The limit on concurrent calls; `null` if there is none.
    pub channels: Option<u32>,
    /// The active calls from and to the trunk, across the cluster.
    pub calls: u32,
}

/// A tenant with everything that belongs to it.
#[derive(Clone, Debug, Default, Serialize, Deserialize, ToSchema)]
pub struct TenantDetailView {
    /// The limits and the usage.
    #[serde(flatten)]
    pub tenant: TenantView,
    /// The number of users.
    pub user_count: u64,
    /// The first 20 users. Empty for a token that may not list users.
    pub users: Vec<String>,
    /// The number of telephone numbers, with ranges expanded.
    pub number_count: u64,
    /// The first 20 numbers and ranges. Empty for a token that may not list numbers.
    pub numbers: Vec<String>,
    /// The limits in `[limits]` and the fraud rules that can apply to the tenant's calls. Empty for
    /// a token that may not read the configuration.
    pub other_limits: Vec<String>,
}

impl TenantDetailView {
    /// The maximum length of `users` and of `numbers`.
    pub const LISTED: usize = 20;
}

/// The credentials of a tenant's programmable calls.
#[derive(Clone, Serialize, Deserialize, ToSchema)]
pub struct AuthTokenView {
    /// The user name for the Twilio-compatible API. It is not a secret, and never changes.
    pub account_sid: String,
    /// The password for the Twilio-compatible API, and the key of `X-Twilio-Signature`.
    pub auth_token: String,
    /// The same key in the form of Standard Webhooks, for requests and callbacks in JSON.
    pub webhook_secret: String,
}

/// Omits the secrets.
impl std::fmt::Debug for AuthTokenView {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_tuple("AuthTokenView").field(&self.account_sid).finish_non_exhaustive()
    }
}

/// A request to suspend a tenant or a user.
#[derive(Clone, Debug, Default, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields, default)]
pub struct SuspendBody {
    /// Also end the active calls, except emergency calls.
    pub hang_up: bool,
    /// A note for operators, at most 256 bytes. The tenant does not see it.
    pub reason: String,
}

/// The suspension of a tenant or a user.
#[derive(Clone, Debug, Serialize, Deserialize, ToSchema)]
pub struct SuspensionView {
    /// The tenant.
    pub tenant: String,
    /// The suspended user; `null` if the whole tenant is suspended.
    pub user: Option<String>,
    /// When the suspension began.
    pub since: Timestamp,
    /// The token that requested it; `null` if a fraud rule did, and for a tenant's token.
    pub by: Option<String>,
    /// The fraud rule that caused it; `null` if an operator did, and for a tenant's token.
    pub rule: Option<String>,
    /// The operator's note, or the threshold that was exceeded; `null` for a tenant's token.
    pub reason: Option<String>,
    /// Whether the calls that were active are ended.
    pub hang_up: bool,
}

/// The state of fraud control. Each list has at most 1,000 items.
#[derive(Clone, Debug, Default, Serialize, Deserialize, ToSchema)]
pub struct FraudStatusView {
    /// The suspended tenants and users, ordered by tenant.
    pub suspensions: Vec<SuspensionView>,
    /// The usage under each fraud rule. Counters that have exceeded a threshold come first.
    pub counters: Vec<FraudCounterView>,
    /// The accounts, such as `user alice@example.com`, that have had too many wrong passwords.
    pub throttled_logins: Vec<String>,
}

/// The usage of one tenant or user under one fraud rule.
#[derive(Clone, Debug, Default, Serialize, Deserialize, ToSchema)]
pub struct FraudCounterView {
    /// The rule's name.
    pub rule: String,
    /// The tenant.
    pub tenant: String,
    /// The user; `null` if the tenant's calls count together.
    pub user: Option<String>,
    /// The matching call attempts within the rule's window.
    pub attempts: u32,
    /// The matching calls that are active.
    pub calls: u32,
    /// The price of the matching calls that are active or ended within the window, as a decimal.
    pub spend: String,
    /// The threshold that was exceeded within the window, if any.
    pub exceeded: Option<String>,
}
