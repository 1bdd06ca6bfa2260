use holdline_model::access::{
    AccessCommand, AccessRole, ApiToken, ApiTokenError, AuditChain, AuditEntry, AuditEvent,
    AuditKind, AuditPosition, AuditRetention, AuthToken, DefinedTenants,
};
use holdline_model::{Rejection, SetConfig, State as _};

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
        self.access(AccessCommand::PutToken { token, replaces: replaces.map(|byte| [byte; 32]) })
    }

    /// Appends events of 10 kB that are like `event`.
    fn audit(&mut self, event: &AuditEvent, requests: &[u64], at: u64) {
        let at = Millis(at);
        let details = vec!["x".repeat(10_000)];
        let event = AuditEvent { at, details, ..event.clone() };
        let events = requests.iter().map(|&request| AuditEvent { request, ..event.clone() });
        self.access(AccessCommand::Audit { node: NodeId(1), events: events.collect(), at })
            .unwrap();
    }

    /// Verifies a hash chain, and returns its request IDs.
    fn chain(&self, name: &str) -> Vec<u64> {
        let chain = self.state.keyed::<AuditChain>(name.as_bytes()).unwrap().unwrap();
        let mut entries = self.state.scan_keyed::<AuditEntry>(&[], usize::MAX).unwrap();
        let positions = self.state.scan_keyed::<AuditPosition>(&[], usize::MAX).unwrap();
        let mut keys: Vec<_> = (positions.iter())
            .map(|(_, position)| AuditEntry::key(&position.chain, position.seq))
            .collect();
        keys.sort();
        assert!(keys.iter().eq(entries.iter().map(|(key, _)| key)), "{positions:?}");
        entries.retain(|(_, entry)| entry.event.chain() == name);
        let head = entries
            .iter()
            .fold(chain.anchor, |hash, (_, entry)| entry.event.hash(entry.seq, &hash));
        assert_eq!((head, entries.len() as u64), (chain.head, chain.entries));
        entries.iter().map(|(_, entry)| entry.event.request).collect()
    }

    /// Creates a variant of the token with digest 1.
    fn put_like(
        &mut self,
        number: u16,
        change: impl FnOnce(&mut ApiToken),
    ) -> Result<(), Rejection> {
        let mut token = self.state.keyed::<ApiToken>(&[1; 32]).unwrap().unwrap();
        token.digest[1..4].copy_from_slice(&[&[0][..], &number.to_be_bytes()].concat());
        change(&mut token);
        self.access(AccessCommand::PutToken { token, replaces: None })
    }
}

fn event(tenant: &str, role: Option<AccessRole>, kind: AuditKind, status: u16) -> AuditEvent {
    let status = (status > 0).then_some(status);
    AuditEvent { tenant: tenant.to_owned(), role, kind, status, ..AuditEvent::default() }
}

#[test]
fn token_names_and_the_quota_of_tokens_are_per_tenant() {
    let mut cluster = Cluster::new();
    cluster.put_token("ann", 1, None).unwrap();
    let mut put = |number, name: &str, tenant: &str, creator: &str| {
        cluster.put_like(number, |token| {
            token.name = name.into();
            token.tenant = Some(tenant.into());
            token.created_by = creator.into();
        })
    };
    let rejected = |error| Err(Rejection::Token(error));
    assert_eq!(put(0, "ann", "acme", "root"), Ok(()));
    assert_eq!(put(1, "ann", "other", "root"), Ok(()));
    assert_eq!(put(2, "ann", "acme", "root"), rejected(ApiTokenError::Exists("ann".into())));
    assert_eq!(put(1, "bob", "acme", "root"), rejected(ApiTokenError::CertificateInUse));
    (10..73).for_each(|n| put(n, &n.to_string(), "acme", "ann").unwrap());
    assert_eq!(put(3, "bob", "acme", "ann"), rejected(ApiTokenError::TooManyOfTenant));
    assert_eq!(put(3, "bob", "acme", "oidc:1"), Ok(()));
    assert_eq!(put(4, "bob", "other", "ann"), Ok(()));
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
        cluster.audit(&event("", None, AuditKind::Read, 200), requests, 1);
    }
    assert_eq!(cluster.chain("*/none/read"), [7, 3, 9, 4]);
}

