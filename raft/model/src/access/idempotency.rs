//! Idempotency keys of the admin API (draft-ietf-httpapi-idempotency-key-header) and the stored
//! outcomes of their requests.

use serde::{Deserialize, Serialize};
use sha2::{Digest as _, Sha256};

use super::{AccessRole, Sha256Hash};
use crate::program::RequestKey;
use crate::{CallId, Keyed, Keyspace, Millis, Name};

/// The attempt that holds an idempotency key. It is stored under [`IdempotencyRecord::key`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct IdempotencyRecord {
    /// A random number that distinguishes this attempt from retries of the same request.
    pub attempt: u64,
    /// The hash of the request.
    pub fingerprint: Sha256Hash,
    /// The time at which the attempt started.
    pub at: Millis,
    /// The progress of the attempt.
    pub state: AttemptState,
}

/// The progress of an attempt. It leaves `InProgress` at most once.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum AttemptState {
    /// The request is in progress, or its node died while serving it.
    InProgress,
    /// The request had no effect, so the next attempt may take the key.
    Released,
    /// The request is complete.
    Completed {
        /// The HTTP status.
        status: u16,
        /// The headers of the response.
        headers: Vec<(String, String)>,
        /// The body of the response, or `None` if it contained a secret or an erased number, or was
        /// too long.
        body: Option<String>,
    },
    /// The request has placed this call, in the same log entry. See [`RequestKey`].
    Placed(CallId),
}

impl IdempotencyRecord {
    /// How long a key remains reserved, in milliseconds.
    pub const KEEP_MS: u64 = 24 * 3_600_000;
    /// The maximum number of keys of one tenant, or of one token for all tenants. Its oldest are
    /// dropped first.
    pub const MAX_COUNT: u64 = 10_000;
    /// The maximum size of a stored response body.
    pub const MAX_BODY_BYTES: usize = 4_096;

    /// The length of the start of a storage key, which identifies the owner's expiry queue.
    pub const OWNER_BYTES: usize = 8;

    /// Returns the storage key for the `Idempotency-Key` that a token has sent.
    #[must_use]
    pub fn key(token: &str, role: AccessRole, tenant: Option<&str>, sent: &[u8]) -> Sha256Hash {
        let owner =
            tenant.map_or_else(|| format!("token {token}"), |tenant| format!("tenant {tenant}"));
        Self::owned_key(&owner, &format!("{owner} {token} {}\n", role.as_str()), sent)
    }

    fn owned_key(owner: &str, sender: &str, sent: &[u8]) -> Sha256Hash {
        let mut key: Sha256Hash =
            Sha256::new_with_prefix(sender).chain_update(sent).finalize().into();
        key[..Self::OWNER_BYTES].copy_from_slice(&Sha256::digest(owner)[..Self::OWNER_BYTES]);
        key
    }

    /// Returns whether this record blocks other attempts with the same key.
    #[must_use]
    pub fn holds(&self, now: Millis) -> bool {
        self.state != AttemptState::Released && now.since(self.at) < Self::KEEP_MS
    }
}

impl Keyed for IdempotencyRecord {
    const KEYSPACE: Keyspace = Keyspace::IdempotencyKeys;
}

impl RequestKey {
    /// The maximum number of keys that one tenant has sent with calls. Its oldest are dropped first.
    pub const MAX_SENT: u64 = 200_000;
    /// The same for keys that the API has drawn. It covers the API's own retries at 1,000 CPS.
    pub const MAX_DRAWN: u64 = 20_000;

    /// Returns the key of a request with these bytes. `sent` is its `Idempotency-Key`, which all
    /// tokens of a tenant share. Without one, the key is made of `random`.
    #[must_use]
    pub fn new(tenant: &Name, sent: Option<&[u8]>, random: [u8; 16], request: &[u8]) -> Self {
        let owner = format!("{} {tenant}\n", if sent.is_some() { "calls" } else { "drawn" });
        Self {
            key: IdempotencyRecord::owned_key(&owner, &owner, sent.unwrap_or(&random)),
            fingerprint: Sha256::digest(request).into(),
            is_drawn: sent.is_none(),
        }
    }

    /// Returns the call that the key has placed, and whether that was for the same request. `stored`
    /// is the record under [`RequestKey::key`].
    #[must_use]
    pub fn placed(&self, stored: Option<IdempotencyRecord>, now: Millis) -> Option<(CallId, bool)> {
        let stored = stored.filter(|record| record.holds(now))?;
        let AttemptState::Placed(call) = stored.state else { return None };
        Some((call, stored.fingerprint == self.fingerprint))
    }
}

/// An entry of the queue that expires the attempts of one owner, oldest first.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct IdempotencyExpiry {
    /// The sequence number of the attempt.
    pub number: u64,
    /// When this entry was added, the queue had none with a number below this one.
    pub oldest: u64,
    /// The storage key of the attempt's [`IdempotencyRecord`].
    pub key: Sha256Hash,
    /// The attempt's [`IdempotencyRecord::attempt`].
    pub attempt: u64,
    /// The attempt's [`IdempotencyRecord::at`].
    pub at: Millis,
}

impl Keyed for IdempotencyExpiry {
    const KEYSPACE: Keyspace = Keyspace::IdempotencyExpiry;
}
