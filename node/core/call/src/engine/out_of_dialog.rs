//! Out-of-dialog requests: new calls, their CANCEL, and all other methods (RFC 3261 section 8.2).
//! Rejections here create no transaction.

use std::time::Duration;

use holdline_guard::{TenantQuota, WorkKind};
use holdline_leg::reply::{self, ErrorResponse};
use holdline_model::limit::Operation;
use holdline_model::limits::is_within_share;
use holdline_model::{
    CallId, CallIdentifier, IdentifierKey, IdentifierKind, LegId, Millis, Name, SlotId,
};
use holdline_routing::Routing;
use holdline_sip::message::{Message, Method, ReceivedRequest};

use super::CallEngine;
use super::identify::{Identified, claimed_caller, reject_from, without_tech_prefix};
use super::read_barrier::AwaitingApply;
use crate::admission::{Caller, IdentifiedCall, calling_user, is_emergency, named_dialogs};
use crate::controller::{CallInput, NO_DIALOG};
use crate::environment::capacity::Originator;
use crate::rejection::Rejection;
use crate::{DropReason, RejectReason, session_timer};

/// A tenant with fewer calls than this never counts as greedy, so that a small node is not divided.
const MIN_SHARE: usize = 256;

impl CallEngine {
    /// Handles a request without a To tag, other than CANCEL. `is_current` means that this node has
    /// applied every entry that was committed when the request arrived.
    pub(crate) fn out_of_dialog(
        &mut self,
        now: Millis,
        request: ReceivedRequest,
        slot: SlotId,
        is_current: bool,
    ) {
        match request.message.method() {
            Method::Invite => self.invite(now, request, slot, is_current),
            // The ACK of a failure that omits our To tag. Match it by its transaction.
            Method::Ack => self.ack_without_tag(now, request),
            Method::Options => self.options(now, &request, slot, is_current),
            Method::Bye | Method::Prack | Method::Update | Method::Info => {
                // These methods are valid only in a dialog (section 12.2).
                self.reject(&request, ErrorResponse::NoDialog, RejectReason::NoDialog);
            }
            Method::Register => self.register(now, request, slot, is_current),
            Method::Message | Method::Notify | Method::Subscribe => {
                self.standalone_request(now, request, slot, is_current);
            }
            Method::Publish => self.not_allowed(now, Operation::Subscribe, &request, slot),
            Method::Cancel | Method::Refer => {
                self.reject(&request, ErrorResponse::NotAllowed, RejectReason::Method);
            }
            Method::Other(_) => {
                self.reject(&request, ErrorResponse::NotImplemented, RejectReason::Method);
            }
        }
    }

    /// Resumes a request at the read barrier, or rejects it with 503 if this node failed to catch up.
    pub(crate) fn caught_up(&mut self, now: Millis, ticket: u64, is_current: bool) {
        let Some(waiting) = self.read_barrier.waiting.pop(&ticket) else {
            self.dropped(DropReason::StrayDecision);
            return;
        };
        if !is_current {
            let retry_after = self.env.options.retry_after;
            let request = waiting.request();
            let stale = RejectReason::NotCurrent.with(ErrorResponse::Unavailable(retry_after));
            return reject_from(&mut self.out, request, waiting.caller(), stale);
        }
        match waiting {
            AwaitingApply::Call(call) if *call.request.message.method() != Method::Invite => {
                self.route_standalone(now, *call, true);
            }
            AwaitingApply::Call(call) => self.route_call(now, *call, true),
            AwaitingApply::Unverified { request, slot } => {
                self.out_of_dialog(now, *request, slot, true)
            }
        }
    }

    /// Drops a request that was released while the engine is suspended. The sender retransmits it.
    pub(crate) fn caught_up_while_suspended(&mut self, ticket: u64) {
        self.read_barrier.waiting.pop(&ticket);
        self.dropped(DropReason::Suspended);
    }

    /// Handles the CANCEL of an initial INVITE, matched by the INVITE's branch.
    pub(crate) fn cancel(&mut self, now: Millis, request: ReceivedRequest) {
        match self.transaction_of(now, &request) {
            Some(id) => _ = self.feed(now, id, CallInput::Request(LegId::Inbound, request)),
            None if self.is_waiting(&request.message) => self.dropped(DropReason::Waiting),
            None => self.reject(&request, ErrorResponse::NoDialog, RejectReason::NoDialog),
        }
    }

    /// Returns whether a request matches a transaction that waits before its admission.
    fn is_waiting(&self, request: &Message) -> bool {
        self.read_barrier.holds(request) || self.unverified.holds(request)
    }

