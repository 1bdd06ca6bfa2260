//! Tokens and the audit log, as the API reads and changes them.

use async_trait::async_trait;
use holdline_model::access::{
    AccessCommand, ApiToken, AuditEntry, AuditEvent, AuditKind, AuditLog, IdempotencyRecord,
    Sha256Hash,
};
use holdline_storage::ScanOrder;

use super::ClusterApiError;

/// Tokens and the audit log.
#[async_trait]
pub trait AccessApi: Send + Sync + 'static {
    /// The token with this digest, as far as this node knows.
    async fn token(&self, digest: Sha256Hash) -> Result<Option<ApiToken>, ClusterApiError>;

    /// All tokens, in no order.
    async fn tokens(&self) -> Result<Vec<ApiToken>, ClusterApiError>;

    /// The last attempt with this idempotency key, as far as this node knows.
    async fn attempt(&self, key: Sha256Hash) -> Result<Option<IdempotencyRecord>, ClusterApiError>;

    /// Commits a change; returns the index of that entry.
    async fn change_access(&self, command: AccessCommand) -> Result<u64, ClusterApiError>;

    /// Takes an event for the audit log. It needs no majority, and outlives the process when this returns.
    /// Repeated reads and floods of refusals are only counted.
    async fn audit(&self, event: AuditEvent) -> Result<(), ClusterApiError>;

    /// Waits until the events that this node has taken are committed.
    async fn commit_audit(&self) -> Result<(), ClusterApiError>;

    /// Its retention and the ends of its chains.
    async fn audit_log(&self) -> Result<AuditLog, ClusterApiError>;

    /// Up to `limit` entries in the order of their keys: from this one on, or back from before it.
    async fn audit_entries(
        &self,
        bound: (AuditKind, u64),
        order: ScanOrder,
        limit: usize,
    ) -> Result<Vec<AuditEntry>, ClusterApiError>;
}
