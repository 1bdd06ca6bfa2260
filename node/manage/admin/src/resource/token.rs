//! API tokens, join tokens, and the caller's identity.
//!
//! Invariant: a secret is returned once, in a response that is not cached (RFC 6749, section 5.1).
//! Only its hash is stored.

use std::sync::Arc;
use std::time::Duration;

use holdline_api::kind::{BadRequest, ChangeRejected, NotFound, Unavailable};
use holdline_api::{
    IdentityView, JoinTokenQuery, JoinTokenView, PageView, Problem, RenewQuery, Reply,
    ResourceQuery, TokenApi, TokenBody, TokenQuery, TokenView, time,
};
use holdline_control::{AccessStore, ClusterApiError, Control, JoinTokens};
use holdline_model::access::{AccessCommand, ApiToken, Sha256Hash};
use holdline_model::{Millis, Name, limits};
use holdline_runtime::clock::Clock;
use holdline_runtime::{Replica, ReplicaError};
use holdline_storage::{StateError, StateReader};
use holdline_transport::CertificateInfo;
use sha2::{Digest as _, Sha256};
use tokio_rustls::rustls::pki_types::CertificateDer;
use tokio_rustls::rustls::pki_types::pem::PemObject as _;

use super::tenant::KnownTenants;
use crate::dispatch::Context;
use crate::listing::{Search, invalid_cursor};
use crate::params::{self, shortened};
use crate::{Caller, token};

const DEFAULT_TTL_S: u64 = 90 * 86_400;
const MAX_TTL_S: u64 = 3_650 * 86_400;
const DEFAULT_JOIN_TTL_S: u64 = 900;
const MAX_JOIN_TTL_S: u64 = 86_400;

pub(super) struct Tokens {
    replica: Replica,
    access: AccessStore,
    join_tokens: Arc<JoinTokens>,
    tenants: KnownTenants,
    clock: Clock,
}

impl TokenApi<Context> for Tokens {
    async fn whoami(&self, Context { caller, .. }: &Context) -> Result<IdentityView, Problem> {
        Ok(IdentityView {
            name: caller.name.clone(),
            role: caller.role,
            tenant: caller.tenant.clone(),
            expires_at: caller.expires_at.map(time::format),
        })
    }

    async fn list_tokens(
        &self,
        Context { caller, .. }: &Context,
        query: ResourceQuery,
    ) -> Result<PageView<TokenView>, Problem> {
        let tenant = caller.resolve_tenant(query.tenant.map(Name::from))?;
        let search = Search::new(query.search.as_deref());
        let limit = params::limit(query.limit)?;
        let after = query.cursor.as_deref().map(position).transpose()?;
        let is_wanted = move |token: &ApiToken| {
            let is_ahead = |(name, tenant): &(Name, Option<Name>)| {
                (name, tenant) < (&token.name, &token.tenant)
            };
            after.as_ref().is_none_or(is_ahead) && search.matches(&token.name)
        };
        let mut tokens = self.select(tenant, limit + 1, is_wanted).await?;
        let has_more = tokens.len() > limit;
        tokens.truncate(limit);
        let last = tokens.last().filter(|_| has_more);
        let next = last
            .map(|last| format!("{}:{}", last.tenant.as_deref().unwrap_or_default(), last.name));
        let items = tokens.iter().map(|token| view(token, self.clock.utc())).collect();
        Ok(PageView { items, next })
    }

    async fn create_token(
        &self,
        Context { caller, .. }: &Context,
        body: TokenBody,
    ) -> Result<Reply<TokenView>, Problem> {
        if [ApiToken::ROOT, ApiToken::CLUSTER].contains(&body.name.to_lowercase().as_str()) {
            let detail = format!("the name \"{}\" is reserved", body.name);
            return Err(BadRequest::problem(detail, "name the token after its user"));
        }
        let (digest, secret) = match &body.certificate {
            Some(pem) => (fingerprint(pem)?, None),
            None => new_secret()?,
        };
        let now = self.clock.utc();
        let name = valid_name("name", &body.name)?;
        let tenant = body.tenant.map(|tenant| valid_name("tenant", &tenant)).transpose()?;
        let token = ApiToken {
            name,
            role: body.role,
            tenant: caller.resolve_tenant(tenant)?,
            digest,
            is_certificate: secret.is_none(),
            created_at: now,
            created_by: caller.name.clone(),
            expires_at: expiry(now, body.ttl_s)?,
        };
        if let Some(tenant) = &token.tenant {
            self.tenants.check(caller, tenant).await?;
        }
        self.put(caller, None, token, secret).await
    }

