//! Admin API backend: API tokens and the audit log.

use async_trait::async_trait;
use holdline_admin::cluster_api::{AccessApi, ClusterApiError};
use holdline_model::Command;
use holdline_model::access::{
    AccessCommand, ApiToken, AuditEntry, AuditEvent, AuditKind, AuditLog, IdempotencyRecord,
    Sha256Hash,
};
use holdline_storage::ScanOrder;

use super::api::NodeApi;

#[async_trait]
impl AccessApi for NodeApi {
    async fn token(&self, digest: Sha256Hash) -> Result<Option<ApiToken>, ClusterApiError> {
        self.read(move |state| state.keyed(&digest)).await
    }

    async fn tokens(&self) -> Result<Vec<ApiToken>, ClusterApiError> {
        let all = self.read(|state| state.scan_keyed(&[], ApiToken::MAX_COUNT)).await?;
        Ok(all.into_iter().map(|(_, token)| token).collect())
    }

    async fn attempt(&self, key: Sha256Hash) -> Result<Option<IdempotencyRecord>, ClusterApiError> {
        self.read(move |state| state.keyed(&key)).await
    }

    async fn change_access(&self, command: AccessCommand) -> Result<u64, ClusterApiError> {
        self.committed(&Command::Access(Box::new(command))).await
    }

    async fn audit(&self, event: AuditEvent) -> Result<(), ClusterApiError> {
        self.audit.record(event).await
    }

    async fn commit_audit(&self) -> Result<(), ClusterApiError> {
        self.audit.committed().await
    }

    async fn audit_log(&self) -> Result<AuditLog, ClusterApiError> {
        Ok(self.read(|state| state.keyed(&[])).await?.unwrap_or_default())
    }

    async fn audit_entries(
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
