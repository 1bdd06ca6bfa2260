//! Users and registrations. Password hashes are never returned.

use holdline_model::{Binding, ClockReading, LocationRecord, UserRecord, UtcOffset};
use serde::{Deserialize, Serialize};
use utoipa::{IntoParams, ToSchema};

use super::YesQuery;
use crate::endpoint::declare;
use crate::enums;
use crate::page::{PageView, PagingQuery};
use crate::time::{self, Timestamp};

declare! {
    list_registrations() ?PagingQuery -> PageView<RegistrationView>:
        GET "/v1/registrations", OPERATOR, OwnTenant, Read;
    show_registration(id: &str) -> RegistrationView:
        GET "/v1/registrations/{id}", OPERATOR, OwnTenant, Read;
    remove_registration(id: &str) ?BindingQuery -> ():
        DELETE "/v1/registrations/{id}", OPERATOR, OwnTenant, Change;
    list_users() ?PagingQuery -> PageView<UserView>: GET "/v1/users", OPERATOR, OwnTenant, Read;
    show_user(id: &str) -> UserView: GET "/v1/users/{id}", OPERATOR, OwnTenant, Read;
    put_user(id: &str) +UserBody -> UserView: PUT "/v1/users/{id}", OPERATOR, OwnTenant, Change;
    remove_user(id: &str) ?YesQuery -> ():
        DELETE "/v1/users/{id}", OPERATOR, OwnTenant, Change;
}

/// A user of a local domain.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct UserView {
    /// The address of record: `user@domain`.
    pub aor: String,
    /// The tenant of the user's calls.
    pub tenant: String,
    /// The maximum number of bindings; `null` for the registrar's default.
    pub max_bindings: Option<u16>,
    /// When the user was created or last changed.
    pub changed_at: Timestamp,
}

/// A user's registered contacts.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct RegistrationView {
    /// The address of record: `user@domain`.
    pub aor: String,
    /// The bindings, most recently changed last.
    pub bindings: Vec<BindingView>,
}

/// A registered contact.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct BindingView {
    /// The key that identifies the binding among the user's bindings.
    pub key: String,
    /// The contact URI.
    pub contact: String,
    /// The q-value, multiplied by 1000.
    pub q_thousandths: u16,
    /// The Path header fields (RFC 3327).
    pub path: Vec<String>,
    /// The device's instance-id (RFC 5626).
    pub instance: Option<String>,
    /// The flow's reg-id (RFC 5626).
    pub reg_id: Option<u32>,
    /// The push notification service through which the device is woken (RFC 8599), if any.
    pub push_provider: Option<String>,
    /// `udp`, `tcp`, `tls`, `ws` or `wss`.
    #[schema(value_type = enums::SipTransport)]
    pub transport: String,
    /// The source address of the REGISTER.
    pub peer: String,
    /// The local address that received the REGISTER.
    pub local: String,
    /// When the last REGISTER was committed.
    pub registered_at: Timestamp,
    /// The expiry interval granted to the device, in seconds.
    pub granted_s: u32,
    /// When the binding expires unless it is refreshed.
    pub expires_at: Timestamp,
}

impl From<&UserRecord> for UserView {
    fn from(record: &UserRecord) -> Self {
        Self {
            aor: record.aor.to_string(),
            tenant: record.tenant.to_string(),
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
            record.live(clock.now).map(|it| BindingView::new(it, clock.offset)).collect();
        Self { aor: record.aor.to_string(), bindings }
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
            push_provider: binding.push.as_ref().map(|it| it.provider.clone()),
            transport: binding.flow.transport.param().to_owned(),
            peer: binding.flow.peer.to_string(),
            local: binding.flow.local.to_string(),
            registered_at: time::format(offset.to_utc(binding.at)),
            granted_s: binding.granted_s,
            expires_at: time::format(offset.to_utc(binding.until)),
        }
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

/// The minimum password length. SIP passwords are a constant target of brute-force attacks.
pub const MIN_PASSWORD: usize = 12;

/// Omits the password and its hashes.
impl std::fmt::Debug for UserBody {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("UserBody").field("tenant", &self.tenant).finish_non_exhaustive()
    }
}