    /// Returns the call whose INVITE transaction a request matches (section 17.2.3), and wakes it.
    pub(super) fn transaction_of(
        &mut self,
        now: Millis,
        request: &ReceivedRequest,
    ) -> Option<CallId> {
        let id = self.calls.find(request.flow, &request.message)?;
        self.wake(now, id);
        self.calls.awake(id)?.is_of_invite(&self.env, request).then_some(id)
    }

    fn ack_without_tag(&mut self, now: Millis, request: ReceivedRequest) {
        let found = self.transaction_of(now, &request);
        match found.filter(|id| self.calls.awake(*id).is_some_and(|call| call.is_finished())) {
            Some(id) => _ = self.feed(now, id, CallInput::Request(LegId::Inbound, request)),
            None => self.dropped(DropReason::StrayAck),
        }
    }

    /// Rejects an unsupported method, subject to rate limits because such requests tend to come in
    /// floods. Unknown sources spend no tokens, so that they cannot exhaust those of legitimate
    /// peers.
    fn not_allowed(
        &mut self,
        now: Millis,
        operation: Operation,
        request: &ReceivedRequest,
        slot: SlotId,
    ) {
        if self.env.source(request.flow).is_none()
            || self.allows_from(now, slot, operation, request)
        {
            self.reject(request, ErrorResponse::NotAllowed, RejectReason::Method);
        }
    }

    /// Responds to a ping. A trunk's source needs no credentials for it, because many peers do not
    /// retry a challenged OPTIONS.
    fn options(&mut self, now: Millis, request: &ReceivedRequest, slot: SlotId, is_current: bool) {
        let is_allowed = if self.env.source(request.flow).is_some() {
            self.allows_from(now, slot, Operation::Options, request)
        } else {
            let identified = self.authenticator().identify(now, request, slot, is_current);
            identified.is_some_and(|Identified { caller, .. }| {
                self.allows(now, slot, Operation::Options, &caller.tenant, &caller.trunk, request)
            })
        };
        if is_allowed {
            self.out.reply(request, 200, reply::options(&request.message, request.flow));
        }
    }

    /// Returns whether a new request has been dealt with before its sender is identified: it waits
    /// at the read barrier, was rejected before, or is shed now.
    pub(super) fn hold_or_shed(&mut self, now: Millis, request: &ReceivedRequest) -> bool {
        if self.is_waiting(&request.message) {
            self.dropped(DropReason::Waiting);
            return true;
        }
        if let Some(rejection) = self.out.rejected.find(now, &request.message) {
            self.out.reject(request, rejection);
            return true;
        }
        if let Some(retry_after) = self.shedding {
            // Shed before authentication, which costs more than the rejection.
            let overload = RejectReason::Overload.with(ErrorResponse::Unavailable(retry_after));
            let caller = claimed_caller(&self.env, &self.registrar, now, request);
            reject_from(&mut self.out, request, caller.as_ref(), overload);
            return true;
        }
        false
    }

    /// Rejects a request before its admission.
    pub(super) fn reject_new(
        &mut self,
        request: &ReceivedRequest,
        caller: &Caller,
        rejection: Rejection,
    ) {
        self.out.reject_call(request, &caller.tenant, &caller.trunk, rejection);
    }

    /// Handles an initial INVITE or its retransmission.
    fn invite(&mut self, now: Millis, request: ReceivedRequest, slot: SlotId, is_current: bool) {
        if let Some(id) = self.calls.find(request.flow, &request.message) {
            if self.transaction_of(now, &request).is_some() {
                self.feed(now, id, CallInput::InviteRetransmitted(request));
            } else if self.calls.awake(id).is_some_and(|call| call.is_restart(&self.env, &request))
            {
                self.feed(now, id, CallInput::InviteRestarted(request));
            } else {
                // A merged request (section 8.2.2.2).
                self.reject(&request, ErrorResponse::Merged, RejectReason::Merged);
            }
            return;
        }
        if self.hold_or_shed(now, &request) {
            return;
        }
        let Some(Identified { caller, .. }) =
            self.authenticator().identify(now, &request, slot, is_current)
        else {
            return;
        };
        let request = without_tech_prefix(&self.env.routing, &caller, request);
        if let Some(rejection) = self.check_invite(now, &request, &caller) {
            return self.reject_new(&request, &caller, rejection);
        }
        if !self.has_capacity(now, &request.message, &caller) {
            let retry_after = self.env.options.retry_after;
            let full = RejectReason::NoCapacity.with(ErrorResponse::Unavailable(retry_after));
            return self.reject_new(&request, &caller, full);
        }
        let quota = self.env.quota_of(&caller.tenant, &caller.trunk);
        if let Some(retry_after) =
            quota.and_then(|quota| self.over_quota(now, &caller.tenant, &quota))
            && !is_emergency(&self.env, now, &caller, &request.message)
        {
            let over = RejectReason::OverQuota.with(ErrorResponse::Unavailable(retry_after));
            return self.reject_new(&request, &caller, over);
        }
        let find = |call| self.find_call(call);
        let routing = &*self.env.routing;
        let Some(named) = named_dialogs(&request.message, &caller, &self.registrar, routing, find)
        else {
            return self.reject_new(&request, &caller, NO_DIALOG);
        };
        self.route_call(now, IdentifiedCall { request, slot, caller, named }, is_current);
    }

