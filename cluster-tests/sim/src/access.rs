//! Writes API tokens and audit events during faults, so that the state hash comparison covers those
//! tables.

use holdline_control::Control;
use holdline_model::NodeId;
use holdline_model::access::{
    AccessCommand, AccessRole, ApiToken, AttemptState, AuditEvent, AuditRetention,
    IdempotencyRecord,
};
use holdline_runtime::ReplicaError;

/// Audits a drain and creates a token for it. An undrain revokes the token.
pub(crate) async fn audit_drain(
    control: &Control,
    node: NodeId,
    draining: bool,
) -> Result<u64, ReplicaError> {
    let at = control.replica.clock.utc();
    let actor = format!("drains-{node}");
    let digest = [node.0.to_le_bytes()[0]; 32];
    let request = at.0 << 8 | node.0;
    control
        .audit
        .record(AuditEvent { at, request, actor: actor.clone(), ..AuditEvent::default() })
        .await?;
    if !draining {
        return control.access.change(AccessCommand::RevokeToken(digest)).await;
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
    control.access.change(AccessCommand::PutToken { token, replaces: None }).await?;
    let at = control.replica.clock.utc();
    for state in [AttemptState::InProgress, AttemptState::Released] {
        let record = IdempotencyRecord { attempt: at.0, fingerprint: digest, at, state };
        control.access.change(AccessCommand::Attempt { key: digest, record }).await?;
    }
    control.access.change(AccessCommand::RetainAudit(AuditRetention::MIN)).await
}
