//! Authentication by bearer token (RFC 6750) or client certificate, followed by authorization
//! ([`Right`]) and audit logging ([`audit`]). A request from the local host needs credentials too,
//! and a request from a web page is rejected before anything else ([`browser`]).
//! The Twilio-compatible paths take the credentials of an [`account`] instead.

pub(crate) mod account;
mod audit;
pub(crate) mod browser;
mod caller;
pub(crate) mod session;

use std::sync::Arc;
use std::time::Duration;

use axum::Extension;
use axum::extract::{MatchedPath, Request, State};
use axum::http::{HeaderValue, header};
use axum::middleware::Next;
use axum::response::{IntoResponse, Response};
use holdline_api::kind::{Forbidden, HttpsRequired, Unauthorized, Unavailable};
use holdline_api::{AuditRule, Problem, Right, time};
use holdline_control::{ClusterApiError, NodeApi};
use holdline_model::access::{Holder, Sha256Hash};
use sha2::{Digest, Sha256};
use subtle::ConstantTimeEq;
use tokio_util::task::TaskTracker;
use tracing::Instrument as _;

use super::audience::{self, Audience, PROBES};
use super::connection::{ChannelSecurity, ConnectionOwner, RequestSource};
use super::pool::Pools;
use super::{AdminOptions, guard, metered, request_span, token};

pub use caller::Caller;

/// The credential that a request presents.
enum Credential {
    /// The root token from this node's token file.
    Root,
    /// The digest of a token or certificate, to be looked up in the replicated state.
    Stored { digest: Sha256Hash, is_certificate: bool },
    /// An Account SID with its auth token.
    Account(account::Basic),
}

/// Middleware that authenticates, authorizes and audits a request, and charges it to the caller's
/// quotas. Probes are exempt.
pub(super) async fn check(
    State(options): State<AdminOptions>,
    Extension(pools): Extension<Pools>,
    Extension(accounts): Extension<account::Accounts>,
    mut request: Request,
    next: Next,
) -> Response {
    let (api, path, headers) = (&*options.api, request.uri().path(), request.headers());
    if let Err(problem) = browser::check_origin(headers) {
        return problem.into_response();
    }
    if PROBES.contains(&path) {
        return next.run(request).await;
    }
    let is_anonymous = !headers.contains_key(header::AUTHORIZATION);
    if options.metrics_are_open && path == holdline_api::metrics::PATH && is_anonymous {
        let holder =
            Holder::unauthenticated(request.extensions().get::<RequestSource>().map(|it| it.0));
        return match browser::check_host(headers).and_then(|()| pools.requests.take(&holder)) {
            Ok(_slot) => next.run(request).await,
            Err(problem) => problem.into_response(),
        };
    }
    let route = request.extensions().get::<MatchedPath>().cloned();
    let route = route.as_ref().map(MatchedPath::as_str);
    let right = route.map(|route| right_of(request.method(), route));
    let is_change = right.is_some_and(|it| matches!(it.audit, AuditRule::Change | AuditRule::Cdr));
    let caller = match credential(&options, &request) {
        Ok(credential) => identify((api, &accounts), credential, is_change).await,
        Err(problem) => Err(problem),
    };
    let caller = match caller.and_then(|caller| admit(options.audience, caller)) {
        Ok(caller) => caller,
        Err(problem) => {
            return audit::reject(api, audit::event(api, &request, None), problem).await;
        }
    };
    request_span::record_principal(&caller.name);
    let holder = caller.holder();
    let owner = request.extensions().get::<Arc<ConnectionOwner>>();
    if let Some(Err(problem)) =
        owner.map(|owner| owner.charge(caller.secret(), &holder, &pools.connections))
    {
        let mut response =
            audit::reject(api, audit::event(api, &request, Some(&caller)), problem).await;
        response.headers_mut().insert(header::CONNECTION, HeaderValue::from_static("close"));
        return response;
    }
    // No route matched, so the fallback responds with 404.
    let Some((route, right)) = route.zip(right) else { return next.run(request).await };
    if let Err(problem) = caller.require(right) {
        holdline_metrics::admin_requests_rejected_total("role").increment(1);
        return audit::reject(api, audit::event(api, &request, Some(&caller)), problem).await;
    }
    if let Err(problem) = browser::check_content_type(&request) {
        return problem.into_response();
    }
    if let Err((problem, retry_after)) =
        metered::charge_tenant(&options, caller.tenant.as_ref(), route).await
    {
        let response = audit::reject(api, audit::event(api, &request, Some(&caller)), problem);
        return ([(header::RETRY_AFTER, retry_after)], response.await).into_response();
    }
    let slot = match pools.requests.take(&holder) {
        Ok(slot) => slot,
        Err(problem) => {
            return audit::reject(api, audit::event(api, &request, Some(&caller)), problem).await;
        }
    };
    let (api, is_import) = (Arc::clone(&options.api), guard::import_limit(&request).is_some());
    request.extensions_mut().insert(holder);
    let work = Box::pin(async move {
        let _slot = slot;
        audit::run(&api, (caller, right.audit), request, next).await
    });
    if is_import { work.await } else { detached(work).await }
}

fn right_of(method: &axum::http::Method, route: &str) -> Right {
    if audience::is_twilio(route) {
        account::right(method, route)
    } else {
        Right::of(method, route)
    }
}

