//! Authentication ([`credential`]), followed by authorization ([`Right`]) and audit logging
//! ([`audit`]). A request from a web page is rejected before anything else ([`browser`]).

pub(crate) mod account;
mod audit;
pub(crate) mod browser;
mod caller;
mod credential;
pub(crate) mod session;

use std::sync::Arc;

use axum::extract::{MatchedPath, Request, State};
use axum::http::{HeaderValue, Method, header};
use axum::middleware::Next;
use axum::response::{IntoResponse, Response};
use holdline_api::kind::Forbidden;
use holdline_api::{AuditRule, Problem, Right};
use holdline_model::access::Holder;
use holdline_runtime::ReplicaError;
use tokio_util::task::TaskTracker;
use tracing::Instrument as _;

use self::audit::Auditor;
use self::credential::Authenticator;
use super::audience::{self, Audience, PROBES};
use super::connection::{ConnectionOwner, RequestSource};
use super::metered::Meter;
use super::pool::{Pool, Pools};
use super::{AdminOptions, guard, request_span};

pub(crate) use audit::line as audit_line;
pub use caller::Caller;
pub(crate) use credential::CATCH_UP;

/// The state of [`check`].
pub(super) struct Gate {
    audience: Audience,
    metrics_are_open: bool,
    authenticator: Authenticator,
    auditor: Auditor,
    meter: Arc<Meter>,
    connections: Pool,
    requests: Pool,
}

impl Gate {
    pub(super) fn new(options: &AdminOptions, meter: Arc<Meter>, pools: &Pools) -> Self {
        Self {
            audience: options.audience,
            metrics_are_open: options.metrics_are_open,
            authenticator: Authenticator::new(options),
            auditor: Auditor::new(&options.control),
            meter,
            connections: pools.connections.clone(),
            requests: pools.requests.clone(),
        }
    }
}

/// Middleware that authenticates, authorizes and audits a request, and charges it to the caller's
/// quotas. Probes are exempt.
pub(super) async fn check(
    State(gate): State<Arc<Gate>>,
    mut request: Request,
    next: Next,
) -> Response {
    let auditor = &gate.auditor;
    let path = request.uri().path();
    let headers = request.headers();
    if let Err(problem) = browser::check_origin(headers) {
        return problem.into_response();
    }
    if PROBES.contains(&path) {
        return next.run(request).await;
    }
    let is_anonymous = !headers.contains_key(header::AUTHORIZATION);
    if gate.metrics_are_open && path == holdline_api::metrics::PATH && is_anonymous {
        let holder = Holder::unauthenticated(RequestSource::of(request.extensions()));
        return match browser::check_host(headers).and_then(|()| gate.requests.take(&holder)) {
            Ok(_slot) => next.run(request).await,
            Err(problem) => problem.into_response(),
        };
    }
    let route = request.extensions().get::<MatchedPath>().cloned();
    let route = route.as_ref().map(MatchedPath::as_str);
    let right = route.map(|route| right_of(request.method(), route));
    let is_change =
        right.is_some_and(|right| matches!(right.audit, AuditRule::Change | AuditRule::Cdr));
    let caller = match gate.authenticator.credential(&request) {
        Ok(credential) => gate.authenticator.identify(credential, is_change).await,
        Err(problem) => Err(problem),
    };
    let caller = match caller.and_then(|caller| admit(gate.audience, caller)) {
        Ok(caller) => caller,
        Err(problem) => return auditor.reject(auditor.event(&request, None), problem).await,
    };
    request_span::record_principal(&caller.name);
    let holder = caller.holder();
    let owner = request.extensions().get::<Arc<ConnectionOwner>>();
    if let Some(Err(problem)) =
        owner.map(|owner| owner.charge(caller.secret(), &holder, &gate.connections))
    {
        let mut response = auditor.reject(auditor.event(&request, Some(&caller)), problem).await;
        response.headers_mut().insert(header::CONNECTION, HeaderValue::from_static("close"));
        return response;
    }
    // No route matched, so the fallback responds with 404.
    let Some((route, right)) = route.zip(right) else { return next.run(request).await };
    if let Err(problem) = caller.require(right) {
        holdline_metrics::admin_requests_rejected_total("role").increment(1);
        return auditor.reject(auditor.event(&request, Some(&caller)), problem).await;
    }
    if let Err(problem) = browser::check_content_type(&request) {
        return problem.into_response();
    }
    let charged = gate.meter.charge_tenant(caller.tenant.as_ref(), route, is_change).await;
    let slot = match charged.and_then(|()| gate.requests.take(&holder)) {
        Ok(slot) => slot,
        Err(problem) => {
            return auditor.reject(auditor.event(&request, Some(&caller)), problem).await;
        }
    };
    let auditor = auditor.clone();
    let is_import = guard::import_limit(&request).is_some();
    request.extensions_mut().insert(holder);
    let work = Box::pin(async move {
        let _slot = slot;
        auditor.run(caller, right.audit, request, next).await
    });
    if is_import { work.await } else { detached(work).await }
}

fn right_of(method: &Method, route: &str) -> Right {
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
    response.unwrap_or_else(|_| Problem::from(ReplicaError::Undecided).into_response())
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
