//! `/v1/tokens` and `GET /v1/whoami`: who may use this API. A secret is shown once, and only its hash is kept.

use axum::Json;
use axum::extract::State;
use axum::http::{HeaderName, Method, StatusCode, header};
use holdline_model::access::{AccessCommand, AccessRole, ApiToken, Sha256Hash};
use holdline_model::{Millis, Name, limits};
use holdline_transport::CertificateInfo;
use serde::{Deserialize, Serialize};
use sha2::{Digest as _, Sha256};
use tokio_rustls::rustls::pki_types::CertificateDer;
use tokio_rustls::rustls::pki_types::pem::PemObject as _;
use utoipa::{IntoParams, ToSchema};

use crate::auth::rights::Right;
use crate::params::{PathParams, QueryParams, RequestBody, shortened};
use crate::problem::kind::{BadRequest, ChangeRefused, NotAvailable, NotFound};
use crate::view::time::{self, Timestamp};
use crate::view::{PageView, words};
use crate::{AdminOptions, Caller, Problem, token};

/// A name, and what it may.
#[derive(Clone, Debug, Serialize, Deserialize, ToSchema)]
pub struct IdentityView {
    /// What the audit log calls it; `root` is the token in a node's file.
    pub name: String,
    /// Its role.
    #[schema(value_type = words::TokenRole)]
    pub role: AccessRole,
    /// For which tenant; `null`: for all.
    pub tenant: Option<String>,
    /// From when on it is refused; `null`: never.
    pub expires_at: Option<Timestamp>,
}

impl IdentityView {
    /// Whether it has the right to a request; `path` as the OpenAPI document has it.
    #[must_use]
    pub fn may(&self, method: &Method, path: &str) -> bool {
        Right::of(method, path).allows(self.role, self.tenant.as_deref())
    }
}

/// A token.
#[derive(Clone, Debug, Serialize, Deserialize, ToSchema)]
pub struct TokenView {
    /// Who it is.
    #[serde(flatten)]
    pub identity: IdentityView,
    /// Whether its time is over.
    pub expired: bool,
    /// When it was made.
    pub created_at: Timestamp,
    /// By which token.
    pub created_by: String,
    /// SHA-256 of the client certificate that is shown in the place of a secret.
    pub certificate: Option<String>,
    /// The bearer token, in the one answer that makes it; else `null`.
    pub secret: Option<String>,
}

/// A token that is to be made.
#[derive(Debug, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub(crate) struct TokenBody {
    /// Of a person or a program.
    #[schema(pattern = "^[A-Za-z0-9][A-Za-z0-9._@-]{0,63}$")]
    name: String,
    /// What it may do.
    #[schema(value_type = words::TokenRole)]
    role: AccessRole,
    /// For this tenant only; if not given, for those of whoever asks.
    #[schema(min_length = 1, max_length = 64)]
    tenant: Option<String>,
    /// For how many seconds it is good; 0: for ever.
    #[schema(maximum = 315_360_000, default = 7_776_000)]
    ttl_s: Option<u64>,
    /// A client certificate in PEM, which its holder shows in the place of a secret.
    certificate: Option<String>,
}

#[derive(Debug, Deserialize, IntoParams)]
#[into_params(parameter_in = Path)]
pub(crate) struct TokenPath {
    /// The token's name
    #[param(max_length = 64, example = "grafana")]
    name: String,
}

#[derive(Debug, Deserialize, IntoParams)]
#[serde(deny_unknown_fields)]
#[into_params(parameter_in = Query)]
pub(crate) struct RenewQuery {
    /// For how many seconds from now it is good; 0: for ever
    #[param(maximum = 315_360_000, default = 7_776_000)]
    ttl_s: Option<u64>,
    /// Give it a new secret; the old one is refused at once
    #[serde(default)]
    rotate: bool,
}

/// No cache keeps a secret (RFC 6749, section 5.1).
type Uncached = ([(HeaderName, &'static str); 1], Json<TokenView>);

/// Who asks, and with which role
#[utoipa::path(
    get, path = "/v1/whoami", operation_id = "whoami", tag = "access",
    responses((status = 200, description = "The caller", body = IdentityView)),
)]
pub(crate) async fn whoami(caller: Caller) -> Json<IdentityView> {
    Json(caller.into())
}

/// Tokens, by name, without their secrets
#[utoipa::path(
    get, path = "/v1/tokens", operation_id = "listTokens", tag = "access",
    responses((status = 200, description = "All of them", body = PageView<TokenView>)),
)]
pub(crate) async fn list(
    State(options): State<AdminOptions>,
    caller: Caller,
) -> Result<Json<PageView<TokenView>>, Problem> {
    let tokens = visible(&options, &caller).await?.into_iter();
    let items = tokens.map(|token| TokenView::new(token, options.api.now())).collect();
    Ok(Json(PageView { items, next: None }))
}

