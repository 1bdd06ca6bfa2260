//! Users and registrations. Password hashes are never returned.

use std::net::SocketAddr;

use holdline_derive::{TenantQuery, View, endpoints};
use holdline_model::{Aor, Binding, ClockReading, LocationRecord, Name, UserRecord, UtcOffset};
use holdline_sip::digest::{ha1, qualified_logins};
use serde::{Deserialize, Serialize};
use utoipa::{IntoParams, ToSchema};

use super::{USER_ID, YesQuery};
use crate::enums::SipTransport;
use crate::operation::{LOG_INDEX, RequestBody, status};
use crate::page::PageView;
use crate::route::Reply;
use crate::schema;
use crate::time::{self, Timestamp};

endpoints! {
    handler: UserApi,
    tag: "users",

    /// List users, ordered by address of record
    fn list_users(query: UserQuery) -> PageView<UserView> {
        route: GET "/v1/users",
        roles: OPERATOR,
        scope: OwnTenant,
        audit: Read,
        responses: [status(200, "A page")],
        command: "user list",
    }

    /// Show a user
    fn show_user(#[path(USER_ID)] id: Aor) -> UserView {
        route: GET "/v1/users/{id}",
        roles: OPERATOR,
        scope: OwnTenant,
        audit: Read,
        responses: [status(200, "The user")],
        problems: [NotFound],
        command: "user show",
    }

    /// Create a user, or replace one with `"replace": true`
    fn put_user(#[path(USER_ID)] id: Aor, body: UserBody) -> Reply<UserView> {
        route: PUT "/v1/users/{id}",
        roles: OPERATOR,
        scope: OwnTenant,
        audit: Change,
        body: RequestBody::json(
            r#"{"password": "correct horse", "replace": true}"#,
            "see PUT /v1/users/{id} in GET /v1/openapi.json",
        )
        .detail(position_only),
        responses: [status(200, "Written").headers(&[LOG_INDEX])],
        problems: [AlreadyExists, ChangeRejected, InUse],
    }

    /// Remove a user and its bindings
    fn remove_user(#[path(USER_ID)] id: Aor, query: YesQuery) -> Reply<()> {
        route: DELETE "/v1/users/{id}",
        roles: OPERATOR,
        scope: OwnTenant,
        audit: Change,
        responses: [status(204, "The user is removed").headers(&[LOG_INDEX])],
        problems: [NotFound, InUse, ConfirmationRequired],
    }

    /// List registrations, ordered by address of record
    fn list_registrations(query: UserQuery) -> PageView<RegistrationView> {
        route: GET "/v1/registrations",
        roles: OPERATOR,
        scope: OwnTenant,
        audit: Read,
        responses: [status(200, "A page")],
        command: "registration list",
    }

    /// Show a user's bindings; the list is empty if the user is not registered
    fn show_registration(#[path(USER_ID)] id: Aor) -> RegistrationView {
        route: GET "/v1/registrations/{id}",
        roles: OPERATOR,
        scope: OwnTenant,
        audit: Read,
        responses: [status(200, "The bindings")],
        problems: [NotFound],
    }

    /// Remove one or all of a user's bindings; devices return with their next REGISTER
    fn remove_registration(#[path(USER_ID)] id: Aor, query: BindingQuery) {
        route: DELETE "/v1/registrations/{id}",
        roles: OPERATOR,
        scope: OwnTenant,
        audit: Change,
        responses: [status(204, "Ended")],
        problems: [NotFound],
    }
}

#[derive(Clone, Debug, Default, Serialize, Deserialize, IntoParams, TenantQuery)]
#[serde(deny_unknown_fields)]
#[into_params(parameter_in = Query)]
pub struct UserQuery {
    /// Only those of this tenant
    #[view(tenant)]
    pub tenant: Option<String>,
    /// Maximum number of items
    #[view(tenant)]
    #[param(minimum = 1, maximum = 1000, default = 100)]
    pub limit: Option<usize>,
    /// `next` from the previous page
    #[view(tenant)]
    pub cursor: Option<String>,
}

