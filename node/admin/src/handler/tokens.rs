//! `/v1/tokens`, `/v1/join-tokens` and `GET /v1/whoami`: API tokens and join tokens. A secret is
//! returned once, and only its hash is stored.

use std::time::Duration;

use axum::Json;
use axum::extract::State;
use axum::http::{HeaderName, StatusCode, header};
use holdline_api as api;
use holdline_api::kind::{BadRequest, ChangeRejected, ConfirmationRequired, NotFound, Unavailable};
use holdline_api::{
    IdentityView, JoinTokenQuery, JoinTokenView, PageView, Problem, RenewQuery, TokenBody,
    TokenQuery, TokenView, time,
};
use holdline_control::ClusterApiError;
use holdline_model::access::{AccessCommand, ApiToken, Sha256Hash};
use holdline_model::{Millis, Name, limits};
use holdline_transport::CertificateInfo;
use serde::Deserialize;
use sha2::{Digest as _, Sha256};
use tokio_rustls::rustls::pki_types::CertificateDer;
use tokio_rustls::rustls::pki_types::pem::PemObject as _;
use utoipa::IntoParams;

use crate::params::{PathParams, QueryParams, RequestBody, shortened};
use crate::{AdminOptions, Caller, token};

#[derive(Debug, Deserialize, IntoParams)]
#[into_params(parameter_in = Path)]
pub(crate) struct TokenPath {
    /// The token's name
    #[param(max_length = 64, example = "grafana")]
    name: String,
}

/// A response with `Cache-Control: no-store`, because it may contain a secret (RFC 6749, section
/// 5.1).
pub(super) type Uncached<T = TokenView> = ([(HeaderName, &'static str); 1], Json<T>);

/// Show the caller's identity and role
#[utoipa::path(
    get, path = api::whoami::PATH, operation_id = "whoami", tag = "access",
    responses((status = 200, description = "The caller", body = IdentityView)),
)]
pub(crate) async fn whoami(caller: Caller) -> Json<IdentityView> {
    Json(caller.into())
}

/// List tokens, without their secrets
#[utoipa::path(
    get, path = api::list_tokens::PATH, operation_id = "listTokens", tag = "access",
    responses((status = 200, description = "All tokens, on one page", body = PageView<TokenView>)),
)]
pub(crate) async fn list(
    State(options): State<AdminOptions>,
    caller: Caller,
) -> Result<Json<PageView<TokenView>>, Problem> {
    let tokens = visible(&options, &caller).await?.into_iter();
    let items = tokens.map(|token| view(token, options.api.now())).collect();
    Ok(Json(PageView { items, next: None }))
}

/// Create a token; its secret is returned only in this response
#[utoipa::path(
    post, path = api::create_token::PATH, operation_id = "createToken", tag = "access",
    request_body(content = TokenBody, example = json!({"name": "ann", "role": "operator", "ttl_s": 86400})),
    responses((status = 201, description = "Made", body = TokenView), BadRequest, ChangeRejected),
)]
pub(crate) async fn create(
    State(options): State<AdminOptions>,
    caller: Caller,
    RequestBody(body): RequestBody,
) -> Result<(StatusCode, Uncached), Problem> {
    let body: TokenBody = serde_json::from_slice(&body).map_err(|error| {
        let next_step = "send, for example, {\"name\": \"ann\", \"role\": \"operator\"}";
        BadRequest::problem(format!("invalid request body: {error}"), next_step)
    })?;
    if [ApiToken::ROOT, ApiToken::CLUSTER].contains(&body.name.to_lowercase().as_str()) {
        let detail = format!("the name \"{}\" is reserved", body.name);
        return Err(BadRequest::problem(detail, "name the token after its user"));
    }
    let (digest, secret) = match &body.certificate {
        Some(pem) => (fingerprint(pem)?, None),
        None => new_secret()?,
    };
    let now = options.api.now();
    let token = ApiToken {
        name: name("name", &body.name)?,
        role: body.role,
        tenant: caller.resolve_tenant(body.tenant.map(|it| name("tenant", &it)).transpose()?)?,
        digest,
        is_certificate: secret.is_none(),
        created_at: now,
        created_by: caller.name.clone(),
        expires_at: expiry(now, body.ttl_s)?,
    };
    if let Some(tenant) = &token.tenant {
        super::users::check_tenant(&options, &caller, tenant)?;
    }
    Ok((StatusCode::CREATED, put(&options, &caller, None, token, secret).await?))
}

/// Create a single-use token with which `holdline init --join` obtains the cluster key
#[utoipa::path(
    post, path = api::create_join_token::PATH, operation_id = "createJoinToken", tag = "access",
    params(JoinTokenQuery),
    responses((status = 201, description = "Created", body = JoinTokenView), BadRequest, ChangeRejected),
)]
pub(crate) async fn create_for_join(
    State(options): State<AdminOptions>,
    caller: Caller,
    QueryParams(query): QueryParams<JoinTokenQuery>,
) -> Result<(StatusCode, Uncached<JoinTokenView>), Problem> {
    let ttl_s = query.ttl_s.unwrap_or(DEFAULT_JOIN_TTL_S);
    if !(1..=MAX_JOIN_TTL_S).contains(&ttl_s) {
        let detail = format!("a join token cannot have a lifetime of {ttl_s} s");
        return Err(BadRequest::problem(detail, "choose between one second and one day"));
    }
    let ttl = Duration::from_secs(ttl_s);
    let view = options.api.create_join_token(caller.name.clone(), ttl).await?;
    caller.audit([format!("token {} issued, valid until {}", view.name, view.expires_at)]);
    Ok((StatusCode::CREATED, ([(header::CACHE_CONTROL, "no-store")], Json(view))))
}

