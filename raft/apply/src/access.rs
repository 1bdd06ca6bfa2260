//! `AccessCommand`: API tokens, idempotency keys and the audit log.

use holdline_limit::LimitState;
use holdline_model::access::{
    AccessCommand, ApiToken, ApiTokenError, AuditLog, AuthToken, Sha256Hash,
};
use holdline_model::{Name, Rejection, Reply, State, limits};

use crate::customer::unknown_tenant;
use crate::outcome::{out_of_bounds, over_limit};
use crate::{ApplyOutcome, LogPosition, audit, idempotency, privacy};

pub(crate) fn apply<S: LimitState>(
    state: &mut S,
    position: LogPosition,
    command: &AccessCommand,
) -> Result<ApplyOutcome, S::Error> {
    let done = match command {
        AccessCommand::PutToken { token, replaces } => put_token(state, token, *replaces)?,
        AccessCommand::RevokeToken(digest) => {
            revoke(state, digest)?.ok_or(Rejection::Token(ApiTokenError::Gone))
        }
        AccessCommand::Audit { node, events, at } => audit::add_spooled(state, *node, events, *at)?,
        AccessCommand::PurgeAudit { chains, at } => {
            let log: AuditLog = state.keyed(&[])?.unwrap_or_default();
            Ok(audit::purge(state, chains.iter().take(AuditLog::MAX_APPEND), log.retention, *at)?)
        }
        AccessCommand::Erase { cdrs, copies } => privacy::erase(state, cdrs, copies)?,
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
