//! Requests that spend leased tokens: those outside of dialogs that are no calls.
//!
//! One for which there is nothing yet, but may be in a moment, waits here for a short time: what is
//! wanted for the first time, or again after a while, must be leased first, and that is a commit away.
//! Nothing is said meanwhile, so its sender's repetitions go on (RFC 3261 section 17.1.2); they do no
//! harm, since each kind of request is known again by what it is about, or has no effect.
//!
//! Bounded: at most [`MAX_HELD`] wait, each for at most [`HOLD_MS`]; then they are refused.

use holdline_model::limit::{self, Operation};
use holdline_model::{Millis, SlotId};

use crate::call::ReceivedRequest;
use crate::messages::ErrorResponse;
use crate::{Allowed, CallEngine, Event, RejectReason};
use holdline_routing::Routing;

/// A request that waits for tokens.
#[derive(Debug)]
pub(crate) struct HeldRequest {
    until: Millis,
    slot: SlotId,
    request: ReceivedRequest,
}

/// What waits, and when it is looked at next.
#[derive(Debug, Default)]
pub(crate) struct HeldRequests {
    all: Vec<HeldRequest>,
    poll_at: Option<Millis>,
    /// Until when the request that is being handled may go on waiting, if it has waited.
    deadline: Option<Millis>,
}

impl HeldRequests {
    pub(crate) const fn next_timer(&self) -> Option<Millis> {
        self.poll_at
    }

    /// The slot is not ours any more: its next owner will be asked again.
    pub(crate) fn lost(&mut self, slot: SlotId) {
        self.all.retain(|held| held.slot != slot);
    }

    pub(crate) const fn len(&self) -> usize {
        self.all.len()
    }
}

impl CallEngine {
    /// Whether a request is let in. If it is not, it was answered, or waits and comes again by
    /// [`CallEngine::out_of_dialog`].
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
                if now < until && self.held.all.len() < MAX_HELD {
                    let request = ReceivedRequest { flow: request.flow, message: message.clone() };
                    self.held.all.push(HeldRequest { until, slot, request });
                    self.held.poll_at.get_or_insert(now.plus_ms(POLL_INTERVAL_MS));
                    return false;
                }
                throttled
            }
        };
        let (status, retry_after_ms) = (throttled.status, throttled.retry_after_ms);
        self.event(Event::Throttled { class: throttled.class, operation, status });
        self.reject(request, ErrorResponse::Limited { status, retry_after_ms }, RejectReason::Limited);
        false
    }

    /// The same for a request whose sender is known by its address alone.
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

    /// Looks again at what waits.
    pub(crate) fn tick_held(&mut self, now: Millis) {
        if self.held.poll_at.is_none_or(|at| now < at) {
            return;
        }
        self.held.poll_at = None;
        for HeldRequest { until, slot, request } in std::mem::take(&mut self.held.all) {
            self.held.deadline = Some(until);
            self.out_of_dialog(now, request, slot, false);
        }
        self.held.deadline = None;
    }
}

/// How long a request waits for tokens: less than what its sender waits before it repeats it.
const HOLD_MS: u64 = 300;

/// How often it is looked whether there are some.
const POLL_INTERVAL_MS: u64 = 10;

/// Requests that wait at the same time, at most.
const MAX_HELD: usize = 1_024;
