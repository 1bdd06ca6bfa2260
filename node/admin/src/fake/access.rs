//! Tokens and the audit log, using the real state machine over in-memory maps.

use async_trait::async_trait;
use holdline_apply::testing::MapState;
use holdline_apply::{LogPosition, apply};
use holdline_model::access::{
    AccessCommand, AccessRole, ApiToken, AuditEntry, AuditEvent, AuditKind, AuditLog,
    IdempotencyRecord, Sha256Hash,
};
use holdline_model::{Command, NodeId, State as _};
use holdline_storage::ScanOrder;
use parking_lot::Mutex;
use sha2::{Digest as _, Sha256};

use super::{Fake, START};
use crate::cluster_api::{AccessApi, ClusterApiError};

/// The access state. It starts with a viewer token named `grafana`.
#[derive(Debug)]
pub struct FakeAccess(pub Mutex<MapState>);

impl FakeAccess {
    /// Creates a token and returns its secret.
    pub fn grant(&self, name: &str, role: AccessRole, tenant: Option<&str>) -> String {
        let secret = format!("hlt_{name}");
        let token = ApiToken {
            name: name.into(),
            role,
            tenant: tenant.map(Into::into),
            digest: Sha256::digest(&secret).into(),
            is_certificate: false,
            created_at: START,
            created_by: ApiToken::ROOT.into(),
            expires_at: None,
        };
        self.apply(AccessCommand::PutToken { token, replaces: None }).unwrap();
        secret
    }

    fn apply(&self, command: AccessCommand) -> Result<u64, ClusterApiError> {
        let (at, command) =
            (LogPosition { index: 1, position: 0 }, Command::Access(command.into()));
        let reply = apply(&mut *self.0.lock(), at, &command, &mut Vec::new()).unwrap();
        reply.entry().unwrap().map_err(ClusterApiError::Rejected)
    }
}

impl Default for FakeAccess {
    fn default() -> Self {
        let access = Self(Mutex::default());
        access.grant("grafana", AccessRole::Viewer, None);
        access
    }
}

#[async_trait]
impl AccessApi for Fake {
    async fn token(&self, digest: Sha256Hash) -> Result<Option<ApiToken>, ClusterApiError> {
        Ok(self.access.0.lock().keyed(&digest).unwrap())
    }

    async fn tokens(&self) -> Result<Vec<ApiToken>, ClusterApiError> {
        let all = self.access.0.lock().scan_keyed(&[], usize::MAX).unwrap();
        Ok(all.into_iter().map(|(_, token)| token).collect())
    }

    async fn attempt(&self, key: Sha256Hash) -> Result<Option<IdempotencyRecord>, ClusterApiError> {
        Ok(self.access.0.lock().keyed(&key).unwrap())
    }

    async fn change_access(&self, command: AccessCommand) -> Result<u64, ClusterApiError> {
        self.check_quorum()?;
        self.access.apply(command)
    }

    async fn audit(&self, event: AuditEvent) -> Result<(), ClusterApiError> {
        let (node, at) = (NodeId(1), event.at);
        let events = vec![AuditEvent { node: Some(node), ..event }];
        self.access.apply(AccessCommand::Audit { node, events, at }).map(drop)
    }

    async fn commit_audit(&self) -> Result<(), ClusterApiError> {
        self.check_quorum()
    }

    async fn audit_log(&self) -> Result<AuditLog, ClusterApiError> {
        Ok(self.access.0.lock().keyed(&[]).unwrap().unwrap_or_default())
    }

    async fn audit_entries(
        &self,
        (kind, seq): (AuditKind, u64),
        order: ScanOrder,
        limit: usize,
    ) -> Result<Vec<AuditEntry>, ClusterApiError> {
        let all = self.access.0.lock().scan_keyed(&[], usize::MAX).unwrap();
        let (mut before, later): (Vec<_>, Vec<_>) =
            all.into_iter().partition(|(key, _)| *key < AuditEntry::key(kind, seq));
        before.reverse();
        let found = if order == ScanOrder::Forward { later } else { before };
        Ok(found.into_iter().take(limit).map(|(_, entry)| entry).collect())
    }
}