/// Reports only where a body is invalid, because the parser's message could quote a password.
fn position_only(error: &serde_json::Error) -> String {
    format!("invalid request body at line {}, column {}", error.line(), error.column())
}

/// A user of a local domain.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema, View)]
pub struct UserView {
    /// The address of record: `user@domain`.
    #[view(tenant, column = "User")]
    #[schema(value_type = schema::Aor)]
    pub aor: Aor,
    /// The tenant of the user's calls.
    #[view(tenant, column = "Tenant")]
    #[schema(value_type = schema::Name)]
    pub tenant: Name,
    /// The maximum number of bindings; `null` for the registrar's default.
    #[view(tenant, column = "Max bindings")]
    pub max_bindings: Option<u16>,
    /// When the user was created or last changed.
    #[view(tenant, column = "Updated")]
    pub changed_at: Timestamp,
}

/// A user's registered contacts.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema, View)]
pub struct RegistrationView {
    /// The address of record: `user@domain`.
    #[view(tenant, column = "User")]
    #[schema(value_type = schema::Aor)]
    pub aor: Aor,
    /// The bindings, most recently changed last.
    #[view(tenant, columns)]
    pub bindings: Vec<BindingView>,
}

/// A registered contact.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema, View)]
pub struct BindingView {
    /// The key that identifies the binding among the user's bindings.
    #[view(tenant, detail = "Key")]
    pub key: String,
    #[view(tenant, column = "Contact")]
    pub contact: String,
    /// The q-value, multiplied by 1000.
    #[view(tenant)]
    pub q_thousandths: u16,
    /// The Path header fields (RFC 3327).
    #[view(tenant, detail = "Path")]
    pub path: Vec<String>,
    /// The device's instance-id (RFC 5626).
    #[view(tenant)]
    pub instance: Option<String>,
    /// The flow's reg-id (RFC 5626).
    #[view(tenant)]
    pub reg_id: Option<u32>,
    /// The push notification service through which the device is woken (RFC 8599), if any.
    #[view(tenant, detail = "Push")]
    pub push_provider: Option<String>,
    #[view(tenant)]
    pub transport: SipTransport,
    /// The source address of the REGISTER.
    #[view(tenant, column = "Source", cell = Self::source)]
    #[schema(value_type = schema::SocketAddr)]
    pub peer: SocketAddr,
    /// The local address that received the REGISTER.
    #[view(tenant, detail = "Local address")]
    #[schema(value_type = schema::SocketAddr)]
    pub local: SocketAddr,
    /// When the last REGISTER was committed.
    #[view(tenant, detail = "Registered")]
    pub registered_at: Timestamp,
    /// The expiry interval granted to the device, in seconds.
    #[view(tenant, detail = "Interval", cell = Self::interval)]
    pub granted_s: u32,
    /// When the binding expires unless it is refreshed.
    #[view(tenant, column = "Expires")]
    pub expires_at: Timestamp,
}

impl From<&UserRecord> for UserView {
    fn from(record: &UserRecord) -> Self {
        Self {
            aor: record.aor.clone(),
            tenant: record.tenant.clone(),
            max_bindings: record.max_bindings,
            changed_at: time::format(record.changed_at),
        }
    }
}

impl RegistrationView {
    /// Returns the view of the bindings that have not expired.
    #[must_use]
    pub fn new(record: &LocationRecord, clock: ClockReading) -> Self {
        let bindings =
            record.live(clock.now).map(|binding| BindingView::new(binding, clock.offset)).collect();
        Self { aor: record.aor.clone(), bindings }
    }
}

