//! The part of [`super::ClusterApi`] for access control.

use async_trait::async_trait;
use holdline_model::access::{
    AccessCommand, ApiToken, AuditEntry, AuditEvent, AuditKind, AuditLog, IdempotencyRecord,
    Sha256Hash,
};
use holdline_storage::ScanOrder;

use super::ClusterApiError;

/// Tokens, idempotency keys and the audit log.
#[async_trait]
pub trait AccessApi: Send + Sync + 'static {
    /// Returns the token with this digest from the local state.
    async fn token(&self, digest: Sha256Hash) -> Result<Option<ApiToken>, ClusterApiError>;

    /// Returns all tokens, unordered.
    async fn tokens(&self) -> Result<Vec<ApiToken>, ClusterApiError>;

    /// Returns the last attempt with this idempotency key from the local state.
    async fn attempt(&self, key: Sha256Hash) -> Result<Option<IdempotencyRecord>, ClusterApiError>;

    /// Commits a command and returns the log index.
    async fn change_access(&self, command: AccessCommand) -> Result<u64, ClusterApiError>;

    /// Spools an audit event to disk, which needs no quorum. Repeated reads and floods of
    /// rejections are only counted.
    async fn audit(&self, event: AuditEvent) -> Result<(), ClusterApiError>;

    /// Waits until the events spooled by this node are committed.
    async fn commit_audit(&self) -> Result<(), ClusterApiError>;

    /// Returns the audit log's retention settings and both ends of each hash chain.
    async fn audit_log(&self) -> Result<AuditLog, ClusterApiError>;

    /// Returns up to `limit` entries in key order: forwards from `bound` inclusive, or backwards
    /// from `bound` exclusive.
    async fn audit_entries(
        &self,
        bound: (AuditKind, u64),
        order: ScanOrder,
        limit: usize,
    ) -> Result<Vec<AuditEntry>, ClusterApiError>;
}