async fn detached(work: impl Future<Output = Response> + Send + 'static) -> Response {
    // The request runs to its end even if the client disconnects. Otherwise a client could free its
    // slot while a scan continues, or keep the result of a change out of the audit log.
    let response = TaskTracker::new().spawn(work.in_current_span()).await;
    response.unwrap_or_else(|_| Problem::from(ClusterApiError::Undecided).into_response())
}

/// Rejects a caller for all tenants on the customer listener.
fn admit(audience: Audience, caller: Caller) -> Result<Caller, Problem> {
    if audience == Audience::Operators || caller.tenant.is_some() {
        return Ok(caller);
    }
    holdline_metrics::admin_requests_rejected_total("role").increment(1);
    Err(Forbidden::problem(
        format!("this listener accepts only the tokens of a tenant; {caller}"),
        "use the admin listener, or a token that was created with --tenant",
    ))
}

/// Extracts the request's credential. Tokens are compared by digest, so that timing reveals neither
/// their content nor their length.
fn credential(options: &AdminOptions, request: &Request) -> Result<Credential, Problem> {
    let channel = request.extensions().get().copied();
    let authorization = match (channel, request.headers().get(header::AUTHORIZATION)) {
        (Some(ChannelSecurity::Exposed), _) => {
            holdline_metrics::admin_requests_rejected_total("http").increment(1);
            return Err(HttpsRequired::problem(
                "plain HTTP is accepted only from the node's own host",
                "use https:// on the same port (docs/how-to/remote-api-access.md), and \
                 replace any token that was sent in plaintext",
            ));
        }
        (_, authorization) if audience::is_twilio(request.uri().path()) => {
            return account::Basic::parse(authorization).map(Credential::Account);
        }
        (_, Some(authorization)) => authorization.to_str().unwrap_or_default(),
        (Some(ChannelSecurity::CertifiedNode { fingerprint, not_after }), None) => {
            if not_after <= options.api.now() {
                return Err(unauthorized("the client certificate has expired"));
            }
            return Ok(Credential::Stored { digest: fingerprint, is_certificate: true });
        }
        (_, None) => return Err(unauthorized("the request has no Authorization header")),
    };
    let bearer =
        authorization.split_once(' ').filter(|(scheme, _)| scheme.eq_ignore_ascii_case("bearer"));
    let secret = bearer
        .ok_or_else(|| unauthorized("the Authorization header has no bearer token"))?
        .1
        .trim();
    let digest: Sha256Hash = Sha256::digest(secret).into();
    // The customer listener does not even reveal whether a guess of the root token is correct.
    let is_root = digest.ct_eq(Sha256::digest(options.token.as_str()).as_slice());
    if options.audience == Audience::Operators && bool::from(is_root) {
        Ok(Credential::Root)
    } else if secret.starts_with(token::PREFIX) {
        Ok(Credential::Stored { digest, is_certificate: false })
    } else {
        Err(unauthorized("the token is not valid on this node"))
    }
}

/// Resolves a credential to its caller.
///
/// A token may just have been created or revoked on another node, so this node catches up first.
/// Without a quorum it falls back to its local state, except for requests that make changes.
async fn identify(
    (api, accounts): (&NodeApi, &account::Accounts),
    credential: Credential,
    is_change: bool,
) -> Result<Caller, Problem> {
    let (digest, is_certificate) = match credential {
        Credential::Root => return Ok(Caller::root()),
        Credential::Account(basic) => return accounts.identify(api, &basic).await,
        Credential::Stored { digest, is_certificate } => (digest, is_certificate),
    };
    let is_current = match is_change {
        true => api.linearize().await.is_ok(),
        false => matches!(tokio::time::timeout(CATCH_UP, api.linearize()).await, Ok(Ok(()))),
    };
    let token = api.token(digest).await?.filter(|token| token.is_certificate == is_certificate);
    if !is_current && (is_change || token.is_none()) {
        let which =
            token.map_or_else(|| "the token".to_owned(), |it| format!("token \"{}\"", it.name));
        return Err(Unavailable::problem(
            format!("cannot validate {which}: this node has no quorum"),
            "try another node; holdline status lists the members that are down",
        ));
    }
    let token = token.ok_or_else(|| match is_certificate {
        true => unauthorized("the client certificate is unknown or has been revoked"),
        false => unauthorized("the token is unknown or has been revoked"),
    })?;
    match token.expires_at {
        Some(at) if token.has_expired(api.now()) => Err(Problem {
            next_step: format!(
                "have an admin run: holdline token renew {}{}",
                token.name,
                token.tenant.as_ref().map(|it| format!(" --tenant {it}")).unwrap_or_default()
            ),
            ..unauthorized(&format!("token \"{}\" expired at {}", token.name, time::format(at)))
        }),
        Some(_) | None => Ok(token.into()),
    }
}

fn unauthorized(detail: &str) -> Problem {
    holdline_metrics::admin_requests_rejected_total("token").increment(1);
    let next_step = "on the node's host, run as the node's user or root, so that admin.token in the data \
     directory is readable; from another host use holdline login, --token-file or \
     HOLDLINE_TOKEN; over HTTP send \"Authorization: Bearer TOKEN\"";
    Unauthorized::problem(detail, next_step)
}

/// How long a read waits for this node to catch up. It exceeds two intercontinental round trips,
/// and delays `holdline status` by this much when there is no quorum.
pub(crate) const CATCH_UP: Duration = Duration::from_millis(750);
