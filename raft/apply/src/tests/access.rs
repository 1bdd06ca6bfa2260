use holdline_model::access::{
    AccessCommand, AccessRole, ApiToken, ApiTokenError, AuditEntry, AuditEvent, AuditKind,
    AuditLog, AuditRetention,
};
use holdline_model::{Rejection, State as _};

use super::*;

impl Cluster {
    fn access(&mut self, command: AccessCommand) -> Result<(), Rejection> {
        self.run(&Command::Access(Box::new(command))).entry().unwrap().map(drop)
    }

    fn put_token(&mut self, name: &str, digest: u8, replaces: Option<u8>) -> Result<(), Rejection> {
        let token = ApiToken {
            name: name.into(),
            role: AccessRole::Viewer,
            tenant: None,
            digest: [digest; 32],
            is_certificate: false,
            created_at: Millis(1),
            created_by: "root".into(),
            expires_at: None,
        };
        self.access(AccessCommand::PutToken { token, replaces: replaces.map(|it| [it; 32]) })
    }

    fn audit(&mut self, kind: AuditKind, requests: &[u64], at: u64) {
        let (at, details) = (Millis(at), vec!["x".repeat(10_000)]);
        let event = AuditEvent { kind, at, details, ..AuditEvent::default() };
        let events = requests.iter().map(|&request| AuditEvent { request, ..event.clone() });
        self.access(AccessCommand::Audit { node: NodeId(1), events: events.collect(), at })
            .unwrap();
    }

    /// Verifies a hash chain, and returns its request IDs.
    fn chain(&self, kind: AuditKind) -> Vec<u64> {
        let chain = self.state.keyed::<AuditLog>(&[]).unwrap().unwrap().chains[kind as usize];
        let mut entries = self.state.scan_keyed::<AuditEntry>(&[], usize::MAX).unwrap();
        entries.retain(|(_, entry)| entry.event.kind == kind);
        let head = entries.iter().fold(chain.anchor, |hash, (_, it)| it.event.hash(it.seq, &hash));
        assert_eq!((head, entries.len() as u64), (chain.head, chain.entries));
        entries.iter().map(|(_, entry)| entry.event.request).collect()
    }
}

#[test]
fn token_names_are_unique_and_a_revoked_token_cannot_be_renewed() {
    let mut cluster = Cluster::new();
    let exists = Err(Rejection::Token(ApiTokenError::Exists("ann".into())));
    let gone = Err(Rejection::Token(ApiTokenError::Gone));
    assert_eq!(cluster.put_token("ann", 1, None), Ok(()));
    assert_eq!(cluster.put_token("ann", 1, None), Ok(()), "a repetition");
    assert_eq!(cluster.put_token("ann", 2, None), exists);
    assert_eq!(cluster.put_token("bob", 1, None), exists);
    assert_eq!(cluster.put_token("ann", 2, Some(1)), Ok(()));
    assert_eq!(cluster.access(AccessCommand::RevokeToken([1; 32])), gone);
    assert_eq!(cluster.access(AccessCommand::RevokeToken([2; 32])), Ok(()));
    assert_eq!(cluster.put_token("ann", 2, Some(2)), gone);
    assert!(cluster.state.keyed.is_empty());
}

#[test]
fn events_that_are_sent_twice_are_appended_once() {
    let mut cluster = Cluster::new();
    for requests in [&[7, 3][..], &[7, 3], &[7, 3, 9], &[4]] {
        cluster.audit(AuditKind::Read, requests, 1);
    }
    assert_eq!(cluster.chain(AuditKind::Read), [7, 3, 9, 4]);
}

#[test]
fn a_flood_of_one_kind_evicts_no_other_kind_and_age_purges_all() {
    let mut cluster = Cluster::new();
    let retention = AuditRetention::MIN;
    let too_short = AuditRetention { keep_ms: 1, ..retention };
    assert!(cluster.access(AccessCommand::RetainAudit(too_short)).is_err());
    cluster.access(AccessCommand::RetainAudit(retention)).unwrap();
    cluster.audit(AuditKind::Change, &[0], 1);
    (1..=200).for_each(|request| cluster.audit(AuditKind::Rejection, &[request], 2));
    assert_eq!(cluster.chain(AuditKind::Rejection), (98..=200).collect::<Vec<_>>());
    assert_eq!(cluster.chain(AuditKind::Change), [0]);
    cluster.audit(AuditKind::Change, &[500], retention.keep_ms + 3);
    assert_eq!(cluster.chain(AuditKind::Change), [500]);
    assert!(cluster.chain(AuditKind::Rejection).is_empty());
}

#[test]
fn a_configuration_that_the_cluster_creates_is_audited() {
    let mut cluster = Cluster::new();
    for (number, author) in [(1, "ann"), (2, ApiToken::CLUSTER)] {
        let mut version = config::version(number);
        version.author = author.to_owned();
        cluster.run(&Command::SetConfig(Box::new(super::config::command(version))));
    }
    assert_eq!(cluster.chain(AuditKind::Change).len(), 1);
}
