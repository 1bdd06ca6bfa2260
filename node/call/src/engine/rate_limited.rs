//! Applies leased rate-limit tokens to out-of-dialog requests other than INVITE.
//!
//! The first request of a class, or the first after a pause, has to wait for a lease, which takes
//! one commit. It is held here briefly without a response. Retransmissions (RFC 3261 section
//! 17.1.2) are harmless, because each such request is either recognized as a duplicate or has no
//! effect.
//!
//! At most [`MAX_HELD`] requests are held, each for at most [`HOLD_MS`]. Beyond that they are
//! rejected.

use holdline_leg::reply::ErrorResponse;
use holdline_model::limit::{self, Operation};
use holdline_model::{Millis, SlotId, WaitQueue};
use holdline_routing::Routing;
use holdline_sip::message::ReceivedRequest;

use super::CallEngine;
use crate::{Allowed, Event, RejectReason};

/// The held requests and their next retry time.
#[derive(Debug)]
pub(crate) struct HeldRequests {
    /// Each request has its deadline and its slot.
    pub(super) waiting: WaitQueue<(), (Millis, SlotId, ReceivedRequest)>,
    poll_at: Option<Millis>,
    /// The deadline of the held request that is currently being retried.
    deadline: Option<Millis>,
}

impl Default for HeldRequests {
    fn default() -> Self {
        Self { waiting: WaitQueue::new("tokens", MAX_HELD), poll_at: None, deadline: None }
    }
}

impl HeldRequests {
    pub(crate) const fn next_timer(&self) -> Option<Millis> {
        self.poll_at
    }

    /// Returns whether the request that is being handled was held.
    pub(crate) const fn is_retrying(&self) -> bool {
        self.deadline.is_some()
    }

    /// Drops the requests of a lost slot. Their retransmissions reach the new owner.
    pub(crate) fn lost(&mut self, slot: SlotId) {
        self.waiting.take_if(|(), held| held.1 == slot);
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
        (tenant, trunk): (&str, &str),
        request: &ReceivedRequest,
    ) -> bool {
        let message = &request.message;
        let (caller, called) = (
            Routing::number(message.from().uri),
            Routing::number(message.request_uri().unwrap_or_default()),
        );
        let demand = limit::LimitRequest {
            operation,
            pop: &self.env.options.pop,
            tenant,
            trunk,
            source: request.flow.peer.ip(),
            caller: &caller,
            called: &called,
        };
        let throttled = match self.allowance.take(&demand, self.held.deadline.is_some()) {
            Allowed::Pass => return true,
            Allowed::Rejected(throttled) => throttled,
            Allowed::Wait(throttled) => {
                let until = self.held.deadline.unwrap_or(now.plus_ms(HOLD_MS));
                if now < until && self.held.waiting.push((), (until, slot, request.clone())).is_ok()
                {
                    self.held.poll_at.get_or_insert(now.plus_ms(POLL_INTERVAL_MS));
                    return false;
                }
                throttled
            }
        };
        let (status, retry_after_ms) = (throttled.status, throttled.retry_after_ms);
        self.event(Event::Throttled { class: throttled.class, operation, status });
        self.reject(
            request,
            ErrorResponse::Limited { status, retry_after_ms },
            RejectReason::Limited,
        );
        false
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
        self.allows(now, slot, operation, (&tenant, &trunk), request)
    }

    /// Retries the held requests when due.
    pub(crate) fn tick_held(&mut self, now: Millis) {
        if self.held.poll_at.is_none_or(|at| now < at) {
            return;
        }
        self.held.poll_at = None;
        for (until, slot, request) in self.held.waiting.take(&()) {
            self.held.deadline = Some(until);
            self.out_of_dialog(now, request, slot, false);
        }
        self.held.deadline = None;
    }
}

/// How long a request waits for tokens. This is less than T1, the sender's first retransmission
/// interval.
const HOLD_MS: u64 = 300;

/// How often held requests are retried.
const POLL_INTERVAL_MS: u64 = 10;

/// The maximum number of held requests.
const MAX_HELD: usize = 1_024;
