//! A tenant's auth token, which authenticates Twilio-style requests and signs the requests that
//! Holdline sends to the tenant. Signing needs the secret itself, so it is encrypted, not hashed.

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