    async fn renew_token(
        &self,
        Context { caller, .. }: &Context,
        name: String,
        query: RenewQuery,
    ) -> Result<Reply<TokenView>, Problem> {
        let expires_at = expiry(self.clock.utc(), query.ttl_s)?;
        let old = self.find(caller, &name, query.tenant.as_deref()).await?;
        if old.is_session() {
            let detail =
                format!("token \"{}\" is a single sign-on session and cannot be renewed", old.name);
            return Err(ChangeRejected::problem(detail, "sign in again"));
        }
        if holdline_control::is_join_token(&old) {
            let detail = format!("token \"{}\" is a join token and cannot be renewed", old.name);
            return Err(ChangeRejected::problem(detail, "create a new one"));
        }
        if query.rotate && old.is_certificate {
            let detail = format!("token \"{}\" is a certificate and has no secret", old.name);
            return Err(BadRequest::problem(
                detail,
                "revoke it, and create it again with the new certificate",
            ));
        }
        if query.rotate && !query.yes {
            let effect = format!("permanently invalidates the current secret of {}", label(&old));
            return Err(ClusterApiError::unconfirmed(effect).into());
        }
        let (digest, secret) = if query.rotate { new_secret()? } else { (old.digest, None) };
        // Whoever has seen the new secret counts as its creator.
        let is_taken_over = query.rotate && caller.digest != Some(old.digest);
        let created_by = if is_taken_over { &caller.name } else { &old.created_by }.clone();
        let token = ApiToken { digest, expires_at, created_by, ..old.clone() };
        self.put(caller, Some(old), token, secret).await
    }

    async fn revoke_token(
        &self,
        Context { caller, .. }: &Context,
        name: String,
        query: TokenQuery,
    ) -> Result<(), Problem> {
        let token = self.find(caller, &name, query.tenant.as_deref()).await?;
        let created = self.descendants(&token).await?;
        if !query.yes {
            let mut effect = format!("permanently revokes {}", label(&token));
            if !created.is_empty() {
                let labels = bounded_list(created.iter().map(label).collect());
                effect = format!("{effect}, and what was created with it: {labels}");
            }
            return Err(ClusterApiError::unconfirmed(effect).into());
        }
        // The descendants go first, so that an interrupted request can be repeated.
        self.revoke_all(caller, created).await?;
        self.access.change(AccessCommand::RevokeToken(token.digest)).await?;
        caller.changed("token", &identity(&token), &());
        self.revoke_all(caller, self.descendants(&token).await?).await
    }

    async fn create_join_token(
        &self,
        Context { caller, .. }: &Context,
        query: JoinTokenQuery,
    ) -> Result<Reply<JoinTokenView>, Problem> {
        let ttl_s = query.ttl_s.unwrap_or(DEFAULT_JOIN_TTL_S);
        if !(1..=MAX_JOIN_TTL_S).contains(&ttl_s) {
            let detail = format!("a join token cannot have a lifetime of {ttl_s} s");
            return Err(BadRequest::problem(detail, "choose between one second and one day"));
        }
        let ttl = Duration::from_secs(ttl_s);
        let view = self.join_tokens.create(caller.name.clone(), ttl).await?;
        caller.audit([format!("token {} issued, valid until {}", view.name, view.expires_at)]);
        Ok(Reply::new(view).uncached())
    }
}

