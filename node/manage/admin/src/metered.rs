//! Charges API requests against the cluster's rate limits, if any apply to them.
//!
//! Probes, metrics, and the endpoints that change limits or revoke tokens are exempt, so that a
//! limit that is too strict cannot lock out the operator who has to fix it.
//!
//! A tenant's requests to the call API are also charged against the tenant's own rate, and its other
//! changes against its quota of commits.

use std::net::{IpAddr, Ipv4Addr};
use std::sync::Arc;
use std::time::Duration;

use axum::extract::{Request, State};
use axum::http::StatusCode;
use axum::middleware::Next;
use axum::response::Response;
use holdline_api as api;
use holdline_api::Problem;
use holdline_api::kind::TooManyRequests;
use holdline_control::Control;
use holdline_model::Name;
use holdline_model::limit::{Allowed, LimitRequest, Operation, Throttled};
use holdline_protect::Protection;
use holdline_raft::RaftHandle;
use holdline_runtime::clock::Clock;

use super::audience::{self, Audience};
use super::connection::RequestSource;

/// Spends the rate-limit tokens that this node has leased.
pub(super) struct Meter {
    audience: Audience,
    pop: Name,
    protection: Arc<Protection>,
    raft: RaftHandle,
    clock: Clock,
}

/// Middleware that admits a request if a rate-limit token is available, or can be leased within
/// half a second.
pub(super) async fn check(
    State(meter): State<Arc<Meter>>,
    request: Request,
    next: Next,
) -> Result<Response, Problem> {
    if !is_exempt(request.uri().path()) {
        let source = RequestSource::of(request.extensions());
        let source = source.map_or(IpAddr::V4(Ipv4Addr::UNSPECIFIED), |peer| peer.to_canonical());
        let spent = spend(|again| meter.allow(source, again), MAX_RETRIES).await;
        spent.map_err(|throttled| reject(&throttled, "GET /v1/limits shows the limits"))?;
    }
    Ok(next.run(request).await)
}

impl Meter {
    pub(super) fn new(control: &Control, audience: Audience) -> Self {
        Self {
            audience,
            pop: control.node_file.node.pop.clone(),
            protection: Arc::clone(&control.services.protection),
            raft: control.replica.raft.clone(),
            clock: control.replica.clock.clone(),
        }
    }

    /// Charges a request against the rate of its tenant. This precedes the audit log, so that a
    /// rejected request costs no commit.
    pub(super) async fn charge_tenant(
        &self,
        tenant: Option<&Name>,
        route: &str,
        is_change: bool,
    ) -> Result<(), Problem> {
        // A flood with a leaked credential must not prevent its rotation or revocation.
        let is_exempt = [api::rotate_auth_token::PATH, api::revoke_token::PATH].contains(&route);
        let Some(tenant) = tenant.filter(|_| !is_exempt) else { return Ok(()) };
        if self.audience == Audience::Operators && !audience::is_call_api(route) {
            return if is_change { self.charge_commits(tenant) } else { Ok(()) };
        }
        let spent = spend(|again| self.allow_tenant(tenant, again), MAX_TENANT_RETRIES).await;
        spent.map_err(|throttled| {
            holdline_metrics::admin_requests_rejected_total("tenant_rate").increment(1);
            reject(&throttled, "the operator can raise the tenant's api_requests_per_second")
        })
    }

    fn charge_commits(&self, tenant: &Name) -> Result<(), Problem> {
        let quota = self.protection.quotas.of(tenant);
        if quota.start_change(self.clock.now(), COMMITS_PER_CHANGE) {
            return Ok(());
        }
        holdline_metrics::admin_requests_rejected_total("tenant_rate").increment(1);
        let class = "tenant.commits".into();
        let throttled = Throttled { class, status: 429, retry_after_ms: 1_000 };
        Err(reject(&throttled, "the operator can raise the tenant's commits_per_second"))
    }

    /// `again` marks a retry after [`Allowed::Wait`].
    fn allow(&self, source: IpAddr, again: bool) -> Allowed {
        let request = LimitRequest {
            operation: Operation::Api,
            pop: &self.pop,
            tenant: "",
            trunk: "",
            source,
            caller: "",
            called: "",
        };
        self.protection.allowances.take(&request, again)
    }

    fn allow_tenant(&self, tenant: &Name, again: bool) -> Allowed {
        match self.protection.allowances.take_for_tenant(tenant, again) {
            // No tokens can be leased without a quorum. Only stale reads succeed then.
            Allowed::Wait(_) if !self.raft.lease().is_valid(self.clock.monotonic()) => {
                Allowed::Pass
            }
            allowed => allowed,
        }
    }
}

/// Spends a token, and waits for it while its lease is pending.
async fn spend(allow: impl Fn(bool) -> Allowed, retries: usize) -> Result<(), Throttled> {
    let mut allowed = allow(false);
    for _ in 0..retries {
        if !matches!(allowed, Allowed::Wait(_)) {
            break;
        }
        tokio::time::sleep(RETRY_INTERVAL).await;
        allowed = allow(true);
    }
    match allowed {
        Allowed::Pass => Ok(()),
        Allowed::Wait(throttled) | Allowed::Rejected(throttled) => Err(throttled),
    }
}

/// Returns 429 (RFC 6585), regardless of the status that the limit configures for SIP.
fn reject(throttled: &Throttled, hint: &str) -> Problem {
    let status = StatusCode::TOO_MANY_REQUESTS;
    holdline_metrics::limit_requests_rejected_total(
        Operation::Api.as_str(),
        status.as_str().to_owned(),
    )
    .increment(1);
    let seconds = throttled.retry_after_ms.div_ceil(1_000).max(1);
    let detail = format!("rate limit \"{}\" exceeded", throttled.class);
    Problem {
        retry_after_s: u32::try_from(seconds).unwrap_or(u32::MAX),
        ..TooManyRequests::problem(detail, format!("retry in {seconds} s; {hint}"))
    }
}

/// Returns whether a path is exempt from rate limits.
pub(super) fn is_exempt(path: &str) -> bool {
    EXEMPT.iter().any(|free| path.starts_with(free))
}

const EXEMPT: [&str; 7] = [
    api::whoami::PATH,
    api::metrics::PATH,
    api::openapi::PATH,
    api::get_limits::PATH,
    api::get_config::PATH,
    api::show_protection::PATH,
    api::list_tokens::PATH,
];

/// A change, its two audit entries and its idempotency key.
const COMMITS_PER_CHANGE: usize = 4;

/// The interval and the maximum number of retries while a token lease is pending.
const RETRY_INTERVAL: Duration = Duration::from_millis(10);
const MAX_RETRIES: usize = 50;

/// Every tenant has a limit, so its requests wait long enough for a leader to be elected.
const MAX_TENANT_RETRIES: usize = 300;
