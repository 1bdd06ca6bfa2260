//! Writes API tokens and audit events during faults, so that the state hash comparison covers those
//! tables.

use holdline_control::{ClusterApiError, NodeApi};
use holdline_model::NodeId;
use holdline_model::access::{
    AccessCommand, AccessRole, ApiToken, AttemptState, AuditEvent, AuditRetention,
    IdempotencyRecord,
};

/// Audits a drain and creates a token for it. An undrain revokes the token.
pub(crate) async fn audit_drain(
    api: &NodeApi,
    node: NodeId,
    draining: bool,
) -> Result<u64, ClusterApiError> {
    let at = api.now();
    let actor = format!("drains-{node}");
    let digest = [node.0.to_le_bytes()[0]; 32];
    let request = at.0 << 8 | node.0;
    api.audit(AuditEvent { at, request, actor: actor.clone(), ..AuditEvent::default() }).await?;
    if !draining {
        return api.change_access(AccessCommand::RevokeToken(digest)).await;
    }
    let token = ApiToken {
        name: actor.into(),
        role: AccessRole::Operator,
        tenant: None,
        digest,
        is_certificate: false,
        created_at: at,
        created_by: ApiToken::ROOT.into(),
        expires_at: None,
    };
    api.change_access(AccessCommand::PutToken { token, replaces: None }).await?;
    let at = api.now();
    for state in [AttemptState::InProgress, AttemptState::Released] {
        let record = IdempotencyRecord { attempt: at.0, fingerprint: digest, at, state };
        api.change_access(AccessCommand::Attempt { key: digest, record }).await?;
    }
    api.change_access(AccessCommand::RetainAudit(AuditRetention::MIN)).await
}
