//! API tokens and identities.

use holdline_model::access::AccessRole;
use serde::{Deserialize, Serialize};
use utoipa::{IntoParams, ToSchema};

use crate::endpoint::{Endpoint, declare};
use crate::enums;
use crate::page::PageView;
use crate::time::Timestamp;

declare! {
    whoami() -> IdentityView: GET "/v1/whoami", ANY, OwnTenant, Never;
    list_tokens() -> PageView<TokenView>: GET "/v1/tokens", ADMIN, OwnTenant, Never;
    create_token() +TokenBody -> TokenView: POST "/v1/tokens", ADMIN, OwnTenant, Change;
    renew_token(name: &str) ?RenewQuery -> TokenView:
        POST "/v1/tokens/{name}/renew", ADMIN, OwnTenant, Change;
    revoke_token(name: &str) ?TokenQuery -> ():
        DELETE "/v1/tokens/{name}", ADMIN, OwnTenant, Change;
    create_join_token() ?JoinTokenQuery -> JoinTokenView:
        POST "/v1/join-tokens", ADMIN, AllTenants, Change;
}

/// The start of the name under which a join token is listed. No other token's name has a colon.
pub const JOIN_TOKEN_NAME_PREFIX: &str = "join:";

#[derive(Clone, Debug, Default, Serialize, Deserialize, IntoParams)]
#[serde(deny_unknown_fields)]
#[into_params(parameter_in = Query)]
pub struct JoinTokenQuery {
    /// The lifetime in seconds
    #[param(minimum = 1, maximum = 86_400, default = 900)]
    pub ttl_s: Option<u64>,
}

/// A token with which one new node can obtain the cluster key, once.
#[derive(Clone, Debug, Serialize, Deserialize, ToSchema)]
pub struct JoinTokenView {
    /// The name under which it is listed, audited and revoked.
    pub name: String,
    /// The value for `holdline init --join-token`. It is returned only in this response.
    pub token: String,
    /// When the token expires.
    pub expires_at: Timestamp,
    /// The value for `holdline init --join`: the responding node's address. Any member's works.
    pub address: String,
}

/// A token's name and permissions.
#[derive(Clone, Debug, Serialize, Deserialize, ToSchema)]
pub struct IdentityView {
    /// The name used in the audit log. `root` is the token in a node's token file.
    pub name: String,
    /// The role.
    #[schema(value_type = enums::TokenRole)]
    pub role: AccessRole,
    /// The tenant that the token is restricted to; `null` for all tenants.
    pub tenant: Option<String>,
    /// When the token expires; `null` if it does not.
    pub expires_at: Option<Timestamp>,
}

/// An API token.
#[derive(Clone, Debug, Serialize, Deserialize, ToSchema)]
pub struct TokenView {
    /// The name and permissions.
    #[serde(flatten)]
    pub identity: IdentityView,
    /// Whether the token has expired.
    pub expired: bool,
    /// When the token was created.
    pub created_at: Timestamp,
    /// The name of the token that created it.
    pub created_by: String,
    /// The SHA-256 fingerprint of the client certificate, if the token is one.
    pub certificate: Option<String>,
    /// The bearer token. It is returned only when it is created or rotated.
    pub secret: Option<String>,
}

/// A token to create.
#[derive(Debug, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct TokenBody {
    /// The name of the person or service that will use it. It is unique within the tenant.
    #[schema(pattern = "^[A-Za-z0-9][A-Za-z0-9._@-]{0,63}$")]
    pub name: String,
    /// The role.
    #[schema(value_type = enums::TokenRole)]
    pub role: AccessRole,
    /// Restrict the token to this tenant; defaults to the caller's restriction.
    #[schema(min_length = 1, max_length = 64)]
    pub tenant: Option<String>,
    /// The lifetime in seconds; 0 means that it never expires.
    #[schema(maximum = 315_360_000, default = 7_776_000)]
    pub ttl_s: Option<u64>,
    /// A client certificate in PEM format, to be presented instead of a secret.
    pub certificate: Option<String>,
}

#[derive(Clone, Debug, Default, Serialize, Deserialize, IntoParams)]
#[serde(deny_unknown_fields)]
#[into_params(parameter_in = Query)]
pub struct TokenQuery {
    /// The token's tenant; needed only if a token for all tenants, or of another tenant, has the same name
    pub tenant: Option<String>,
    /// Confirm the revocation, which cannot be undone
    #[param(default = false)]
    #[serde(default)]
    pub yes: bool,
}

#[derive(Clone, Debug, Default, Serialize, Deserialize, IntoParams)]
#[serde(deny_unknown_fields)]
#[into_params(parameter_in = Query)]
pub struct RenewQuery {
    /// The token's tenant; needed only if a token for all tenants, or of another tenant, has the same name
    pub tenant: Option<String>,
    /// The new lifetime from now, in seconds; 0 means that it never expires
    #[param(maximum = 315_360_000, default = 7_776_000)]
    pub ttl_s: Option<u64>,
    /// Issue a new secret; the old one stops working immediately
    #[serde(default)]
    pub rotate: bool,
    /// Confirm the rotation, which cannot be undone
    #[param(default = false)]
    #[serde(default)]
    pub yes: bool,
}

impl IdentityView {
    /// Returns whether this identity may call an endpoint.
    #[must_use]
    pub fn may(&self, endpoint: &Endpoint) -> bool {
        endpoint.right.allows(self.role, self.tenant.as_deref())
    }
}