    /// Returns the Retry-After value if a tenant's quota allows it no further call.
    pub(super) fn over_quota(
        &self,
        now: Millis,
        tenant: &Name,
        quota: &TenantQuota,
    ) -> Option<Duration> {
        let options = &self.env.options;
        let [calls, _] = quota.held();
        let fits = |held, used, max| held < MIN_SHARE || is_within_share(held, used, max);
        let tombstones = self.calls.tombstones_of(tenant);
        if fits(calls, self.env.capacity.calls(), options.max_calls.get())
            && fits(tombstones, self.tombstones(), options.max_tombstones.get())
            && self.env.capacity.has_share(quota)
        {
            return quota.wait(now, WorkKind::New);
        }
        quota.note_limited(now);
        Some(self.env.options.retry_after)
    }

    /// Returns whether this node has capacity for another call from this caller.
    fn has_capacity(&self, now: Millis, invite: &Message, caller: &Caller) -> bool {
        let from = invite.from().uri;
        let user = calling_user(&self.env, &self.registrar, caller, from);
        let user = user.map(|aor| format!("sip:{aor}"));
        let originator =
            Originator::of(&self.registrar, &caller.trunk, user.as_deref().unwrap_or(from));
        self.env.capacity.has_capacity(&originator)
            || is_emergency(&self.env, now, caller, invite)
                && self.env.capacity.has_reserve(&originator)
    }

    /// Validates a new INVITE and returns the rejection, if any.
    fn check_invite(
        &self,
        now: Millis,
        request: &ReceivedRequest,
        caller: &Caller,
    ) -> Option<Rejection> {
        let message = &request.message;
        if message.max_forwards() == Some(0) {
            return Some(RejectReason::TooManyHops.with(ErrorResponse::TooManyHops));
        }
        if is_loop(message, self.registrar.directory.identifier_key()) {
            return Some(RejectReason::Merged.with(ErrorResponse::Merged));
        }
        if reply::has_bad_extension(message) {
            return Some(RejectReason::BadExtension.with(ErrorResponse::BadExtension));
        }
        if let Some(min_se) = session_timer::too_small(&self.env.options, message) {
            return Some(RejectReason::SessionTimer.with(ErrorResponse::TooSmall(min_se)));
        }
        if message.contact_uri().is_none() {
            return Some(
                RejectReason::BadRequest.with(ErrorResponse::BadRequest("Missing Contact")),
            );
        }
        let counts = [
            (self.env.capacity.calls(), self.env.options.max_calls.get()),
            (self.tombstones(), self.env.options.max_tombstones.get()),
        ];
        // Emergency calls may use an extra eighth, as they may of the memory.
        let full = counts.into_iter().any(|(count, max)| {
            count >= max
                && (count - max >= max.div_ceil(8)
                    || !is_emergency(&self.env, now, caller, message))
        });
        full.then_some(
            RejectReason::TooManyCalls
                .with(ErrorResponse::Unavailable(self.env.options.retry_after)),
        )
    }
}

/// Returns whether an INVITE is our own, returning for the same number. It would loop until
/// Max-Forwards runs out (RFC 3261 section 16.3, RFC 5393). For a different number it is a spiral
/// and counts as a new call. So does another cluster's INVITE, whose Call-ID is not signed with `key`.
pub(super) fn is_loop(invite: &Message, key: Option<IdentifierKey>) -> bool {
    let identifier = CallIdentifier::from_tag(invite.call_id().as_bytes());
    let is_ours = identifier.zip(key).is_some_and(|(identifier, key)| {
        identifier.kind == IdentifierKind::CalleeCallId && !key.is_forged(&identifier)
    });
    let dialled = invite.request_uri().map(Routing::number);
    // The To header that we sent holds the originally dialed number.
    is_ours && dialled == Some(Routing::number(invite.to().uri))
}