impl BindingView {
    fn new(binding: &Binding, offset: UtcOffset) -> Self {
        Self {
            key: binding.key.clone(),
            contact: binding.contact.clone(),
            q_thousandths: binding.q,
            path: binding.path.clone(),
            instance: binding.instance.clone(),
            reg_id: binding.reg_id,
            push_provider: binding.push.as_ref().map(|push| push.provider.clone()),
            transport: binding.flow.transport.into(),
            peer: binding.flow.peer,
            local: binding.flow.local,
            registered_at: time::format(offset.to_utc(binding.at)),
            granted_s: binding.granted_s,
            expires_at: time::format(offset.to_utc(binding.until)),
        }
    }

    fn source(&self) -> String {
        format!("{} {}", self.transport, self.peer)
    }

    fn interval(&self) -> String {
        format!("{} s granted", self.granted_s)
    }
}

#[derive(Clone, Debug, Default, Serialize, Deserialize, IntoParams)]
#[serde(deny_unknown_fields)]
#[into_params(parameter_in = Query)]
pub struct BindingQuery {
    /// Only the binding with this key
    pub key: Option<String>,
}

/// The HA1 hashes for one more login of a user.
#[derive(Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct LoginHashes {
    /// The MD5 HA1, as 32 hexadecimal digits.
    #[schema(pattern = "^[0-9a-fA-F]{32}$")]
    pub ha1_md5: String,
    /// The SHA-256 HA1, as 64 hexadecimal digits.
    #[schema(pattern = "^[0-9a-fA-F]{64}$")]
    pub ha1_sha256: String,
}

impl std::fmt::Debug for LoginHashes {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("LoginHashes(..)")
    }
}

/// A user to create or replace. It needs either a password of at least 12 characters or both HA1
/// values (RFC 7616, section 3.4.2; the realm is the domain). Neither is ever returned.
#[derive(Default, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct UserBody {
    /// The tenant of the user's calls; defaults to that of the replaced user, then the domain's,
    /// then `default`.
    pub tenant: Option<String>,
    /// The plaintext password. Only its HA1 hashes are stored.
    #[schema(min_length = 12)]
    pub password: Option<String>,
    /// The MD5 HA1, as 32 hexadecimal digits.
    #[schema(pattern = "^[0-9a-fA-F]{32}$")]
    pub ha1_md5: Option<String>,
    /// The SHA-256 HA1, as 64 hexadecimal digits.
    #[schema(pattern = "^[0-9a-fA-F]{64}$")]
    pub ha1_sha256: Option<String>,
    /// With `ha1_md5` and `ha1_sha256`: the hashes for the logins `user@domain` and `user@`, which
    /// are rejected without them.
    #[schema(max_items = 2)]
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub login_hashes: Vec<LoginHashes>,
    /// The maximum number of bindings, or 0 for the registrar's setting; defaults to that of the
    /// replaced user, then 0.
    #[schema(minimum = 0, maximum = 32)]
    pub max_bindings: Option<u16>,
    /// Whether to replace an existing user.
    #[schema(default = false)]
    #[serde(default)]
    pub replace: bool,
}

impl UserBody {
    /// Returns a user that has only the hashes of a password, so that a client need not send it.
    #[must_use]
    pub fn hashed(aor: &Aor, password: &str) -> Self {
        let hashes = |login: &str| {
            let ha1 = ha1(login, aor.domain(), password);
            LoginHashes { ha1_md5: hex::encode(ha1.md5), ha1_sha256: hex::encode(ha1.sha256) }
        };
        let own = hashes(aor.user());
        let logins = qualified_logins(aor.user(), aor.domain());
        Self {
            ha1_md5: Some(own.ha1_md5),
            ha1_sha256: Some(own.ha1_sha256),
            login_hashes: logins.map(|login| hashes(&login)).into(),
            ..Self::default()
        }
    }
}

/// The minimum password length. SIP passwords are a constant target of brute-force attacks.
pub const MIN_PASSWORD: usize = 12;

/// Omits the password and its hashes.
impl std::fmt::Debug for UserBody {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("UserBody").field("tenant", &self.tenant).finish_non_exhaustive()
    }
}