impl Tokens {
    pub(super) fn new(control: &Control) -> Self {
        Self {
            replica: control.replica.clone(),
            access: control.access.clone(),
            join_tokens: Arc::clone(&control.join_tokens),
            tenants: KnownTenants::new(control),
            clock: control.replica.clock.clone(),
        }
    }

    async fn put(
        &self,
        caller: &Caller,
        old: Option<ApiToken>,
        mut token: ApiToken,
        secret: Option<String>,
    ) -> Result<Reply<TokenView>, Problem> {
        // No token gives another a life beyond its own. An operator who has signed in is a person, not a token.
        if let Some(own) = caller.expires_at
            && (caller.tenant.is_some() || !self.is_session(caller).await?)
        {
            let kept = old.as_ref().filter(|old| old.digest == token.digest);
            let limit = kept.map_or(Some(own), |old| old.expires_at.map(|at| at.max(own)));
            token.expires_at = token.expires_at.into_iter().chain(limit).min();
        }
        let replaces = old.as_ref().map(|old| old.digest);
        self.access.change(AccessCommand::PutToken { token: token.clone(), replaces }).await?;
        let view = view(&token, self.clock.utc());
        caller.changed("token", &old.as_ref().map(identity), &view.identity);
        caller
            .audit(view.certificate.iter().map(|digest| format!("certificate SHA-256: {digest}")));
        caller.audit(secret.iter().map(|_| "new secret issued".to_owned()));
        Ok(Reply::new(TokenView { secret, ..view }).uncached())
    }

    async fn is_session(&self, caller: &Caller) -> Result<bool, ReplicaError> {
        let Some(digest) = caller.digest else { return Ok(false) };
        let token = self.replica.read(move |state| state.keyed::<ApiToken>(&digest)).await?;
        Ok(token.is_some_and(|token| token.is_session()))
    }

    /// Returns the tokens that were created with `ancestor` or with one of them, the latest first.
    async fn descendants(&self, ancestor: &ApiToken) -> Result<Vec<ApiToken>, ReplicaError> {
        let all = self.select(ancestor.tenant.clone(), usize::MAX, |_| true).await?;
        Ok(ancestor.descendants(&all))
    }

    async fn revoke_all(&self, caller: &Caller, tokens: Vec<ApiToken>) -> Result<(), Problem> {
        for token in tokens {
            self.access.change(AccessCommand::RevokeToken(token.digest)).await?;
            caller.audit([format!("{} revoked with its creator", label(&token))]);
        }
        Ok(())
    }

    /// Returns the first `limit` wanted tokens by name, among those of a tenant or else among all.
    async fn select(
        &self,
        tenant: Option<Name>,
        limit: usize,
        is_wanted: impl Fn(&ApiToken) -> bool + Send + 'static,
    ) -> Result<Vec<ApiToken>, ReplicaError> {
        let select = move |state: &StateReader| -> Result<_, StateError> {
            let mut tokens: Vec<ApiToken> = match &tenant {
                Some(tenant) => state.tokens_of(Some(tenant))?,
                None => {
                    let all = state.scan_keyed::<ApiToken>(&[], ApiToken::MAX_COUNT)?;
                    all.into_iter().map(|(_, token)| token).collect()
                }
            };
            tokens.retain(is_wanted);
            tokens
                .sort_by(|one, other| (&one.name, &one.tenant).cmp(&(&other.name, &other.tenant)));
            tokens.truncate(limit);
            Ok(tokens)
        };
        self.replica.read(select).await
    }

    /// Without a tenant, a name means the token for all tenants, or else the only token of that name. A
    /// tenant therefore cannot change what the operator's names refer to.
    async fn find(
        &self,
        caller: &Caller,
        name: &str,
        tenant: Option<&str>,
    ) -> Result<ApiToken, Problem> {
        let tenant = caller.resolve_tenant(tenant.map(Into::into))?;
        let wanted = Name::from(name);
        let named = self.select(tenant, usize::MAX, move |token| token.name == wanted).await?;
        if named.len() > 1 && named.iter().all(|token| token.tenant.is_some()) {
            return Err(ChangeRejected::problem(
                format!("{} tenants have a token named \"{name}\"", named.len()),
                "name the tenant with --tenant, or with ?tenant= in the API",
            ));
        }
        named.into_iter().min_by_key(|token| token.tenant.is_some()).ok_or_else(|| {
            let next_step = match name {
                ApiToken::ROOT => {
                    "root is each node's admin.token_file: change that file and restart the node"
                }
                _ => "GET /v1/tokens lists the tokens",
            };
            NotFound::problem(format!("token \"{}\" does not exist", shortened(name)), next_step)
        })
    }
}

