//! `AccessCommand`: API tokens, idempotency keys and the audit log.
//!
//! Invariant: the entries of each audit chain are linked without a break from its anchor to its
//! head.
//!
//! Invariant: exactly the stored audit entries have an [`AuditPosition`].

use std::collections::BTreeSet;

use holdline_limit::LimitState;
use holdline_model::access::{
    AccessCommand, ApiToken, ApiTokenError, AuditChain, AuditEntry, AuditEvent, AuditLog,
    AuditPosition, AuditRetention, AuthToken, Sha256Hash,
};
use holdline_model::{ConfigVersion, Millis, Name, NodeId, Rejection, Reply, State, limits};

use crate::customer::unknown_tenant;
use crate::outcome::{out_of_bounds, over_limit};
use crate::{ApplyOutcome, LogPosition, idempotency, privacy};

pub(crate) fn apply<S: LimitState>(
    state: &mut S,
    position: LogPosition,
    command: &AccessCommand,
) -> Result<ApplyOutcome, S::Error> {
    let done = match command {
        AccessCommand::PutToken { token, replaces } => put_token(state, token, *replaces)?,
        AccessCommand::RevokeToken(digest) => {
            revoke(state, digest)?.then_some(()).ok_or(Rejection::Token(ApiTokenError::Gone))
        }
        AccessCommand::Audit { node, events, at } => audit(state, *node, events, *at)?,
        AccessCommand::PurgeAudit { chains, at } => {
            let log: AuditLog = state.keyed(&[])?.unwrap_or_default();
            Ok(purge(state, chains.iter().take(AuditLog::MAX_APPEND), log.retention, *at)?)
        }
        AccessCommand::Erase { cdrs, interim, copies } => {
            privacy::erase(state, cdrs, interim, copies)?
        }
        AccessCommand::DiscardTraces { nodes, before } => {
            Ok(privacy::discard_traces(state, nodes, *before)?)
        }
        AccessCommand::Attempt { key, record } => Ok(idempotency::apply(state, key, record)?),
        AccessCommand::PutAuthToken { token, is_rotation } => {
            put_auth_token(state, token, *is_rotation)?
        }
        AccessCommand::RetainAudit(retention) if retention.is_within_bounds() => {
            let log: AuditLog = state.keyed(&[])?.unwrap_or_default();
            Ok(state.put_keyed(&[], &AuditLog { retention: *retention, ..log })?)
        }
        AccessCommand::RetainAudit(_) => Err(out_of_bounds("the retention of the audit log")),
    };
    Ok(done.map(|()| Reply::At(position.index)))
}

fn put_auth_token<S: State>(
    state: &mut S,
    token: &AuthToken,
    is_rotation: bool,
) -> Result<Result<(), Rejection>, S::Error> {
    let key = token.tenant.as_bytes();
    if key.len() > limits::MAX_NAME_BYTES || token.encrypted.len() > AuthToken::MAX_BYTES {
        return Ok(Err(out_of_bounds("the size of an auth token")));
    }
    if is_rotation || state.keyed::<AuthToken>(key)?.is_none() {
        state.put_keyed(key, token)?;
    }
    Ok(Ok(()))
}

/// Follows the creation or removal of a tenant. Its credentials are revoked for good when it is
/// removed. A new tenant can have an auth token, with which the last events of its predecessor were
/// signed.
pub(crate) fn follow_tenant<S: LimitState>(state: &mut S, tenant: &Name) -> Result<(), S::Error> {
    state.delete_keyed::<AuthToken>(tenant.as_bytes())?;
    let orphans: Vec<Sha256Hash> = state.limits(|table| {
        table.tokens().of(Some(tenant)).filter(|_| !table.tenants().has(tenant)).collect()
    })?;
    orphans.iter().try_for_each(|digest| revoke(state, digest).map(drop))
}

/// Removes a token. Returns whether it existed.
fn revoke<S: LimitState>(state: &mut S, digest: &Sha256Hash) -> Result<bool, S::Error> {
    let Some(token) = state.keyed::<ApiToken>(digest)? else { return Ok(false) };
    state.limits(|table| table.tokens_mut().remove(&token))?;
    state.delete_keyed::<ApiToken>(digest).map(|()| true)
}

fn put_token<S: LimitState>(
    state: &mut S,
    token: &ApiToken,
    replaces: Option<Sha256Hash>,
) -> Result<Result<(), Rejection>, S::Error> {
    let mut names = [&token.name, &token.created_by].into_iter().chain(&token.tenant);
    if names.any(|name| name.len() > limits::MAX_NAME_BYTES) {
        return Ok(Err(over_limit(limits::MAX_NAME_BYTES, "bytes in a name")));
    }
    if let Some(tenant) = &token.tenant
        && let Some(rejection) = unknown_tenant(state, tenant)?
    {
        return Ok(Err(rejection));
    }
    let same_secret = state.keyed::<ApiToken>(&token.digest)?;
    if same_secret.as_ref() == Some(token) {
        return Ok(Ok(()));
    }
    if let Some(old) = replaces
        && state.keyed::<ApiToken>(&old)?.is_none()
    {
        return Ok(Err(Rejection::Token(ApiTokenError::Gone)));
    }
    let checked = state.limits(|table| {
        check_unique(token, same_secret, table.tokens().named_like(token), replaces)?;
        if replaces.is_some() { Ok(()) } else { table.tokens().check_quota(token) }
    })?;
    if let Err(error) = checked {
        return Ok(Err(Rejection::Token(error)));
    }
    if let Some(old) = replaces {
        revoke(state, &old)?;
    }
    state.limits(|table| table.tokens_mut().add(token))?;
    state.put_keyed(&token.digest, token).map(Ok)
}

