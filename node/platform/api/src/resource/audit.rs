//! The audit log. An entry includes every input of its hash, so that an export can be verified
//! offline.

use std::collections::BTreeSet;

use hex::FromHex;
use holdline_derive::{TenantQuery, View, endpoints};
use holdline_model::NodeId;
use holdline_model::access::{AccessRole, AuditChain, AuditEntry, AuditEvent, AuditKind, AuditLog};
use serde::{Deserialize, Serialize};
use utoipa::{IntoParams, ToSchema};

use crate::operation::status;
use crate::page::PageView;
use crate::schema;
use crate::table::{Cell, Tone};
use crate::time::{self, Timestamp};

endpoints! {
    handler: AuditApi,
    tag: "access",

    /// List audit log entries; a tenant's admin sees only the entries of that tenant's tokens
    fn list_audit(query: AuditQuery) -> PageView<AuditEntryView> {
        route: GET "/v1/audit",
        roles: ADMIN,
        scope: OwnTenant,
        audit: Read,
        responses: [status(200, "A page, which may be short although `next` is set")],
    }

    /// Show the audit log's retention and both ends of each hash chain
    fn get_audit_retention(query: AuditChainQuery) -> AuditLogView {
        route: GET "/v1/audit/retention",
        roles: ADMIN,
        audit: Never,
        responses: [status(200, "The retention, and a page of the chains")],
    }

    /// Set the audit log's retention period and maximum size
    fn set_audit_retention(query: AuditRetentionQuery) -> AuditLogView {
        route: PUT "/v1/audit/retention",
        roles: ADMIN,
        audit: Change,
        responses: [status(200, "The new retention")],
        problems: [ConfirmationRequired],
    }
}

/// An entry of the audit log.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema, View)]
pub struct AuditEntryView {
    #[view(tenant, column = "Seq", cell = Self::seq)]
    pub seq: u64,
    /// When the request was made, which may be long before the entry was committed.
    #[view(tenant, column = "Time")]
    pub at: Timestamp,
    #[view(tenant, column = "Kind")]
    #[schema(value_type = schema::AuditEntryKind)]
    pub kind: AuditKind,
    /// The token's name; `null` for an unauthenticated request.
    #[view(tenant, column = "Actor", cell = Self::qualified_actor)]
    pub actor: Option<String>,
    /// The token's tenant.
    #[view(tenant)]
    pub tenant: Option<String>,
    /// The token's role.
    #[view(tenant)]
    #[schema(value_type = Option<schema::TokenRole>)]
    pub role: Option<AccessRole>,
    /// The client's IP address.
    #[view(tenant, column = "Source")]
    pub source: Option<String>,
    /// The node that handled the request; `null` for an action of the cluster itself.
    #[view(tenant, column = "Node")]
    #[schema(value_type = Option<u64>)]
    pub node: Option<NodeId>,
    /// The HTTP status; `null` for the intent that is logged before a change.
    #[view(tenant, column = "Status", cell = Self::outcome)]
    pub status: Option<u16>,
    /// The method, path and query.
    #[view(tenant, column = "Action", cell = Self::counted_action)]
    pub action: String,
    /// The number of requests that the entry represents.
    #[view(tenant)]
    pub count: u64,
    /// The changes made, or the reason for a rejection.
    #[view(tenant)]
    pub details: Vec<String>,
    /// The request id, which links the intent and the result of a change.
    #[view(tenant)]
    pub request: String,
    /// The hash of the previous entry with the same tenant, role and outcome.
    #[view(tenant)]
    pub previous: String,
    /// The SHA-256 hash of all other fields.
    #[view(tenant)]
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

    /// Returns the entries that a list shows. A change is logged twice, as an intent and then with
    /// its result, so an intent is omitted if its result is among the entries. So is a tenant's copy
    /// of an operator's change.
    #[must_use]
    pub fn without_completed_intents(entries: &[Self]) -> Vec<&Self> {
        let results = entries.iter().filter(|entry| entry.status.is_some());
        let originals = results.filter(|entry| !entry.is_copy());
        let completed: BTreeSet<_> = originals.map(|entry| &entry.request).collect();
        let is_shown = |entry: &&Self| {
            (entry.status.is_some() && !entry.is_copy()) || !completed.contains(&entry.request)
        };
        entries.iter().filter(is_shown).collect()
    }

    fn seq(&self) -> Cell {
        Cell::Number(self.seq.to_string())
    }

    /// Returns whether this is a tenant's copy of an operator's change, which does not name the operator.
    const fn is_copy(&self) -> bool {
        self.tenant.is_some() && self.actor.is_none() && matches!(self.status, Some(..400))
    }

    fn qualified_actor(&self) -> String {
        let unnamed = if self.is_copy() { "(operator)" } else { "(unauthenticated)" };
        let actor = self.actor.as_deref().unwrap_or(unnamed);
        self.tenant.as_ref().map_or_else(|| actor.to_owned(), |tenant| format!("{tenant}/{actor}"))
    }

