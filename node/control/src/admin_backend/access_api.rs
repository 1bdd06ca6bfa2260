//! Admin API backend: API tokens and the audit log.

use holdline_model::Command;
use holdline_model::access::{
    AccessCommand, ApiToken, AuditEntry, AuditEvent, AuditKind, AuditLog, IdempotencyRecord,
    Sha256Hash,
};
use holdline_storage::ScanOrder;

use super::api::NodeApi;
use crate::error::ClusterApiError;

impl NodeApi {
    /// Returns the token with this digest from the local state.
    pub async fn token(&self, digest: Sha256Hash) -> Result<Option<ApiToken>, ClusterApiError> {
        self.read(move |state| state.keyed(&digest)).await
    }

    /// Returns all tokens, unordered.
    pub async fn tokens(&self) -> Result<Vec<ApiToken>, ClusterApiError> {
        let all = self.read(|state| state.scan_keyed(&[], ApiToken::MAX_COUNT)).await?;
        Ok(all.into_iter().map(|(_, token)| token).collect())
    }

    /// Returns the last attempt with this idempotency key from the local state.
    pub async fn attempt(
        &self,
        key: Sha256Hash,
    ) -> Result<Option<IdempotencyRecord>, ClusterApiError> {
        self.read(move |state| state.keyed(&key)).await
    }

    /// Commits a command and returns the log index.
    pub async fn change_access(&self, command: AccessCommand) -> Result<u64, ClusterApiError> {
        self.committed(&Command::Access(Box::new(command))).await
    }

    /// Spools an audit event to disk, which needs no quorum. Repeated reads and floods of
    /// rejections are only counted.
    pub async fn audit(&self, event: AuditEvent) -> Result<(), ClusterApiError> {
        self.audit.record(event).await
    }

    /// Waits until the events spooled by this node are committed.
    pub async fn commit_audit(&self) -> Result<(), ClusterApiError> {
        self.audit.committed().await
    }

    /// Returns the audit log's retention settings and both ends of each hash chain.
    pub async fn audit_log(&self) -> Result<AuditLog, ClusterApiError> {
        Ok(self.read(|state| state.keyed(&[])).await?.unwrap_or_default())
    }

    /// Returns up to `limit` entries in key order: forwards from `bound` inclusive, or backwards
    /// from `bound` exclusive.
    pub async fn audit_entries(
        &self,
        (kind, seq): (AuditKind, u64),
        order: ScanOrder,
        limit: usize,
    ) -> Result<Vec<AuditEntry>, ClusterApiError> {
        let key = AuditEntry::key(kind, seq);
        let found = self.read(move |state| match order {
            ScanOrder::Forward => state.scan_keyed(&key, limit),
            ScanOrder::Backward => state.scan_keyed_back(&key, limit),
        });
        Ok(found.await?.into_iter().map(|(_, entry)| entry).collect())
    }
}