/// Checks the tokens that have the same secret or name, except the one that is replaced. The errors
/// name no token of another tenant.
fn check_unique(
    token: &ApiToken,
    same_secret: Option<ApiToken>,
    same_name: Option<Sha256Hash>,
    replaces: Option<Sha256Hash>,
) -> Result<(), ApiTokenError> {
    match same_secret.filter(|other| Some(other.digest) != replaces) {
        Some(other) if other.tenant == token.tenant => Err(ApiTokenError::Exists(other.name)),
        Some(_) => Err(ApiTokenError::CertificateInUse),
        None if same_name.is_some() && same_name != replaces => {
            Err(ApiTokenError::Exists(token.name.clone()))
        }
        None => Ok(()),
    }
}

fn audit<S: State>(
    state: &mut S,
    node: NodeId,
    events: &[AuditEvent],
    now: Millis,
) -> Result<Result<(), Rejection>, S::Error> {
    if events.len() > AuditLog::MAX_APPEND
        || events.iter().any(|event| event.bytes() > AuditEvent::MAX_BYTES)
    {
        return Ok(Err(out_of_bounds("the size of audit events")));
    }
    let mut log: AuditLog = state.keyed(&[])?.unwrap_or_default();
    // A node that missed the reply sends the same events again, possibly followed by new ones.
    let known = events.iter().position(|event| log.spooled.get(&node) == Some(&event.id()));
    for event in events.iter().skip(known.map_or(0, |at| at + 1)) {
        log.spooled.insert(node, event.id());
        append(state, &mut log, event.clone(), now)?;
    }
    if log.spooled.len() > limits::MAX_ROSTER {
        log.spooled.pop_first();
    }
    let chains: BTreeSet<_> = events.iter().map(AuditEvent::chain).collect();
    purge(state, chains.iter(), log.retention, now)?;
    state.put_keyed(&[], &log).map(Ok)
}

/// Audits a configuration version that the cluster created itself, since it did not pass through
/// the API.
pub(crate) fn audit_config<S: State>(
    state: &mut S,
    new: &ConfigVersion,
    now: Millis,
) -> Result<(), S::Error> {
    if new.author != ApiToken::CLUSTER {
        return Ok(());
    }
    let event = AuditEvent {
        at: new.at,
        actor: new.author.clone(),
        action: "PUT /v1/config".to_owned(),
        status: Some(200),
        count: 1,
        details: vec![format!("version {}: {}", new.version, new.comment)],
        ..AuditEvent::default()
    };
    let mut log = state.keyed(&[])?.unwrap_or_default();
    append(state, &mut log, event, now)?;
    state.put_keyed(&[], &log)
}

fn append<S: State>(
    state: &mut S,
    log: &mut AuditLog,
    event: AuditEvent,
    logged_at: Millis,
) -> Result<(), S::Error> {
    log.last += 1;
    let seq = log.last;
    let name = event.chain();
    let mut chain = state.keyed::<AuditChain>(name.as_bytes())?.unwrap_or_else(|| AuditChain {
        name,
        tenant: event.tenant.clone(),
        kind: event.kind,
        ..AuditChain::default()
    });
    if chain.entries == 0 {
        chain.oldest_at = logged_at;
    }
    let previous = chain.head;
    let hash = event.hash(seq, &chain.head);
    chain.last = seq;
    chain.head = hash;
    chain.entries += 1;
    chain.bytes += event.bytes();
    state.put_keyed(chain.name.as_bytes(), &chain)?;
    let key = AuditEntry::key(&chain.name, seq);
    let position = AuditPosition { kind: event.kind, seq, chain: chain.name };
    state.put_keyed(&AuditPosition::key(event.kind, seq), &position)?;
    state.put_keyed(&key, &AuditEntry { seq, event, logged_at, previous, hash })
}

/// Removes the oldest entries of the named chains until they are within the retention.
fn purge<'a, S: State>(
    state: &mut S,
    names: impl Iterator<Item = &'a String>,
    retention: AuditRetention,
    now: Millis,
) -> Result<(), S::Error> {
    let mut left = PURGE_LIMIT;
    for name in names {
        let Some(mut chain) = state.keyed::<AuditChain>(name.as_bytes())? else { continue };
        let is_due = |chain: &AuditChain| {
            chain.has_expired_entries(retention, now) || chain.is_too_large(retention)
        };
        while left > 0 && is_due(&chain) {
            let first = AuditEntry::key(name, chain.purged + 1);
            let found = state.scan_keyed::<AuditEntry>(&first, 2)?.into_iter();
            let mut found = found.filter(|(_, entry)| entry.event.chain() == *name);
            let Some((key, oldest)) = found.next() else { break };
            state.delete_keyed::<AuditEntry>(&key)?;
            let position = AuditPosition::key(oldest.event.kind, oldest.seq);
            state.delete_keyed::<AuditPosition>(&position)?;
            chain.evicted += u64::from(!chain.has_expired_entries(retention, now));
            chain.purged = oldest.seq;
            chain.anchor = oldest.hash;
            chain.entries = chain.entries.saturating_sub(1);
            chain.bytes = chain.bytes.saturating_sub(oldest.event.bytes());
            chain.oldest_at = found.next().map_or(now, |(_, next)| next.logged_at);
            left -= 1;
        }
        state.put_keyed(name.as_bytes(), &chain)?;
    }
    Ok(())
}

/// The maximum number of entries that a command purges. It is small because calls wait for apply.
const PURGE_LIMIT: u64 = 128;