#[test]
fn a_flood_evicts_only_entries_of_its_own_tenant_role_and_outcome() {
    use AccessRole::{Admin, Operator, Viewer};
    use AuditKind::{Change, Read, Rejection};
    let sources = [
        (event("", Some(Admin), Change, 200), "*/admin/change"),
        (event("", Some(Admin), Rejection, 403), "*/admin/rejection"),
        (event("", Some(Operator), Change, 504), "*/operator/change"),
        (event("", Some(Viewer), Rejection, 403), "*/viewer/rejection"),
        (event("", None, Rejection, 401), "*/none/rejection"),
        (event("acme", Some(Admin), Change, 0), "acme/admin/intent"),
        (event("acme", Some(Admin), Change, 204), "acme/admin/change"),
        (event("acme", Some(Admin), Change, 404), "acme/admin/failure"),
        (event("acme", Some(Admin), Read, 200), "acme/admin/read"),
        (event("acme2", Some(Admin), Change, 204), "acme2/admin/change"),
    ];
    for (flood, flooded) in &sources {
        let mut cluster = Cluster::new();
        cluster.access(AccessCommand::RetainAudit(AuditRetention::MIN)).unwrap();
        sources.iter().for_each(|(event, _)| {
            cluster.audit(event, &[0], 1);
            cluster.audit(event, &[1], 1);
        });
        (2..=110).for_each(|request| cluster.audit(flood, &[request], 2));
        for (_, name) in &sources {
            let first = if flood.tenant.is_empty() { 8 } else { 99 };
            let kept: Vec<_> = if name == flooded { first..=110 } else { 0..=1 }.collect();
            assert_eq!(cluster.chain(name), kept, "{name} after a flood of {flooded}");
        }
    }
}

#[test]
fn entries_are_purged_by_age_also_from_a_chain_that_gets_no_new_ones() {
    let mut cluster = Cluster::new();
    let retention = AuditRetention::MIN;
    let too_short = AuditRetention { keep_ms: 1, ..retention };
    assert!(cluster.access(AccessCommand::RetainAudit(too_short)).is_err());
    cluster.access(AccessCommand::RetainAudit(retention)).unwrap();
    let read = event("acme", None, AuditKind::Read, 200);
    (1..=3).for_each(|request| cluster.audit(&read, &[request], request));
    for (at, kept) in [(3, &[3][..]), (4, &[])] {
        let chains = vec![read.chain()];
        let at = Millis(retention.keep_ms + at);
        cluster.access(AccessCommand::PurgeAudit { chains, at }).unwrap();
        assert_eq!(cluster.chain(&read.chain()), kept);
    }
}

#[test]
fn a_configuration_that_the_cluster_creates_is_audited() {
    let mut cluster = Cluster::new();
    for (number, author) in [(1, "ann"), (2, ApiToken::CLUSTER)] {
        let mut version = config::version(number);
        version.author = author.to_owned();
        cluster.run(&Command::SetConfig(Box::new(super::config::command(version))));
    }
    assert_eq!(cluster.chain("*/none/change").len(), 1);
}

#[test]
fn the_first_auth_token_is_kept_until_it_is_rotated_or_its_tenant_comes_or_goes() {
    let mut cluster = Cluster::new();
    let mut version = 0;
    let mut define = |cluster: &mut Cluster, tenants: &[&str]| {
        version += 1;
        let tenants = DefinedTenants(tenants.iter().map(|tenant| (*tenant).into()).collect());
        let set = SetConfig { tenants, ..config::command(config::version(version)) };
        cluster.run(&Command::SetConfig(Box::new(set))).entry().unwrap().unwrap();
        cluster.state.keyed::<AuthToken>(b"acme").unwrap().map(|token| token.encrypted[0])
    };
    let put = |cluster: &mut Cluster, byte, is_rotation| {
        let token = AuthToken { tenant: "acme".into(), encrypted: vec![byte] };
        cluster.access(AccessCommand::PutAuthToken { token, is_rotation }).unwrap();
        cluster.state.keyed::<AuthToken>(b"acme").unwrap().unwrap().encrypted[0]
    };
    define(&mut cluster, &["acme"]);
    let kept = [(1, false), (2, false), (3, true)].map(|case| put(&mut cluster, case.0, case.1));
    assert_eq!(kept, [1, 1, 3]);
    assert_eq!(define(&mut cluster, &["acme", "other"]), Some(3));
    assert_eq!(define(&mut cluster, &["other"]), None);
    put(&mut cluster, 4, false);
    assert_eq!(define(&mut cluster, &["acme"]), None, "a token that raced with the removal");
}

#[test]
fn the_tokens_of_a_removed_tenant_are_revoked_for_good() {
    let mut cluster = Cluster::new();
    let define = |cluster: &mut Cluster, version, tenants: &[&str]| {
        let tenants = DefinedTenants(tenants.iter().map(|tenant| (*tenant).into()).collect());
        let set = SetConfig { tenants, ..config::command(config::version(version)) };
        cluster.run(&Command::SetConfig(Box::new(set))).entry().unwrap().unwrap();
        cluster.state.scan_keyed::<ApiToken>(&[], usize::MAX).unwrap().len()
    };
    define(&mut cluster, 1, &["acme", "other"]);
    cluster.put_token("operator", 1, None).unwrap();
    cluster.put_like(1, |token| token.tenant = Some("acme".into())).unwrap();
    cluster.put_like(2, |token| token.tenant = Some("other".into())).unwrap();
    assert_eq!(define(&mut cluster, 2, &["other"]), 2);
    let late = cluster.put_like(3, |token| token.tenant = Some("acme".into()));
    assert_eq!(late, Err(Rejection::UnknownTenant { tenant: "acme".into() }));
    assert_eq!(define(&mut cluster, 3, &["acme", "other"]), 2);
}