/// Extend a token's lifetime, even after it has expired, and optionally rotate its secret
#[utoipa::path(
    post, path = api::renew_token::PATH, operation_id = "renewToken", tag = "access",
    params(TokenPath, RenewQuery),
    responses(
        (status = 200, description = "Renewed", body = TokenView),
        BadRequest, NotFound, ChangeRejected, ConfirmationRequired,
    ),
)]
pub(crate) async fn renew(
    State(options): State<AdminOptions>,
    caller: Caller,
    PathParams(path): PathParams<TokenPath>,
    QueryParams(query): QueryParams<RenewQuery>,
) -> Result<Uncached, Problem> {
    let expires_at = expiry(options.api.now(), query.ttl_s)?;
    let old = find(&options, &caller, &path.name, query.tenant.as_deref()).await?;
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
    let token = ApiToken { digest, expires_at, ..old.clone() };
    put(&options, &caller, Some(old), token, secret).await
}

/// Revoke a token, and close its connections on all nodes
#[utoipa::path(
    delete, path = api::revoke_token::PATH, operation_id = "revokeToken", tag = "access",
    params(TokenPath, TokenQuery),
    responses(
        (status = 204, description = "The token is revoked"),
        NotFound, ChangeRejected, ConfirmationRequired,
    ),
)]
pub(crate) async fn revoke(
    State(options): State<AdminOptions>,
    caller: Caller,
    PathParams(path): PathParams<TokenPath>,
    QueryParams(query): QueryParams<TokenQuery>,
) -> Result<StatusCode, Problem> {
    let token = find(&options, &caller, &path.name, query.tenant.as_deref()).await?;
    if !query.yes {
        let effect = format!("permanently revokes {}", label(&token));
        return Err(ClusterApiError::unconfirmed(effect).into());
    }
    options.api.change_access(AccessCommand::RevokeToken(token.digest)).await?;
    caller.changed("token", &IdentityView::from(Caller::from(token)), &());
    Ok(StatusCode::NO_CONTENT)
}

/// Names a token, with its tenant if it has one.
fn label(token: &ApiToken) -> String {
    let owner = token.tenant.as_ref().map(|it| format!(" of tenant \"{it}\""));
    format!("token \"{}\"{}", token.name, owner.unwrap_or_default())
}

async fn put(
    options: &AdminOptions,
    caller: &Caller,
    old: Option<ApiToken>,
    mut token: ApiToken,
    secret: Option<String>,
) -> Result<Uncached, Problem> {
    // A tenant's token cannot create a token that outlives it.
    if caller.tenant.is_some() {
        token.expires_at = token.expires_at.into_iter().chain(caller.expires_at).min();
    }
    let replaces = old.as_ref().map(|old| old.digest);
    options.api.change_access(AccessCommand::PutToken { token: token.clone(), replaces }).await?;
    let view = view(token, options.api.now());
    caller.changed("token", &old.map(Caller::from).map(IdentityView::from), &view.identity);
    caller.audit(view.certificate.iter().map(|it| format!("certificate SHA-256: {it}")));
    caller.audit(secret.iter().map(|_| "new secret issued".to_owned()));
    Ok(([(header::CACHE_CONTROL, "no-store")], Json(TokenView { secret, ..view })))
}

async fn visible(options: &AdminOptions, caller: &Caller) -> Result<Vec<ApiToken>, Problem> {
    let mut tokens = options.api.tokens().await?;
    tokens.retain(|token| caller.tenant.is_none() || token.tenant == caller.tenant);
    tokens.sort_by(|one, other| (&one.name, &one.tenant).cmp(&(&other.name, &other.tenant)));
    Ok(tokens)
}

/// Without a tenant, a name means the token for all tenants, or else the only token of that name. A
/// tenant therefore cannot change what the operator's names refer to.
async fn find(
    options: &AdminOptions,
    caller: &Caller,
    name: &str,
    tenant: Option<&str>,
) -> Result<ApiToken, Problem> {
    let tenant = caller.resolve_tenant(tenant.map(Into::into))?;
    let mut named = visible(options, caller).await?;
    named.retain(|token| *token.name == *name && (tenant.is_none() || token.tenant == tenant));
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

fn name(what: &str, text: &str) -> Result<Name, Problem> {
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

fn view(token: ApiToken, now: Millis) -> TokenView {
    TokenView {
        expired: token.has_expired(now),
        created_at: time::format(token.created_at),
        created_by: token.created_by.to_string(),
        certificate: token.is_certificate.then(|| hex::encode(token.digest)),
        secret: None,
        identity: Caller::from(token).into(),
    }
}

impl From<Caller> for IdentityView {
    fn from(caller: Caller) -> Self {
        Self {
            name: caller.name.to_string(),
            role: caller.role,
            tenant: caller.tenant.as_deref().map(str::to_owned),
            expires_at: caller.expires_at.map(time::format),
        }
    }
}

const DEFAULT_TTL_S: u64 = 90 * 86_400;
const MAX_TTL_S: u64 = 3_650 * 86_400;
const DEFAULT_JOIN_TTL_S: u64 = 900;
const MAX_JOIN_TTL_S: u64 = 86_400;
