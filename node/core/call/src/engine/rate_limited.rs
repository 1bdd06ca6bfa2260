//! Applies leased rate-limit tokens to out-of-dialog requests other than INVITE.
//!
//! The first request of a class, or the first after a pause, has to wait for a lease, which takes
//! one commit. It is held here briefly without a response. Retransmissions (RFC 3261 section
//! 17.1.2) are harmless, because each such request is either recognized as a duplicate or has no
//! effect.
//!
//! At most [`MAX_HELD`] requests are held, each for at most [`HOLD_MS`]. Beyond that they are
//! rejected.

use std::sync::Arc;

use holdline_leg::reply::ErrorResponse;
use holdline_model::limit::{Allowance, Allowed, LimitRequest, Operation, Throttled, Unlimited};
use holdline_model::{Millis, SlotId, WaitQueue, WaitReport};
use holdline_routing::Routing;
use holdline_sip::message::ReceivedRequest;

use super::CallEngine;
use crate::controller::Outbox;
use crate::{Event, RejectReason};

/// Spends leased tokens, and holds the requests that wait for a lease.
#[derive(Debug)]
pub(super) struct RateLimiter {
    allowance: Arc<dyn Allowance>,
    waiting: WaitQueue<(), HeldRequest>,
    poll_at: Option<Millis>,
    /// The deadline of the held request that is currently being retried.
    deadline: Option<Millis>,
}

#[derive(Debug)]
struct HeldRequest {
    request: ReceivedRequest,
    slot: SlotId,
    deadline: Millis,
}

impl Default for RateLimiter {
    fn default() -> Self {
        Self {
            allowance: Arc::new(Unlimited),
            waiting: WaitQueue::new("tokens", MAX_HELD),
            poll_at: None,
            deadline: None,
        }
    }
}

impl RateLimiter {
    pub(super) fn set_allowance(&mut self, allowance: Arc<dyn Allowance>) {
        self.allowance = allowance;
    }

    pub(super) const fn next_timer(&self) -> Option<Millis> {
        self.poll_at
    }

    /// Returns whether the request that is being handled was held.
    pub(super) const fn is_retrying(&self) -> bool {
        self.deadline.is_some()
    }

    /// Drops the requests of a lost slot. Their retransmissions reach the new owner.
    pub(super) fn lost(&mut self, slot: SlotId) {
        self.waiting.take_if(|(), held| held.slot == slot);
    }

    pub(super) fn wait_report(&mut self) -> WaitReport {
        self.waiting.report()
    }

    /// Spends the tokens for a request. Returns `false` after holding or rejecting the request.
    fn take(
        &mut self,
        out: &mut Outbox,
        now: Millis,
        slot: SlotId,
        demand: &LimitRequest<'_>,
        request: &ReceivedRequest,
    ) -> bool {
        let throttled = match self.allowance.take(demand, self.is_retrying()) {
            Allowed::Pass => return true,
            Allowed::Rejected(throttled) => throttled,
            Allowed::Wait(throttled) => {
                if self.hold(now, slot, request) {
                    return false;
                }
                throttled
            }
        };
        let Throttled { class, status, retry_after_ms } = throttled;
        out.event(Event::Throttled { class, operation: demand.operation, status });
        let error = ErrorResponse::Limited { status, retry_after_ms };
        out.reject(request, RejectReason::Limited.with(error));
        false
    }

    /// Holds a request. Returns `false` if it has waited too long, or too many are held.
    fn hold(&mut self, now: Millis, slot: SlotId, request: &ReceivedRequest) -> bool {
        let deadline = self.deadline.unwrap_or(now.plus_ms(HOLD_MS));
        if now >= deadline {
            return false;
        }
        let held = HeldRequest { request: request.clone(), slot, deadline };
        let is_held = self.waiting.push((), held).is_ok();
        if is_held {
            self.poll_at.get_or_insert(now.plus_ms(POLL_INTERVAL_MS));
        }
        is_held
    }

    /// Removes and returns the held requests if their retry is due.
    fn take_due(&mut self, now: Millis) -> Vec<HeldRequest> {
        match self.poll_at.take_if(|at| *at <= now) {
            Some(_) => self.waiting.take(&()),
            None => Vec::new(),
        }
    }
}

impl CallEngine {
    /// Returns whether the rate limits allow a request. If not, it has been rejected, or is held
    /// and later retried through [`CallEngine::out_of_dialog`].
    pub(crate) fn allows(
        &mut self,
        now: Millis,
        slot: SlotId,
        operation: Operation,
        tenant: &str,
        trunk: &str,
        request: &ReceivedRequest,
    ) -> bool {
        let message = &request.message;
        let caller = Routing::number(message.from().uri);
        // Limits match the number after the inbound rules, as they do for a call.
        let uri = message.request_uri().unwrap_or_default();
        let routing = &self.env.routing;
        let rules = routing.has_rules().then(|| routing.inbound_rules(trunk, tenant));
        let translated = rules.and_then(|rules| Routing::translated(uri, rules));
        let called = Routing::number(translated.as_deref().unwrap_or(uri));
        let demand = LimitRequest {
            operation,
            pop: &self.env.options.pop,
            tenant,
            trunk,
            source: request.flow.peer.ip(),
            caller: &caller,
            called: &called,
        };
        self.limiter.take(&mut self.out, now, slot, &demand, request)
    }

    /// Like [`CallEngine::allows`], for a sender identified only by its source.
    pub(crate) fn allows_from(
        &mut self,
        now: Millis,
        slot: SlotId,
        operation: Operation,
        request: &ReceivedRequest,
    ) -> bool {
        let trunk = self.env.source(request.flow);
        let (tenant, trunk) =
            trunk.map(|trunk| (trunk.tenant.clone(), trunk.name.clone())).unwrap_or_default();
        self.allows(now, slot, operation, &tenant, &trunk, request)
    }

    /// Retries the held requests when due.
    pub(crate) fn tick_held(&mut self, now: Millis) {
        for HeldRequest { request, slot, deadline } in self.limiter.take_due(now) {
            self.limiter.deadline = Some(deadline);
            self.out_of_dialog(now, request, slot, false);
        }
        self.limiter.deadline = None;
    }
}

/// How long a request waits for tokens. This is less than T1, the sender's first retransmission
/// interval.
const HOLD_MS: u64 = 300;

/// How often held requests are retried.
const POLL_INTERVAL_MS: u64 = 10;

/// The maximum number of held requests.
const MAX_HELD: usize = 1_024;
