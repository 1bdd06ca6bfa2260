//! Users and registrations. Password hashes are never returned.

use holdline_model::{Binding, ClockReading, LocationRecord, UserRecord, UtcOffset};
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use super::enums;
use super::time::{self, Timestamp};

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
            transport: binding.flow.transport.param().to_owned(),
            peer: binding.flow.peer.to_string(),
            local: binding.flow.local.to_string(),
            registered_at: time::format(offset.to_utc(binding.at)),
            granted_s: binding.granted_s,
            expires_at: time::format(offset.to_utc(binding.until)),
        }
    }
}
