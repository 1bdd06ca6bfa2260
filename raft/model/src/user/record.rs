//! A user of a local domain, who may register and place calls under an address of record.
//!
//! The password is not stored. The record holds only the HA1 values for digest authentication (RFC
//! 7616 section 3.4.2), with the user's domain as the realm. Within that realm HA1 is equivalent to
//! the password, so it is never shown, even to administrators.

use serde::{Deserialize, Serialize};

use crate::{Aor, Ha1, Keyed, Keyspace, Millis, Name};

/// The number of users of one tenant.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct UserCount(pub u64);

impl UserCount {
    /// The number up to which a tenant's own tokens may add users, so that no tenant can fill the
    /// table of [`crate::limits::MAX_USERS`].
    pub const SELF_SERVICE: u64 = 20_000;
}

impl Keyed for UserCount {
    const KEYSPACE: Keyspace = Keyspace::UserCounts;
}

/// The record of one user.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct UserRecord {
    /// The address of record. Its domain is the digest realm.
    pub aor: Aor,
    /// The tenant that the user's calls belong to.
    pub tenant: Name,
    /// The hashes against which the password is verified.
    pub ha1: Ha1,
    /// The hashes for the logins `user@domain` and `user@`. Empty if they were not supplied.
    pub login_ha1: Vec<Ha1>,
    /// The maximum number of bindings, or `None` for the configured default.
    pub max_bindings: Option<u16>,
    /// The time at which the record was written.
    pub changed_at: Millis,
}
