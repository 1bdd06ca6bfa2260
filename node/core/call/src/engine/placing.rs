//! Calls without an inbound INVITE: those of the API, and test calls.

use std::net::SocketAddr;

use holdline_model::hash::fnv1a;
use holdline_model::program::{CallError, NewCall, RequestKey};
use holdline_model::rejected::RejectedCall;
use holdline_model::{CallId, Cause, EndReason, Millis, Name, SlotId};
use holdline_routing::{Originate, Routing};

use super::CallEngine;
use super::call_table::CallTable;
use crate::controller::over_quota;
use crate::environment::capacity::Originator;
use crate::{Event, RejectReason, USERS};

/// The keys of the API calls whose admission may be in flight. Once a call is admitted, apply
/// recognizes its key.
#[derive(Debug, Default)]
pub(super) struct PlacedKeys {
    keys: Vec<(RequestKey, CallId)>,
}

impl PlacedKeys {
    /// Forgets the keys of the calls that have been admitted or rejected.
    fn forget_decided(&mut self, calls: &CallTable) {
        self.keys.retain(|(_, id)| calls.awake(*id).is_some_and(|call| !call.is_admitted()));
    }

    /// Returns the call that a request repeats, if any. Fails if another request has used its key.
    fn find(&self, request: &RequestKey) -> Result<Option<CallId>, CallError> {
        match self.keys.iter().find(|(known, _)| known.key == request.key) {
            Some((known, id)) if known.fingerprint == request.fingerprint => Ok(Some(*id)),
            Some(_) => Err(CallError::KeyReused),
            None => Ok(None),
        }
    }
}

impl CallEngine {
    /// Places a call for an API request from `local`, a SIP address of this node. Drain
    /// [`CallEngine::poll`] afterwards.
    ///
    /// The call exists once [`Event::Admitted`] is reported, and from then on survives this node. A
    /// limit may still reject it, which is reported as [`Event::NotPlaced`]. Until then, a repeated
    /// request gets the same ID.
    ///
    /// # Errors
    /// Returns why the call may not be placed, or [`CallError::Unavailable`] if the engine is
    /// suspended or does not own the slot.
    pub fn place(
        &mut self,
        now: Millis,
        slot: SlotId,
        local: SocketAddr,
        call: &NewCall,
    ) -> Result<CallId, CallError> {
        self.placed.forget_decided(&self.calls);
        if let Some(id) = self.placed.find(&call.key)? {
            return Ok(id);
        }
        let placed = self.id_for(now, slot, &call.tenant).and_then(|id| {
            let (admit, invite) = self.router().place(now, id, local, call)?;
            self.admit(now, id, admit, invite, false);
            Ok(id)
        });
        match &placed {
            Ok(id) => self.placed.keys.push((call.key, *id)),
            Err(error) => self.count_not_placed(call, error),
        }
        placed
    }

    /// Places a test call, like [`CallEngine::place`].
    ///
    /// # Errors
    /// See [`CallEngine::place`].
    pub fn originate(&mut self, now: Millis, order: &Originate) -> Result<CallId, CallError> {
        let id = self.id_for(now, order.slot, &order.tenant)?;
        let active =
            order.routing.clone().map(|routing| std::mem::replace(&mut self.env.routing, routing));
        let admission = self.router().originate(now, id, order);
        if let Some(active) = active {
            self.env.routing = active;
        }
        let (admit, invite) = admission?;
        self.admit(now, id, admit, invite, false);
        Ok(id)
    }

    /// Returns the ID of a new call, if the engine has capacity for another one of this tenant.
    fn id_for(&mut self, now: Millis, slot: SlotId, tenant: &Name) -> Result<CallId, CallError> {
        let id = self.new_call_id(slot).filter(|_| self.suspension.is_none());
        let id = id.ok_or(CallError::Unavailable)?;
        let quota = self.env.quotas.of(tenant);
        if let Some(retry_after) = self.over_quota(now, tenant, &quota) {
            return Err(over_quota(retry_after));
        }
        let options = &self.env.options;
        let has_capacity = self.env.capacity.calls() < options.max_calls.get()
            && self.tombstones() < options.max_tombstones.get()
            && self.env.capacity.has_capacity(&Originator::Tenant(tenant.clone()));
        has_capacity.then_some(id).ok_or_else(|| CallError::Limited {
            cause: EndReason::NoCapacity
                .cause_with(503, "the node has no capacity for another call"),
            retry_after_ms: Some(Millis::from(options.retry_after).0),
        })
    }

    /// Reports a rejected request for the statistics.
    fn count_not_placed(&mut self, call: &NewCall, error: &CallError) {
        let (reason, status) = match error {
            CallError::CallerId(_) => (RejectReason::CallerId, 403),
            CallError::Limited { cause, .. } if cause.reason == EndReason::OverQuota => {
                (RejectReason::OverQuota, cause.status)
            }
            CallError::Limited { cause, .. } => (RejectReason::NoCapacity, cause.status),
            CallError::Unroutable(Cause { status, .. }) => match status {
                400 => (RejectReason::BadRequest, 400),
                404 => (RejectReason::NoRoute, 404),
                480 => (RejectReason::Absent, 480),
                503 => (RejectReason::TrunksDown, 503),
                _ => (RejectReason::Barred, *status),
            },
            CallError::KeyReused
            | CallError::NotFound
            | CallError::Conflict(_)
            | CallError::Unavailable => return,
        };
        self.event(Event::CallRejected(Box::new(RejectedCall {
            tenant: call.tenant.clone(),
            trunk: USERS.into(),
            called: Routing::number(&call.to.to_string()),
            route: None,
            reason: reason.as_str(),
            status,
            has_cdr: false,
            attempt: fnv1a(&call.key.key),
        })));
    }
}
