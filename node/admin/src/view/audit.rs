//! The audit log. An entry has all that its hash is made of, so that an export can be verified elsewhere.

use hex::FromHex;
use holdline_model::NodeId;
use holdline_model::access::{AuditEntry, AuditEvent, AuditKind, AuditLog};
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use super::time::{self, Timestamp};
use super::words;

/// Who did what, from where, when, and with which result.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct AuditEntryView {
    /// Its number in the log.
    pub seq: u64,
    /// When it happened; that may be long before it could be committed.
    pub at: Timestamp,
    /// Each kind is a hash chain of its own.
    #[schema(value_type = words::AuditEntryKind)]
    pub kind: AuditKind,
    /// The token's name; `null`: a stranger.
    pub actor: Option<String>,
    /// The token's tenant.
    pub tenant: Option<String>,
    /// The client's IP address.
    pub source: Option<String>,
    /// The node that was asked; `null`: the cluster did it by itself.
    pub node: Option<u64>,
    /// Method, path and query.
    pub action: String,
    /// The HTTP status; `null`: the intent, which is written before a change is made.
    pub status: Option<u16>,
    /// For how many requests it stands.
    pub count: u64,
    /// The difference, a line each; or why it was refused.
    pub details: Vec<String>,
    /// What the intent and the result of a change share.
    pub request: String,
    /// The hash of the entry of its kind before it.
    pub previous: String,
    /// SHA-256 of all this.
    pub hash: String,
}

impl AuditEntryView {
    /// The hash of what it says; `None` if that cannot be read.
    #[must_use]
    pub fn computed_hash(&self) -> Option<String> {
        let event = AuditEvent {
            kind: self.kind,
            at: time::parse(&self.at)?,
            node: self.node.map(NodeId),
            request: u64::from_be_bytes(FromHex::from_hex(&self.request).ok()?),
            actor: self.actor.clone().unwrap_or_default(),
            tenant: self.tenant.clone().unwrap_or_default(),
            source: self.source.clone().unwrap_or_default(),
            action: self.action.clone(),
            status: self.status,
            count: self.count,
            details: self.details.clone(),
        };
        Some(hex::encode(event.hash(self.seq, &FromHex::from_hex(&self.previous).ok()?)))
    }
}

impl From<AuditEntry> for AuditEntryView {
    fn from(AuditEntry { seq, event, previous, hash }: AuditEntry) -> Self {
        let given = |text: String| (!text.is_empty()).then_some(text);
        Self {
            seq,
            at: time::format(event.at),
            kind: event.kind,
            actor: given(event.actor),
            tenant: given(event.tenant),
            source: given(event.source),
            node: event.node.map(|node| node.0),
            action: event.action,
            status: event.status,
            count: event.count,
            details: event.details,
            request: hex::encode(event.request.to_be_bytes()),
            previous: hex::encode(previous),
            hash: hex::encode(hash),
        }
    }
}

/// What is kept of the audit log.
#[derive(Clone, Debug, Serialize, Deserialize, ToSchema)]
pub struct AuditLogView {
    /// For how many seconds.
    pub retention_s: u64,
    /// How many MiB of each kind, at most.
    pub max_mib: u64,
    /// The number of the newest entry.
    pub last_seq: u64,
    /// One for each kind.
    pub chains: Vec<AuditChainView>,
}

/// The entries of one kind.
#[derive(Clone, Debug, Serialize, Deserialize, ToSchema)]
pub struct AuditChainView {
    /// Which.
    #[schema(value_type = words::AuditEntryKind)]
    pub kind: AuditKind,
    /// How many are kept.
    pub entries: u64,
    /// Their size.
    pub bytes: u64,
    /// How many were purged before their time, for lack of room.
    pub evicted: u64,
    /// The number of the last one that was purged; 0 if none was.
    pub last_purged_seq: u64,
    /// Its hash: the `previous` of the oldest one.
    pub anchor: String,
    /// The hash of the newest one.
    pub head: String,
}

impl From<AuditLog> for AuditLogView {
    fn from(log: AuditLog) -> Self {
        let chains =
            AuditKind::ALL.into_iter().zip(log.chains).map(|(kind, chain)| AuditChainView {
                kind,
                entries: chain.entries,
                bytes: chain.bytes,
                evicted: chain.evicted,
                last_purged_seq: chain.purged,
                anchor: hex::encode(chain.anchor),
                head: hex::encode(chain.head),
            });
        let (retention_s, max_mib) = (log.retention.keep_ms / 1_000, log.retention.max_bytes >> 20);
        Self { retention_s, max_mib, last_seq: log.last, chains: chains.collect() }
    }
}
