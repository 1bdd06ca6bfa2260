//! Keyed state of the cluster: records of one type under ordered keys of bytes.
//!
//! A new table is a variant of [`Keyspace`] and an implementation of [`Keyed`]. Storage, snapshots and
//! backups need not know it. Since format 6. Not for the state of calls.
//!
//! Encryption at rest seals the records and not their keys: a key holds no personal data and no secret.

use serde::Serialize;
use serde::de::DeserializeOwned;

/// A record that is kept under a key; see [`crate::State::keyed`].
pub trait Keyed: Serialize + DeserializeOwned {
    /// Where. No two types share one.
    const KEYSPACE: Keyspace;
}

/// The keys of one type of record. The numbers are part of the persisted format.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Keyspace {
    /// [`crate::access::ApiToken`], by its digest.
    Tokens = 0,
    /// [`crate::access::AuditLog`], under the empty key.
    AuditLog = 1,
    /// [`crate::access::AuditEntry`], by kind and number.
    AuditEntries = 2,
    /// Rate decks.
    Decks = 3,
    /// Their prefixes.
    DeckChunks = 4,
    /// What became of requests with an Idempotency-Key.
    IdempotencyKeys = 5,
    /// When that is forgotten.
    IdempotencyExpiry = 6,
    /// [`crate::alarm::AlarmTable`], under the empty key.
    Alarms = 7,
    /// [`crate::alarm::AlarmEvent`], by number.
    AlarmEvents = 8,
}

/// Records with their keys, as a scan finds them.
pub type KeyedRecords<R> = Vec<(Vec<u8>, R)>;
