//! API tokens and identities.

use holdline_derive::{View, endpoints};
use holdline_model::Name;
use holdline_model::access::AccessRole;
use serde::{Deserialize, Serialize};
use utoipa::{IntoParams, ToSchema};

use super::ResourceQuery;
use crate::endpoint::Endpoint;
use crate::operation::{RequestBody, Segment, SegmentForm, status};
use crate::page::PageView;
use crate::route::Reply;
use crate::schema;
use crate::table::{Cell, ToCell as _, Tone};
use crate::time::Timestamp;

const TOKEN_NAME: Segment =
    Segment { description: "The token's name", example: "grafana", form: SegmentForm::Name };

endpoints! {
    handler: TokenApi,
    tag: "access",

    /// Show the caller's identity and role
    fn whoami() -> IdentityView {
        route: GET "/v1/whoami",
        roles: ANY,
        scope: OwnTenant,
        audit: Never,
        consistency: Local,
        responses: [status(200, "The caller")],
    }

    /// List tokens, without their secrets
    fn list_tokens(query: ResourceQuery) -> PageView<TokenView> {
        route: GET "/v1/tokens",
        roles: ADMIN,
        scope: OwnTenant,
        audit: Never,
        responses: [status(200, "A page")],
        command: "token list",
    }

    /// Create a token; its secret is returned only in this response
    fn create_token(body: TokenBody) -> Reply<TokenView> {
        route: POST "/v1/tokens",
        roles: ADMIN,
        scope: OwnTenant,
        audit: Change,
        body: RequestBody::json(
            r#"{"name": "ann", "role": "operator", "ttl_s": 86400}"#,
            r#"send, for example, {"name": "ann", "role": "operator"}"#,
        ),
        responses: [status(201, "Made")],
        problems: [ChangeRejected],
    }

    /// Extend a token's lifetime, even after it has expired, and optionally rotate its secret
    fn renew_token(#[path(TOKEN_NAME)] name: String, query: RenewQuery) -> Reply<TokenView> {
        route: POST "/v1/tokens/{name}/renew",
        roles: ADMIN,
        scope: OwnTenant,
        audit: Change,
        responses: [status(200, "Renewed")],
        problems: [NotFound, ChangeRejected, ConfirmationRequired],
    }

    /// Revoke a token, and close its connections on all nodes
    fn revoke_token(#[path(TOKEN_NAME)] name: String, query: TokenQuery) {
        route: DELETE "/v1/tokens/{name}",
        roles: ADMIN,
        scope: OwnTenant,
        audit: Change,
        responses: [status(204, "The token is revoked")],
        problems: [NotFound, ChangeRejected, ConfirmationRequired],
    }

    /// Create a single-use token with which `holdline init --join` obtains the cluster key
    fn create_join_token(query: JoinTokenQuery) -> Reply<JoinTokenView> {
        route: POST "/v1/join-tokens",
        roles: ADMIN,
        audit: Change,
        responses: [status(201, "Created")],
        problems: [ChangeRejected],
    }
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
    pub expires_at: Timestamp,
    /// The value for `holdline init --join`: the responding node's address. Any member's works.
    pub address: String,
}

/// A token's name and permissions.
#[derive(Clone, Debug, Serialize, Deserialize, ToSchema, View)]
pub struct IdentityView {
    /// The name used in the audit log. `root` is the token in a node's token file.
    #[view(tenant, column = "Token")]
    #[schema(value_type = schema::Name)]
    pub name: Name,
    #[view(tenant, column = "Role", cell = Self::role)]
    #[schema(value_type = schema::TokenRole)]
    pub role: AccessRole,
    /// The tenant that the token is restricted to; `null` for all tenants.
    #[view(tenant, column = "Tenant", cell = Self::tenant)]
    #[schema(value_type = Option<schema::Name>)]
    pub tenant: Option<Name>,
    /// When the token expires; `null` if it does not.
    #[view(tenant)]
    pub expires_at: Option<Timestamp>,
}

/// An API token.
#[derive(Clone, Debug, Serialize, Deserialize, ToSchema, View)]
pub struct TokenView {
    /// The name and permissions.
    #[view(tenant, columns)]
    #[serde(flatten)]
    pub identity: IdentityView,
    #[view(tenant, column = "Expires", cell = Self::expiry)]
    pub expired: bool,
    #[view(tenant, column = "Created")]
    pub created_at: Timestamp,
    /// The name of the token that created it.
    #[view(tenant, column = "Created by")]
    #[schema(value_type = schema::Name)]
    pub created_by: Name,
    /// The SHA-256 fingerprint of the client certificate, if the token is one.
    #[view(tenant, column = "Credential", cell = Self::credential)]
    pub certificate: Option<String>,
    /// The bearer token. It is returned only when it is created or rotated.
    #[view(tenant)]
    pub secret: Option<String>,
}

/// A token to create.
#[derive(Debug, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct TokenBody {
    /// The name of the person or service that will use it. It is unique within the tenant.
    #[schema(pattern = "^[A-Za-z0-9][A-Za-z0-9._@-]{0,63}$")]
    pub name: String,
    #[schema(value_type = schema::TokenRole)]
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

    /// Returns whether this is a token with which a node joins the cluster.
    #[must_use]
    pub fn is_join_token(&self) -> bool {
        self.name.starts_with(JOIN_TOKEN_NAME_PREFIX)
    }

    fn role(&self) -> &'static str {
        if self.is_join_token() { "(joins a node)" } else { self.role.as_str() }
    }

    fn tenant(&self) -> &str {
        self.tenant.as_deref().unwrap_or("(all)")
    }
}

impl TokenView {
    fn expiry(&self) -> Cell {
        match &self.identity.expires_at {
            None => "never".to_cell(),
            Some(at) if self.expired => {
                Cell::State(Tone::Bad, format!("{} (expired)", at.to_cell()))
            }
            Some(at) => at.to_cell(),
        }
    }

    fn credential(&self) -> &'static str {
        if self.certificate.is_some() { "certificate" } else { "secret" }
    }
}
