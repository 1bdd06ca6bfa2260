//! Authentication: a bearer token (RFC 6750) or a client certificate. Being on the host proves nothing.
//! Then authorization ([`rights`]), and the trace of it ([`audit`]).

mod audit;
mod caller;
pub(crate) mod rights;
pub(crate) mod session;

use std::sync::Arc;
use std::time::Duration;

use axum::extract::{MatchedPath, Request, State};
use axum::http::{HeaderMap, header};
use axum::middleware::Next;
use axum::response::{IntoResponse, Response};
use holdline_model::Millis;
use holdline_model::access::Sha256Hash;
use holdline_transport::ConnectionPermit;
use sha2::{Digest, Sha256};
use subtle::ConstantTimeEq;

pub use caller::Caller;

use super::problem::kind::{ForbiddenToWebPages, HttpsNeeded, NotAvailable, TokenNeeded};
use super::view::time;
use super::{AdminOptions, ClusterApi, Problem, routes, token};
use rights::{AuditRule, Right};

/// What a connection proves; its server knows.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ChannelSecurity {
    /// Plain HTTP that has crossed a network.
    Exposed,
    /// TLS, or it has not left this host.
    Private,
    /// TLS with a client that has the key of a certificate.
    Certified { fingerprint: Sha256Hash, not_after: Millis },
}

/// What a request shows.
enum Credential {
    /// The token of this node's file.
    Root,
    /// What may be one of the cluster's tokens.
    Stored { digest: Sha256Hash, is_certificate: bool },
}

/// Lets a request through if its caller has the right, or it needs none.
pub(super) async fn check(
    State(options): State<AdminOptions>,
    request: Request,
    next: Next,
) -> Response {
    let (api, path, headers) = (&*options.api, request.uri().path(), request.headers());
    if routes::PROBES.contains(&path) {
        return next.run(request).await;
    }
    let shows_none = !headers.contains_key(header::AUTHORIZATION);
    if options.metrics_are_open && path == routes::METRICS && shows_none {
        return match no_web_page(headers) {
            Ok(()) => next.run(request).await,
            Err(problem) => problem.into_response(),
        };
    }
    let matched = request.extensions().get::<MatchedPath>();
    let right = matched.map(|path| Right::of(request.method(), path.as_str()));
    let is_change = right.is_some_and(|right| right.audit == AuditRule::Change);
    let caller = match credential(&options, &request) {
        Ok(credential) => identify(api, credential, is_change).await,
        Err(problem) => Err(problem),
    };
    let caller = match caller {
        Ok(caller) => caller,
        Err(problem) => {
            return audit::refuse(api, audit::event(api, &request, None), problem).await;
        }
    };
    // Nobody else keeps its place: not who asks for what is open to all.
    if let Some(permit) = request.extensions().get::<Arc<ConnectionPermit>>() {
        permit.mark_trusted();
    }
    // Without a route it is answered with 404.
    let Some(right) = right else { return next.run(request).await };
    if let Err(problem) = right.check(&caller) {
        holdline_metrics::admin_requests_rejected_total("role").increment(1);
        return audit::refuse(api, audit::event(api, &request, Some(&caller)), problem).await;
    }
    audit::run(api, (caller, right.audit), request, next).await
}