/// Make a token; this answer alone has its secret
#[utoipa::path(
    post, path = "/v1/tokens", operation_id = "createToken", tag = "access",
    request_body(content = TokenBody, example = json!({"name": "ann", "role": "operator", "ttl_s": 86400})),
    responses((status = 201, description = "Made", body = TokenView), BadRequest, ChangeRefused),
)]
pub(crate) async fn create(
    State(options): State<AdminOptions>,
    caller: Caller,
    RequestBody(body): RequestBody,
) -> Result<(StatusCode, Uncached), Problem> {
    let body: TokenBody = serde_json::from_slice(&body).map_err(|error| {
        let next_step = "send, for example, {\"name\": \"ann\", \"role\": \"operator\"}";
        BadRequest::problem(format!("the body is no token: {error}"), next_step)
    })?;
    if [ApiToken::ROOT, ApiToken::CLUSTER].contains(&body.name.to_lowercase().as_str()) {
        let detail = format!("the name \"{}\" is reserved", body.name);
        return Err(BadRequest::problem(detail, "name it after who will use it"));
    }
    if caller.tenant.is_some() && visible(&options, &caller).await?.len() >= MAX_OF_TENANT {
        let detail = format!("a tenant may make {MAX_OF_TENANT} tokens, and this one has them");
        return Err(ChangeRefused::problem(detail, "revoke some, or ask an admin of all tenants"));
    }
    let (digest, secret) = match &body.certificate {
        Some(pem) => (fingerprint(pem)?, None),
        None => new_secret()?,
    };
    let now = options.api.now();
    let token = ApiToken {
        name: name("name", &body.name)?,
        role: body.role,
        tenant: caller.narrow(body.tenant.map(|it| name("tenant", &it)).transpose()?)?,
        digest,
        is_certificate: secret.is_none(),
        created_at: now,
        created_by: caller.name.clone(),
        expires_at: expiry(now, body.ttl_s)?,
    };
    Ok((StatusCode::CREATED, put(&options, &caller, None, token, secret).await?))
}

/// Give a token a new end, also after its old one, and perhaps a new secret
#[utoipa::path(
    post, path = "/v1/tokens/{name}/renew", operation_id = "renewToken", tag = "access",
    params(TokenPath, RenewQuery),
    responses((status = 200, description = "Renewed", body = TokenView), BadRequest, NotFound, ChangeRefused),
)]
pub(crate) async fn renew(
    State(options): State<AdminOptions>,
    caller: Caller,
    PathParams(path): PathParams<TokenPath>,
    QueryParams(query): QueryParams<RenewQuery>,
) -> Result<Uncached, Problem> {
    let expires_at = expiry(options.api.now(), query.ttl_s)?;
    let old = find(&options, &caller, &path.name).await?;
    if crate::auth::session::is_session(&old) {
        let detail = format!("token \"{}\" is a session of single sign-on", old.name);
        return Err(ChangeRefused::problem(detail, "sign in again"));
    }
    if query.rotate && old.is_certificate {
        let detail = format!("token \"{}\" is a certificate and has no secret", old.name);
        return Err(BadRequest::problem(detail, "revoke it, and create it with the new one"));
    }
    let (digest, secret) = if query.rotate { new_secret()? } else { (old.digest, None) };
    let token = ApiToken { digest, expires_at, ..old.clone() };
    put(&options, &caller, Some(old), token, secret).await
}

/// Withdraw a token
#[utoipa::path(
    delete, path = "/v1/tokens/{name}", operation_id = "revokeToken", tag = "access",
    params(TokenPath),
    responses((status = 204, description = "It is refused from now on"), NotFound, ChangeRefused),
)]
pub(crate) async fn revoke(
    State(options): State<AdminOptions>,
    caller: Caller,
    PathParams(path): PathParams<TokenPath>,
) -> Result<StatusCode, Problem> {
    let token = find(&options, &caller, &path.name).await?;
    options.api.change_access(AccessCommand::RevokeToken(token.digest)).await?;
    caller.changed("token", &IdentityView::from(Caller::from(token)), &());
    Ok(StatusCode::NO_CONTENT)
}

