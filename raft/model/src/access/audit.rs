//! The audit log: entries with one numbering, in three hash chains.
//!
//! Each kind has its chain and its room, so that neither a reader nor a stranger pushes changes out.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use sha2::{Digest as _, Sha256};

use super::Sha256Hash;
use crate::{Keyed, Keyspace, Millis, NodeId};

/// What there is once of the audit log.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct AuditLog {
    /// The number of the newest entry; they count from 1.
    pub last: u64,
    /// In the order of [`AuditKind::ALL`].
    pub chains: [AuditChain; 3],
    /// What is kept.
    pub retention: AuditRetention,
    /// The [`AuditEvent::id`] that came last from each node's spool: up to there it is a repetition.
    pub spooled: BTreeMap<NodeId, (u64, Option<u16>)>,
}

impl AuditLog {
    /// Events that one command appends at most.
    pub const MAX_APPEND: usize = 24;
}

impl Keyed for AuditLog {
    const KEYSPACE: Keyspace = Keyspace::AuditLog;
}

/// Both ends of the chain of one kind.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct AuditChain {
    /// The number of the last entry that was purged; 0 if none was.
    pub purged: u64,
    /// Its hash, which the oldest entry names as the previous one.
    pub anchor: Sha256Hash,
    /// The hash of the newest entry.
    pub head: Sha256Hash,
    /// Entries that are kept.
    pub entries: u64,
    /// Their [`AuditEvent::bytes`].
    pub bytes: u64,
    /// Entries that were purged before their time, for lack of room.
    pub evicted: u64,
}

/// How long entries are kept, and how many.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct AuditRetention {
    /// Older ones are purged.
    pub keep_ms: u64,
    /// Of each kind; beyond it the oldest are purged. This bounds what a snapshot holds of them.
    pub max_bytes: u64,
}

impl AuditRetention {
    /// The least that can be set: nobody wipes today's traces by it.
    pub const MIN: Self = Self { keep_ms: DAY_MS, max_bytes: 1 << 20 };
    /// The most.
    pub const MAX: Self = Self { keep_ms: 36_500 * DAY_MS, max_bytes: 1 << 30 };

    /// Whether it lies between the two.
    #[must_use]
    pub fn is_within_bounds(self) -> bool {
        (Self::MIN.keep_ms..=Self::MAX.keep_ms).contains(&self.keep_ms)
            && (Self::MIN.max_bytes..=Self::MAX.max_bytes).contains(&self.max_bytes)
    }
}

impl Default for AuditRetention {
    fn default() -> Self {
        Self { keep_ms: 400 * DAY_MS, max_bytes: 16 << 20 }
    }
}

/// An event at its place in the log.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct AuditEntry {
    /// Its number.
    pub seq: u64,
    /// What happened.
    pub event: AuditEvent,
    /// The hash of the entry of its kind before it; zeros for the first.
    pub previous: Sha256Hash,
    /// What [`AuditEvent::hash`] said when it was appended.
    pub hash: Sha256Hash,
}

impl AuditEntry {
    /// The key of an entry.
    #[must_use]
    pub fn key(kind: AuditKind, seq: u64) -> Vec<u8> {
        [&[kind as u8], &seq.to_be_bytes()[..]].concat()
    }
}

impl Keyed for AuditEntry {
    const KEYSPACE: Keyspace = Keyspace::AuditEntries;
}

/// Who did what, from where, when, with which result. A text that does not apply is empty.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct AuditEvent {
    /// Its chain.
    pub kind: AuditKind,
    /// When.
    pub at: Millis,
    /// Which node was asked; `None`: the cluster did it by itself.
    pub node: Option<NodeId>,
    /// A random number, which the intent and the result of a change share.
    pub request: u64,
    /// The token's name.
    pub actor: String,
    /// The token's tenant.
    pub tenant: String,
    /// The client's IP address.
    pub source: String,
    /// Method, path and query.
    pub action: String,
    /// The HTTP status; `None`: this is the intent, written before the change is made.
    pub status: Option<u16>,
    /// For how many requests it stands.
    pub count: u64,
    /// The difference, a line each; or why it was refused.
    pub details: Vec<String>,
}

impl AuditEvent {
    /// The largest one, in [`Self::bytes`].
    pub const MAX_BYTES: u64 = 16 << 10;

    /// What tells it from the others of its node.
    #[must_use]
    pub const fn id(&self) -> (u64, Option<u16>) {
        (self.request, self.status)
    }

    /// The room that its entry takes, about.
    #[must_use]
    pub fn bytes(&self) -> u64 {
        128 + self.texts().map(|text| text.len() as u64 + 1).sum::<u64>()
    }

    /// The hash of its entry. `docs/access.md` tells others how to compute it.
    #[must_use]
    pub fn hash(&self, seq: u64, previous: &Sha256Hash) -> Sha256Hash {
        let mut hash = Sha256::new_with_prefix(previous);
        let node = self.node.map_or(0, |node| node.0);
        let status = self.status.map_or(0, u64::from);
        for number in [seq, self.at.0, node, self.request, status, self.count] {
            hash.update(number.to_be_bytes());
        }
        for text in self.texts() {
            hash.update((text.len() as u64).to_be_bytes());
            hash.update(text);
        }
        hash.finalize().into()
    }

    fn texts(&self) -> impl Iterator<Item = &str> {
        let always = [self.kind.as_str(), &self.actor, &self.tenant, &self.source, &self.action];
        always.into_iter().chain(self.details.iter().map(String::as_str))
    }
}

/// What an entry is about.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum AuditKind {
    /// Somebody who may has asked for a change.
    #[default]
    Change,
    /// Personal data was read.
    Read,
    /// Somebody had no valid token, or not the role.
    Refusal,
}

impl AuditKind {
    /// All kinds.
    pub const ALL: [Self; 3] = [Self::Change, Self::Read, Self::Refusal];

    /// Its name.
    #[must_use]
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Change => "change",
            Self::Read => "read",
            Self::Refusal => "refusal",
        }
    }
}

const DAY_MS: u64 = 24 * 3_600 * 1_000;
