//! `AccessCommand`: API tokens, idempotency keys and the audit log.
//!
//! Invariant: the entries of each kind form an unbroken hash chain from the chain's anchor to its
//! head.

use holdline_model::access::{
    AccessCommand, ApiToken, ApiTokenError, AuditEntry, AuditEvent, AuditKind, AuditLog, Sha256Hash,
};
use holdline_model::{ConfigVersion, Millis, NodeId, Rejection, Reply, State, limits};

use crate::outcome::out_of_bounds;
use crate::{ApplyOutcome, LogPosition, idempotency};

pub(crate) fn apply<S: State>(
    state: &mut S,
    position: LogPosition,
    command: &AccessCommand,
) -> Result<ApplyOutcome, S::Error> {
    let done = match command {
        AccessCommand::PutToken { token, replaces } => put_token(state, token, *replaces)?,
        AccessCommand::RevokeToken(digest) => match state.keyed::<ApiToken>(digest)? {
            Some(_) => Ok(state.delete_keyed::<ApiToken>(digest)?),
            None => Err(Rejection::Token(ApiTokenError::Gone)),
        },
        AccessCommand::Audit { node, events, at } => audit(state, *node, events, *at)?,
        AccessCommand::Attempt { key, record } => Ok(idempotency::apply(state, key, record)?),
        AccessCommand::RetainAudit(retention) if retention.is_within_bounds() => {
            let log: AuditLog = state.keyed(&[])?.unwrap_or_default();
            Ok(state.put_keyed(&[], &AuditLog { retention: *retention, ..log })?)
        }
        AccessCommand::RetainAudit(_) => Err(out_of_bounds("the retention of the audit log")),
    };
    Ok(done.map(|()| Reply::At(position.index)))
}

fn put_token<S: State>(
    state: &mut S,
    token: &ApiToken,
    replaces: Option<Sha256Hash>,
) -> Result<Result<(), Rejection>, S::Error> {
    let mut names = [&token.name, &token.created_by].into_iter().chain(&token.tenant);
    if names.any(|name| name.len() > limits::MAX_NAME_BYTES) {
        return Ok(Err(out_of_bounds("a name in a token")));
    }
    let all = state.scan_keyed::<ApiToken>(&[], ApiToken::MAX_COUNT)?;
    if all.iter().any(|(_, there)| there == token) {
        return Ok(Ok(()));
    }
    let (replaced, others): (Vec<_>, Vec<_>) =
        all.into_iter().map(|(_, it)| it).partition(|it| Some(it.digest) == replaces);
    let clash = others.iter().find(|it| it.name == token.name || it.digest == token.digest);
    let error = match clash {
        _ if replaces.is_some() && replaced.is_empty() => ApiTokenError::Gone,
        Some(other) => ApiTokenError::Exists(other.name.clone()),
        None if others.len() >= ApiToken::MAX_COUNT => ApiTokenError::TooMany,
        None => {
            if let Some(old) = replaces {
                state.delete_keyed::<ApiToken>(&old)?;
            }
            return state.put_keyed(&token.digest, token).map(Ok);
        }
    };
    Ok(Err(Rejection::Token(error)))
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
    for kind in AuditKind::ALL {
        purge(state, &mut log, kind, now)?;
    }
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
    let (seq, chain) = (log.last, &mut log.chains[event.kind as usize]);
    let (previous, hash) = (chain.head, event.hash(seq, &chain.head));
    chain.head = hash;
    chain.entries += 1;
    chain.bytes += event.bytes();
    let key = AuditEntry::key(event.kind, seq);
    state.put_keyed(&key, &AuditEntry { seq, event, logged_at, previous, hash })
}

fn purge<S: State>(
    state: &mut S,
    log: &mut AuditLog,
    kind: AuditKind,
    now: Millis,
) -> Result<(), S::Error> {
    let chain = &mut log.chains[kind as usize];
    for _ in 0..chain.entries.min(PURGE_LIMIT) {
        let first = AuditEntry::key(kind, chain.purged + 1);
        let Some((key, oldest)) = state.scan_keyed::<AuditEntry>(&first, 1)?.pop() else { break };
        if now.since(oldest.logged_at) <= log.retention.keep_ms {
            if chain.bytes <= log.retention.max_bytes {
                break;
            }
            chain.evicted += 1;
        }
        state.delete_keyed::<AuditEntry>(&key)?;
        (chain.purged, chain.anchor) = (oldest.seq, oldest.hash);
        chain.entries -= 1;
        chain.bytes = chain.bytes.saturating_sub(oldest.event.bytes());
    }
    Ok(())
}

/// The maximum number of entries of one kind that a command purges. It is small because calls wait
/// for apply.
const PURGE_LIMIT: u64 = 128;