    fn outcome(&self) -> Cell {
        match self.status {
            None => Cell::State(Tone::Warn, "started".to_owned()),
            Some(code @ ..400) => Cell::State(Tone::Good, code.to_string()),
            Some(code) => Cell::State(Tone::Bad, code.to_string()),
        }
    }

    fn counted_action(&self) -> String {
        match self.count {
            0 | 1 => self.action.clone(),
            count => format!("{} ({count} times)", self.action),
        }
    }

    fn event(&self) -> Option<AuditEvent> {
        Some(AuditEvent {
            role: self.role,
            kind: self.kind,
            at: time::parse(&self.at)?,
            node: self.node,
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
            node: event.node,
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
    /// A page of the chains, in the order of their names. There is one per tenant, role and outcome.
    pub chains: Vec<AuditChainView>,
    /// The cursor of the next page of chains; `null` at the end.
    pub next: Option<String>,
}

/// A hash chain. Its entries are evicted only by newer entries of the same chain.
#[derive(Clone, Debug, Serialize, Deserialize, ToSchema, View)]
pub struct AuditChainView {
    /// `TENANT/ROLE/OUTCOME`. The tenant is `*` for tokens for all tenants, and the outcome is
    /// `intent`, `change`, `read`, `failure` or `rejection`.
    #[view(column = "Chain")]
    pub name: String,
    /// The kind of entry.
    #[schema(value_type = schema::AuditEntryKind)]
    pub kind: AuditKind,
    /// The number of retained entries.
    #[view(column = "Entries")]
    pub entries: u64,
    /// Their total size.
    #[view(column = "KiB", cell = Self::kib)]
    pub bytes: u64,
    /// The number of entries purged early because of the size limit.
    #[view(column = "Evicted")]
    pub evicted: u64,
    /// The sequence number of the newest entry.
    pub last_seq: u64,
    /// The sequence number of the last purged entry; 0 if there is none.
    pub last_purged_seq: u64,
    /// The hash of the last purged entry, which is the `previous` of the oldest retained one.
    pub anchor: String,
    /// The hash of the newest entry.
    pub head: String,
}

impl AuditChainView {
    const fn kib(&self) -> u64 {
        self.bytes.div_ceil(1024)
    }
}

impl AuditLogView {
    #[must_use]
    pub fn new(log: &AuditLog, chains: Vec<AuditChain>, next: Option<String>) -> Self {
        // A chain may have grown since the log's metadata was read.
        let last_seq = chains.iter().map(|chain| chain.last).fold(log.last, u64::max);
        let chains = chains.into_iter().map(|chain| AuditChainView {
            name: chain.name,
            kind: chain.kind,
            entries: chain.entries,
            bytes: chain.bytes,
            evicted: chain.evicted,
            last_seq: chain.last,
            last_purged_seq: chain.purged,
            anchor: hex::encode(chain.anchor),
            head: hex::encode(chain.head),
        });
        let retention_s = log.retention.keep_ms / 1_000;
        let max_mib = log.retention.max_bytes >> 20;
        Self { retention_s, max_mib, last_seq, chains: chains.collect(), next }
    }
}

#[derive(Clone, Debug, Default, Serialize, Deserialize, IntoParams, TenantQuery)]
#[serde(deny_unknown_fields)]
#[into_params(parameter_in = Query)]
pub struct AuditQuery {
    /// Only entries of this kind
    #[view(tenant)]
    #[param(value_type = Option<schema::AuditEntryKind>, inline)]
    pub kind: Option<AuditKind>,
    /// Only entries of the token with this name
    #[view(tenant)]
    pub actor: Option<String>,
    /// Only entries of this tenant's tokens; `*` selects the tokens for all tenants
    #[view(tenant)]
    pub tenant: Option<String>,
    /// Only entries whose action or details contain this text
    #[view(tenant)]
    pub search: Option<String>,
    /// Only this far back from now, such as 1h or 7d; cannot be combined with `from` or `to`
    #[view(tenant)]
    pub since: Option<String>,
    /// Only entries at or after this time: RFC 3339, a date, or Unix milliseconds
    #[view(tenant)]
    pub from: Option<String>,
    /// Only entries before this time
    #[view(tenant)]
    pub to: Option<String>,
    /// Return the newest entries first
    #[view(tenant)]
    #[serde(default)]
    pub reverse: bool,
    /// Maximum number of items
    #[view(tenant)]
    #[param(minimum = 1, maximum = 1000, default = 100)]
    pub limit: Option<usize>,
    /// `next` from the previous page, or the `seq` of the last entry received
    #[view(tenant)]
    pub cursor: Option<String>,
}

#[derive(Clone, Debug, Default, Serialize, Deserialize, IntoParams, TenantQuery)]
#[serde(deny_unknown_fields)]
#[into_params(parameter_in = Query)]
pub struct AuditChainQuery {
    /// Only the chains of this tenant; `*` selects those of the tokens for all tenants
    pub tenant: Option<String>,
    /// Maximum number of chains
    #[param(minimum = 1, maximum = 1000, default = 100)]
    pub limit: Option<usize>,
    /// `next` from the previous page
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
