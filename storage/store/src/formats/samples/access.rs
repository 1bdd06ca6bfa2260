//! Samples of API tokens and the audit log.

use holdline_model::access::*;
use holdline_model::{CdrId, Command, Millis, NodeId};

pub(crate) fn token() -> ApiToken {
    ApiToken {
        name: "a".into(),
        role: AccessRole::Billing,
        tenant: Some("b".into()),
        digest: [7; 32],
        is_certificate: true,
        created_at: Millis(3),
        created_by: "c".into(),
        expires_at: Some(Millis(4)),
    }
}

pub(crate) fn call_key() -> (IdempotencyRecord, IdempotencyExpiry) {
    let attempt = 1;
    let at = Millis(2);
    let state = AttemptState::Placed(super::call_id(7, attempt));
    let record = IdempotencyRecord { attempt, fingerprint: [7; 32], at, state };
    (record, IdempotencyExpiry { number: 4, oldest: 3, key: [8; 32], attempt, at })
}

pub(crate) fn audit_entry() -> AuditEntry {
    let event = AuditEvent {
        kind: AuditKind::Read,
        at: Millis(2),
        node: Some(NodeId(3)),
        request: 4,
        actor: "a".into(),
        tenant: "b".into(),
        role: Some(AccessRole::Billing),
        source: "c".into(),
        action: "d".into(),
        status: Some(200),
        count: 5,
        details: vec!["e".into()],
    };
    AuditEntry {
        seq: 6,
        logged_at: event.at,
        previous: [7; 32],
        hash: event.hash(6, &[7; 32]),
        event,
    }
}

pub(crate) fn audit_position() -> AuditPosition {
    AuditPosition { kind: AuditKind::Read, seq: 6, chain: "b/billing/read".into() }
}

pub(crate) fn audit_log() -> AuditLog {
    AuditLog {
        last: 9,
        retention: AuditRetention { keep_ms: 5, max_bytes: 6 },
        spooled: [(NodeId(3), (4, Some(200)))].into(),
    }
}

pub(crate) fn auth_token() -> AuthToken {
    AuthToken { tenant: "b".into(), encrypted: vec![1, 2, 3] }
}

pub(crate) fn tenants() -> DefinedTenants {
    DefinedTenants(["b".into()].into())
}

pub(super) fn commands() -> [(&'static str, Command); 9] {
    let headers = vec![("a".into(), "b".into())];
    let body = Some("c".into());
    let state = AttemptState::Completed { status: 200, headers, body };
    let record = IdempotencyRecord { attempt: 1, fingerprint: [7; 32], at: Millis(2), state };
    let cdrs = vec![holdline_model::privacy::CdrErasure {
        id: CdrId { index: 1, position: 2 },
        fields: 3,
    }];
    let events = vec![audit_entry().event];
    let copies = vec![holdline_model::privacy::StoredCopy::Delivery(vec![1])];
    [
        ("put_token", AccessCommand::PutToken { token: token(), replaces: Some([8; 32]) }),
        ("revoke_token", AccessCommand::RevokeToken([8; 32])),
        ("audit", AccessCommand::Audit { node: NodeId(3), events, at: Millis(9) }),
        ("purge_audit", AccessCommand::PurgeAudit { chains: vec!["a".into()], at: Millis(9) }),
        ("erase", AccessCommand::Erase { cdrs, copies }),
        (
            "discard_traces",
            AccessCommand::DiscardTraces { nodes: vec![NodeId(3)], before: Millis(9) },
        ),
        ("retain_audit", AccessCommand::RetainAudit(audit_log().retention)),
        ("idempotency_key", AccessCommand::Attempt { key: [8; 32], record }),
        ("put_auth_token", AccessCommand::PutAuthToken { token: auth_token(), is_rotation: true }),
    ]
    .map(|(name, command)| (name, Command::Access(Box::new(command))))
}
