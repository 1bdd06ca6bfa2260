//! Idempotency keys of the admin API (draft-ietf-httpapi-idempotency-key-header): what became of a request.

use serde::{Deserialize, Serialize};

use super::Sha256Hash;
use crate::{Keyed, Keyspace, Millis};

/// The attempt that holds a key, under the hash of the key and its token's name.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct IdempotencyRecord {
    /// A random number, which tells this attempt from repetitions of its request.
    pub attempt: u64,
    /// The hash of the request.
    pub fingerprint: Sha256Hash,
    /// When it began.
    pub at: Millis,
    /// How far it is.
    pub state: AttemptState,
}

/// How far an attempt is. It leaves `Begun` once.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum AttemptState {
    /// It is under way, or its node died meanwhile.
    Begun,
    /// It did nothing: the next attempt may have the key.
    Released,
    /// It is over.
    Answered {
        /// The HTTP status.
        status: u16,
        /// The answer's header fields.
        headers: Vec<(String, String)>,
        /// `None`: it held a secret, or was too long.
        body: Option<String>,
    },
}

impl IdempotencyRecord {
    /// For how long a key counts.
    pub const KEEP_MS: u64 = 24 * 3_600_000;
    /// How many are kept at most: the newest.
    pub const MAX_COUNT: u64 = 10_000;
    /// The longest body that is kept.
    pub const MAX_BODY_BYTES: usize = 4_096;

    /// Whether it keeps other attempts from beginning.
    #[must_use]
    pub fn holds(&self, now: Millis) -> bool {
        self.state != AttemptState::Released && now.since(self.at) < Self::KEEP_MS
    }
}

impl Keyed for IdempotencyRecord {
    const KEYSPACE: Keyspace = Keyspace::IdempotencyKeys;
}

/// An attempt's place in the order in which they are forgotten.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct IdempotencyTurn {
    /// Counts the attempts.
    pub number: u64,
    /// Under which its record is.
    pub key: Sha256Hash,
    /// Which attempt.
    pub attempt: u64,
}

impl Keyed for IdempotencyTurn {
    const KEYSPACE: Keyspace = Keyspace::IdempotencyExpiry;
}