/// Goes by digests, so that neither the time nor the length tells anything about a token.
fn credential(options: &AdminOptions, request: &Request) -> Result<Credential, Problem> {
    let channel = request.extensions().get().copied();
    let shown = match (channel, request.headers().get(header::AUTHORIZATION)) {
        (Some(ChannelSecurity::Exposed), _) => {
            holdline_metrics::admin_requests_rejected_total("http").increment(1);
            return Err(HttpsNeeded::problem(
                "plain HTTP is answered on the node's own host only",
                "ask the same port with https:// (docs/access.md), and replace a token that was sent in clear",
            ));
        }
        (_, Some(shown)) => shown.to_str().unwrap_or_default(),
        (Some(ChannelSecurity::Certified { fingerprint, not_after }), None) => {
            if not_after <= options.api.now() {
                return Err(unauthorized("the client certificate has expired"));
            }
            return Ok(Credential::Stored { digest: fingerprint, is_certificate: true });
        }
        (_, None) => return Err(unauthorized("the request has no Authorization header")),
    };
    let bearer = shown.split_once(' ').filter(|(scheme, _)| scheme.eq_ignore_ascii_case("bearer"));
    let secret =
        bearer.ok_or_else(|| unauthorized("the Authorization header has no token"))?.1.trim();
    let digest: Sha256Hash = Sha256::digest(secret).into();
    if digest.ct_eq(Sha256::digest(options.token.as_str()).as_slice()).into() {
        Ok(Credential::Root)
    } else if secret.starts_with(token::PREFIX) {
        Ok(Credential::Stored { digest, is_certificate: false })
    } else {
        Err(unauthorized("the token is not this node's"))
    }
}

/// A token may have been made or withdrawn elsewhere a moment ago, so the node catches up. If it cannot, it goes by
/// what it knows, but not for a change.
async fn identify(
    api: &dyn ClusterApi,
    credential: Credential,
    is_change: bool,
) -> Result<Caller, Problem> {
    let Credential::Stored { digest, is_certificate } = credential else {
        return Ok(Caller::root());
    };
    let is_current = match is_change {
        true => api.linearize().await.is_ok(),
        false => matches!(tokio::time::timeout(CATCH_UP, api.linearize()).await, Ok(Ok(()))),
    };
    let token = api.token(digest).await?.filter(|token| token.is_certificate == is_certificate);
    if !is_current && (is_change || token.is_none()) {
        let which =
            token.map_or_else(|| "the token".to_owned(), |it| format!("token \"{}\"", it.name));
        return Err(NotAvailable::problem(
            format!("no majority answers, so this node cannot tell whether {which} is good"),
            "ask another node; holdline status names the members that are down",
        ));
    }
    let token = token.ok_or_else(|| match is_certificate {
        true => unauthorized("the client certificate is unknown, or was withdrawn"),
        false => unauthorized("the token is unknown, or was withdrawn"),
    })?;
    match token.expires_at {
        Some(at) if token.has_expired(api.now()) => Err(Problem {
            next_step: format!("ask an admin for: holdline token renew {}", token.name),
            ..unauthorized(&format!("token \"{}\" expired at {}", token.name, time::format(at)))
        }),
        Some(_) | None => Ok(token.into()),
    }
}

fn unauthorized(detail: &str) -> Problem {
    holdline_metrics::admin_requests_rejected_total("token").increment(1);
    let next_step = "on the node's host ask as its user or root, who can read admin.token in its \
                     data folder; elsewhere use holdline login, --token-file or \
                     HOLDLINE_TOKEN; over HTTP send \"Authorization: Bearer TOKEN\"";
    TokenNeeded::problem(detail, next_step)
}

/// A browser on the operator's own host must not become a way in: requests of web pages carry
/// Origin, and a page that had its name resolved to loopback carries that name in Host.
fn no_web_page(headers: &HeaderMap) -> Result<(), Problem> {
    let host = headers.get(header::HOST).and_then(|value| value.to_str().ok()).unwrap_or_default();
    if !headers.contains_key(header::ORIGIN) && is_address_or_localhost(host) {
        return Ok(());
    }
    holdline_metrics::admin_requests_rejected_total("cross_origin").increment(1);
    Err(ForbiddenToWebPages::problem(
        "without the token, requests of web pages (with Origin, or with a host name in Host) are refused",
        "ask by IP address, without Origin, or show the token",
    ))
}

fn is_address_or_localhost(host: &str) -> bool {
    let name = match host.strip_prefix('[') {
        Some(v6) => v6.split(']').next().unwrap_or_default(),
        None => host.split(':').next().unwrap_or_default(),
    };
    name.is_empty() || name == "localhost" || name.parse::<std::net::IpAddr>().is_ok()
}

/// Longer than two round trips over an ocean; `status` without a majority takes so much longer.
pub(crate) const CATCH_UP: Duration = Duration::from_millis(750);