async fn put(
    options: &AdminOptions,
    caller: &Caller,
    old: Option<ApiToken>,
    mut token: ApiToken,
    secret: Option<String>,
) -> Result<Uncached, Problem> {
    // A tenant gives no more time than it was given.
    if caller.tenant.is_some() {
        token.expires_at = token.expires_at.into_iter().chain(caller.expires_at).min();
    }
    let replaces = old.as_ref().map(|old| old.digest);
    options.api.change_access(AccessCommand::PutToken { token: token.clone(), replaces }).await?;
    let view = TokenView::new(token, options.api.now());
    caller.changed("token", &old.map(Caller::from).map(IdentityView::from), &view.identity);
    caller.did(view.certificate.iter().map(|it| format!("its certificate has SHA-256 {it}")));
    caller.did(secret.iter().map(|_| "it has a new secret".to_owned()));
    Ok(([(header::CACHE_CONTROL, "no-store")], Json(TokenView { secret, ..view })))
}

async fn visible(options: &AdminOptions, caller: &Caller) -> Result<Vec<ApiToken>, Problem> {
    let mut tokens = options.api.tokens().await?;
    tokens.retain(|token| caller.tenant.is_none() || token.tenant == caller.tenant);
    tokens.sort_by(|one, other| one.name.cmp(&other.name));
    Ok(tokens)
}

async fn find(options: &AdminOptions, caller: &Caller, name: &str) -> Result<ApiToken, Problem> {
    let found = visible(options, caller).await?.into_iter().find(|token| *token.name == *name);
    found.ok_or_else(|| {
        let next_step = match name {
            ApiToken::ROOT => "root is each node's admin.token_file: change that, and restart it",
            _ => "GET /v1/tokens lists them",
        };
        NotFound::problem(format!("the cluster has no token \"{}\"", shortened(name)), next_step)
    })
}

fn name(what: &str, text: &str) -> Result<Name, Problem> {
    let is_plain = text.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"._@-".contains(&byte));
    let begins_well = text.starts_with(|first: char| first.is_ascii_alphanumeric());
    if is_plain && begins_well && text.len() <= limits::MAX_NAME_BYTES {
        return Ok(text.into());
    }
    Err(BadRequest::problem(
        format!("\"{}\" cannot be a token's {what}", shortened(text)),
        "use 1 to 64 letters, digits and . _ @ -, with a letter or digit first",
    ))
}

fn expiry(now: Millis, ttl_s: Option<u64>) -> Result<Option<Millis>, Problem> {
    match ttl_s.unwrap_or(DEFAULT_TTL_S) {
        0 => Ok(None),
        ttl_s @ ..=MAX_TTL_S => Ok(Some(now.plus_ms(ttl_s * 1_000))),
        ttl_s => Err(BadRequest::problem(
            format!("ttl_s {ttl_s} is more than ten years"),
            "give less, or 0 for a token that does not expire",
        )),
    }
}

fn new_secret() -> Result<(Sha256Hash, Option<String>), Problem> {
    let random = token::fresh().map_err(|error| {
        NotAvailable::problem(format!("there are no random numbers: {error}"), "ask another node")
    })?;
    let secret = format!("{}{}", token::PREFIX, random.as_str());
    Ok((Sha256::digest(&secret).into(), Some(secret)))
}

fn fingerprint(pem: &str) -> Result<Sha256Hash, Problem> {
    let der = CertificateDer::from_pem_slice(pem.as_bytes()).ok();
    let der = der.filter(|der| CertificateInfo::read(der).is_some());
    der.map(|der| Sha256::digest(der).into()).ok_or_else(|| {
        BadRequest::problem("the certificate cannot be read", "send it in PEM, without its key")
    })
}

impl TokenView {
    fn new(token: ApiToken, now: Millis) -> Self {
        Self {
            expired: token.has_expired(now),
            created_at: time::format(token.created_at),
            created_by: token.created_by.to_string(),
            certificate: token.is_certificate.then(|| hex::encode(token.digest)),
            secret: None,
            identity: Caller::from(token).into(),
        }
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

/// So that no tenant takes all the room that the cluster has for tokens.
const MAX_OF_TENANT: usize = 64;

const DEFAULT_TTL_S: u64 = 90 * 86_400;
const MAX_TTL_S: u64 = 3_650 * 86_400;
