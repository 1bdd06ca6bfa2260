//! A tenant's auth token, which authenticates Twilio-style requests and signs the requests that
//! Holdline sends to the tenant. Signing needs the secret itself, so it is encrypted, not hashed.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

use crate::{Keyed, Keyspace, Name};

/// The auth token of one tenant, stored under the tenant's name.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct AuthToken {
    pub tenant: Name,
    /// Encrypted like the secrets of the cluster configuration. At most [`Self::MAX_BYTES`].
    pub encrypted: Vec<u8>,
}

impl AuthToken {
    /// The maximum size of the encrypted token.
    pub const MAX_BYTES: usize = 128;
}

impl Keyed for AuthToken {
    const KEYSPACE: Keyspace = Keyspace::AuthTokens;
}

/// The tenants that the active configuration defines. A tenant that joins or leaves this set loses
/// its auth token, so that a new tenant never inherits the token of an earlier one.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct DefinedTenants(pub BTreeSet<Name>);

impl Keyed for DefinedTenants {
    const KEYSPACE: Keyspace = Keyspace::DefinedTenants;
}
