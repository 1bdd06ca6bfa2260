//! Each tenant's requests in progress, and the circuit breakers of its failing endpoints.
//!
//! A breaker opens after consecutive outages. It then lets one trial request through at intervals,
//! and any response other than a 5xx closes it. An endpoint that is no longer requested is forgotten.

use std::collections::BTreeMap;
use std::time::Duration;

use holdline_model::access::{AccessRole, Holder, Usage};
use holdline_model::{Millis, Name};
use holdline_types::{Backoff, CircuitBreaker};

use super::Failure;

/// The number of consecutive outages that open a breaker, and of failures that raise the alert.
pub(super) const MIN_FAILURES: u32 = 5;
/// The time from an outage to the next trial, and between trials.
pub(super) const TRIAL_INTERVAL_MS: u64 = 5_000;
/// An endpoint is forgotten this long after its last failure.
pub(super) const MEMORY_MS: u64 = 600_000;
/// The maximum number of failing endpoints per tenant. The least recent one is forgotten first.
pub(super) const MAX_FAILING: usize = 256;

/// The maximum number of requests in progress. Each takes a thread.
const MAX_REQUESTS: usize = 1_024;

/// The endpoint of a request, and on whose behalf it is requested.
#[derive(Clone, Copy, Debug)]
pub(super) struct EndpointUse<'a> {
    pub(super) tenant: &'a Name,
    /// The origin and path.
    pub(super) address: &'a str,
    pub(super) application: Option<&'a Name>,
    pub(super) is_fallback: bool,
}

impl EndpointUse<'_> {
    /// Fallbacks have a share of their own, so that a hanging endpoint does not block them.
    fn holder(&self) -> Holder {
        let name = if self.is_fallback { "fallback" } else { "endpoint" };
        Holder::token(name, AccessRole::Operator, Some(self.tenant))
    }
}

#[derive(Debug, Default)]
pub(super) struct Endpoints {
    requests: Usage,
    /// The endpoints whose last request has failed, by tenant and address.
    tenants: BTreeMap<Name, BTreeMap<String, FailingEndpoint>>,
    /// When each recently active tenant last completed a request.
    requested_at: BTreeMap<Name, Millis>,
}

/// The named applications that have an endpoint that keeps failing.
#[derive(Debug)]
pub struct FailingApplications {
    /// The last outcome, by tenant and application.
    pub outcomes: BTreeMap<(Name, Name), &'static str>,
    /// The number of tenants that have recently sent any requests.
    pub active_tenants: usize,
}

#[derive(Debug)]
struct FailingEndpoint {
    /// The number of consecutive failures.
    failures: u32,
    /// It counts only those that are outages.
    breaker: CircuitBreaker<Millis>,
    failed_at: Millis,
    outcome: &'static str,
    application: Option<Name>,
}

impl Endpoints {
    /// Counts a request as in progress, or returns why it must not be sent.
    pub(super) fn begin(&mut self, now: Millis, to: &EndpointUse<'_>) -> Result<(), Failure> {
        let failing = self.tenants.entry(to.tenant.clone()).or_default();
        let breaker = failing.get_mut(to.address).map(|endpoint| &mut endpoint.breaker);
        if breaker.as_ref().and_then(|breaker| breaker.probe_at()).is_some_and(|at| now < at) {
            return Err(Failure::BreakerOpen);
        }
        // `Usage` opens half of a pool to tenants, and this pool has no other clients.
        let holder = to.holder();
        if self.requests.check(&holder, 2 * MAX_REQUESTS).is_err() {
            return Err(Failure::Overloaded);
        }
        if let Some(breaker) = breaker {
            breaker.postpone(now.plus_ms(TRIAL_INTERVAL_MS));
        }
        self.requests.add(&holder);
        Ok(())
    }

    /// Records the outcome of a request. Returns whether an endpoint that kept failing has recovered.
    pub(super) fn end(
        &mut self,
        now: Millis,
        to: &EndpointUse<'_>,
        failure: Option<&Failure>,
    ) -> bool {
        self.requests.remove(&to.holder());
        self.requested_at.insert(to.tenant.clone(), now);
        let failing = self.tenants.entry(to.tenant.clone()).or_default();
        let (failures, mut breaker, application) = match failing.remove(to.address) {
            Some(before) => (before.failures, before.breaker, before.application),
            None => (0, CircuitBreaker::new(MIN_FAILURES), None),
        };
        let Some(failure) = failure else { return failures >= MIN_FAILURES };
        if failing.len() >= MAX_FAILING {
            let oldest = failing.iter().min_by_key(|(_, endpoint)| endpoint.failed_at);
            let oldest = oldest.map(|(address, _)| address.clone()).unwrap_or_default();
            failing.remove(&oldest);
        }
        let interval = Duration::from_millis(TRIAL_INTERVAL_MS);
        match failure.is_outage() {
            true => breaker.record_failure(Backoff::new(interval, interval), now),
            false => breaker.record_success(),
        }
        let endpoint = FailingEndpoint {
            failures: failures.saturating_add(1),
            breaker,
            failed_at: now,
            outcome: failure.outcome(),
            application: to.application.cloned().or(application),
        };
        failing.insert(to.address.to_owned(), endpoint);
        false
    }

    /// Forgets old failures. Returns the applications that keep failing.
    pub(super) fn failing(&mut self, now: Millis) -> FailingApplications {
        self.requested_at.retain(|_, at| now.since(*at) < MEMORY_MS);
        self.tenants.retain(|_, failing| {
            failing.retain(|_, endpoint| now.since(endpoint.failed_at) < MEMORY_MS);
            !failing.is_empty()
        });
        let outcomes = self.tenants.iter().flat_map(|(tenant, endpoints)| {
            let failing = endpoints.values().filter(|endpoint| endpoint.failures >= MIN_FAILURES);
            failing.filter_map(move |endpoint| {
                Some(((tenant.clone(), endpoint.application.clone()?), endpoint.outcome))
            })
        });
        FailingApplications {
            outcomes: outcomes.collect(),
            active_tenants: self.requested_at.len(),
        }
    }
}