/// Parses a cursor into the name and the tenant of the last token of a page.
fn position(cursor: &str) -> Result<(Name, Option<Name>), Problem> {
    let (tenant, name) = cursor.split_once(':').ok_or_else(|| invalid_cursor(cursor))?;
    Ok((name.into(), (!tenant.is_empty()).then(|| tenant.into())))
}

/// Names a token, with its tenant if it has one.
fn label(token: &ApiToken) -> String {
    let owner = token.tenant.as_ref().map(|tenant| format!(" of tenant \"{tenant}\""));
    format!("token \"{}\"{}", token.name, owner.unwrap_or_default())
}

fn bounded_list(labels: Vec<String>) -> String {
    const SHOWN: usize = 10;
    let shown = labels.iter().take(SHOWN).cloned().collect::<Vec<_>>().join(", ");
    match labels.len().saturating_sub(SHOWN) {
        0 => shown,
        more => format!("{shown} and {more} more"),
    }
}

fn valid_name(what: &str, text: &str) -> Result<Name, Problem> {
    let is_plain = text.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"._@-".contains(&byte));
    let begins_well = text.starts_with(|first: char| first.is_ascii_alphanumeric());
    if is_plain && begins_well && text.len() <= limits::MAX_NAME_BYTES {
        return Ok(text.into());
    }
    Err(BadRequest::problem(
        format!("\"{}\" is not a valid {what} for a token", shortened(text)),
        "use 1 to 64 letters, digits and . _ @ -, starting with a letter or digit",
    ))
}

fn expiry(now: Millis, ttl_s: Option<u64>) -> Result<Option<Millis>, Problem> {
    match ttl_s.unwrap_or(DEFAULT_TTL_S) {
        0 => Ok(None),
        ttl_s @ ..=MAX_TTL_S => Ok(Some(now.plus_ms(ttl_s * 1_000))),
        ttl_s => Err(BadRequest::problem(
            format!("ttl_s {ttl_s} is more than ten years"),
            "use a shorter lifetime, or 0 for a token that never expires",
        )),
    }
}

fn new_secret() -> Result<(Sha256Hash, Option<String>), Problem> {
    let random = token::fresh().map_err(|error| {
        Unavailable::problem(format!("cannot generate a secret: {error}"), "try another node")
    })?;
    let secret = format!("{}{}", token::PREFIX, random.as_str());
    Ok((Sha256::digest(&secret).into(), Some(secret)))
}

fn fingerprint(pem: &str) -> Result<Sha256Hash, Problem> {
    let der = CertificateDer::from_pem_slice(pem.as_bytes()).ok();
    let der = der.filter(|der| CertificateInfo::read(der).is_some());
    der.map(|der| Sha256::digest(der).into()).ok_or_else(|| {
        BadRequest::problem(
            "cannot parse the certificate",
            "send it in PEM format, without its private key",
        )
    })
}

fn view(token: &ApiToken, now: Millis) -> TokenView {
    TokenView {
        expired: token.has_expired(now),
        created_at: time::format(token.created_at),
        created_by: token.created_by.clone(),
        certificate: token.is_certificate.then(|| hex::encode(token.digest)),
        secret: None,
        identity: identity(token),
    }
}

fn identity(token: &ApiToken) -> IdentityView {
    IdentityView {
        name: token.name.clone(),
        role: token.role,
        tenant: token.tenant.clone(),
        expires_at: token.expires_at.map(time::format),
    }
}
