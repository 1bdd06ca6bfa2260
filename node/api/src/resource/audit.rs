//! The audit log. An entry includes every input of its hash, so that an export can be verified
//! offline.

use hex::FromHex;
use holdline_model::NodeId;
use holdline_model::access::{AccessRole, AuditChain, AuditEntry, AuditEvent, AuditKind, AuditLog};
use serde::{Deserialize, Serialize};
use utoipa::{IntoParams, ToSchema};

use crate::endpoint::declare;
use crate::enums;
use crate::page::PageView;
use crate::time::{self, Timestamp};

declare! {
    list_audit() ?AuditQuery -> PageView<AuditEntryView>: GET "/v1/audit", ADMIN, OwnTenant, Read;
    get_audit_retention() -> AuditLogView: GET "/v1/audit/retention", ADMIN, AllTenants, Never;
    set_audit_retention() ?AuditRetentionQuery -> AuditLogView:
        PUT "/v1/audit/retention", ADMIN, AllTenants, Change;
}

/// An entry of the audit log.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct AuditEntryView {
    /// The sequence number.
    pub seq: u64,
    /// When the request was made, which may be long before the entry was committed.
    pub at: Timestamp,
    /// The kind of entry.
    #[schema(value_type = enums::AuditEntryKind)]
    pub kind: AuditKind,
    /// The token's name; `null` for an unauthenticated request.
    pub actor: Option<String>,
    /// The token's tenant.
    pub tenant: Option<String>,
    /// The token's role.
    #[schema(value_type = Option<enums::TokenRole>)]
    pub role: Option<AccessRole>,
    /// The client's IP address.
    pub source: Option<String>,
    /// The node that handled the request; `null` for an action of the cluster itself.
    pub node: Option<u64>,
    /// The method, path and query.
    pub action: String,
    /// The HTTP status; `null` for the intent that is logged before a change.
    pub status: Option<u16>,
    /// The number of requests that the entry represents.
    pub count: u64,
    /// The changes made, or the reason for a rejection.
    pub details: Vec<String>,
    /// The request id, which links the intent and the result of a change.
    pub request: String,
    /// The hash of the previous entry with the same tenant, role and outcome.
    pub previous: String,
    /// The SHA-256 hash of all other fields.
    pub hash: String,
}

impl AuditEntryView {
    /// Recomputes the entry's hash. Returns `None` if a field is malformed.
    #[must_use]
    pub fn computed_hash(&self) -> Option<String> {
        Some(hex::encode(self.event()?.hash(self.seq, &FromHex::from_hex(&self.previous).ok()?)))
    }

    /// Returns the name of the entry's hash chain, or `None` if a field is malformed.
    #[must_use]
    pub fn chain(&self) -> Option<String> {
        Some(self.event()?.chain())
    }

    fn event(&self) -> Option<AuditEvent> {
        Some(AuditEvent {
            role: self.role,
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
        })
    }
}

impl From<AuditEntry> for AuditEntryView {
    fn from(AuditEntry { seq, event, previous, hash, .. }: AuditEntry) -> Self {
        let given = |text: String| (!text.is_empty()).then_some(text);
        Self {
            seq,
            at: time::format(event.at),
            kind: event.kind,
            actor: given(event.actor),
            tenant: given(event.tenant),
            role: event.role,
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

/// The retention settings and hash chains of the audit log.
#[derive(Clone, Debug, Serialize, Deserialize, ToSchema)]
pub struct AuditLogView {
    /// How long entries are retained, in seconds.
    pub retention_s: u64,
    /// The maximum size of each chain, in MiB. A tenant's chains have an eighth of it.
    pub max_mib: u64,
    /// The sequence number of the newest entry.
    pub last_seq: u64,
    /// One chain per tenant, role and outcome.
    pub chains: Vec<AuditChainView>,
}

/// A hash chain. Its entries are evicted only by newer entries of the same chain.
#[derive(Clone, Debug, Serialize, Deserialize, ToSchema)]
pub struct AuditChainView {
    /// `TENANT/ROLE/OUTCOME`. The tenant is `*` for tokens for all tenants, and the outcome is
    /// `intent`, `change`, `read`, `failure` or `rejection`.
    pub name: String,
    /// The kind of entry.
    #[schema(value_type = enums::AuditEntryKind)]
    pub kind: AuditKind,
    /// The number of retained entries.
    pub entries: u64,
    /// Their total size.
    pub bytes: u64,
    /// The number of entries purged early because of the size limit.
    pub evicted: u64,
    /// The sequence number of the last purged entry; 0 if there is none.
    pub last_purged_seq: u64,
    /// The hash of the last purged entry, which is the `previous` of the oldest retained one.
    pub anchor: String,
    /// The hash of the newest entry.
    pub head: String,
}

impl From<(AuditLog, Vec<AuditChain>)> for AuditLogView {
    fn from((log, chains): (AuditLog, Vec<AuditChain>)) -> Self {
        // A chain may have grown since the log's metadata was read.
        let last_seq = chains.iter().map(|chain| chain.last).fold(log.last, u64::max);
        let chains = chains.into_iter().map(|chain| AuditChainView {
            name: chain.name,
            kind: chain.kind,
            entries: chain.entries,
            bytes: chain.bytes,
            evicted: chain.evicted,
            last_purged_seq: chain.purged,
            anchor: hex::encode(chain.anchor),
            head: hex::encode(chain.head),
        });
        let (retention_s, max_mib) = (log.retention.keep_ms / 1_000, log.retention.max_bytes >> 20);
        Self { retention_s, max_mib, last_seq, chains: chains.collect() }
    }
}

#[derive(Clone, Debug, Default, Serialize, Deserialize, IntoParams)]
#[serde(deny_unknown_fields)]
#[into_params(parameter_in = Query)]
pub struct AuditQuery {
    /// Only entries of this kind
    #[param(value_type = Option<enums::AuditEntryKind>, inline)]
    pub kind: Option<AuditKind>,
    /// Only entries of the token with this name
    pub actor: Option<String>,
    /// Only entries of this tenant's tokens; `*` selects the tokens for all tenants
    pub tenant: Option<String>,
    /// Only this far back from now, such as 1h or 7d; cannot be combined with `from` or `to`
    pub since: Option<String>,
    /// Only entries at or after this time: RFC 3339, a date, or Unix milliseconds
    pub from: Option<String>,
    /// Only entries before this time
    pub to: Option<String>,
    /// Return the newest entries first
    #[serde(default)]
    pub reverse: bool,
    /// Maximum number of items
    #[param(minimum = 1, maximum = 1000, default = 100)]
    pub limit: Option<usize>,
    /// `next` from the previous page, or the `seq` of the last entry received
    pub cursor: Option<String>,
}

#[derive(Clone, Debug, Default, Serialize, Deserialize, IntoParams)]
#[serde(deny_unknown_fields)]
#[into_params(parameter_in = Query)]
pub struct AuditRetentionQuery {
    /// How long entries are retained, in seconds; unchanged if omitted
    #[param(minimum = 86_400, maximum = 3153600000u64)]
    pub retention_s: Option<u64>,
    /// Maximum size of each hash chain, in MiB; unchanged if omitted
    #[param(minimum = 1, maximum = 1024)]
    pub max_mib: Option<u64>,
    /// Confirm a shorter retention or a smaller size, which deletes entries permanently
    #[param(default = false)]
    #[serde(default)]
    pub yes: bool,
}
