//! Connects the requests outside a call (`controller::standalone`) to the engine: their admission,
//! their table and their timers.

use std::collections::{BTreeMap, BTreeSet};

use holdline_guard::WorkKind;
use holdline_leg::header_policy::{DIALOG_EVENT, MESSAGE_SUMMARY_EVENT};
use holdline_leg::reply::{self, ErrorResponse};
use holdline_model::limit::Operation;
use holdline_model::{CallId, Epoch, IdentifierKey, Millis, SlotId, StandaloneRecord};
use holdline_registrar::hash_request;
use holdline_sip::header::event::token_and;
use holdline_sip::message::{HeaderName, Method, ReceivedRequest};

use super::CallEngine;
use super::identify::{Identified, without_tech_prefix};
use super::read_barrier::AwaitingApply;
use super::timers::{Timer, Timers};
use crate::admission::{IdentifiedCall, NamedDialogs, Unroutable};
use crate::controller::{CallFate, Ctx, NO_DIALOG, Standalone, StandaloneInput};
use crate::rejection::Rejection;
use crate::{CallOptions, DropReason, RejectReason};

/// The maximum number of records in one engine. Apply enforces lower limits on the committed ones.
const MAX_RECORDS: usize = 600_000;

/// The interval between the subscriptions of a slot when all are checked, so that calls come first.
const CHECK_INTERVAL_MS: u64 = 2;

/// The requests outside a call in the slots that this engine owns.
#[derive(Debug, Default)]
pub(crate) struct StandaloneTable {
    all: BTreeMap<CallId, (Box<Standalone>, Timer)>,
    /// The subscriptions that the switch serves, by the digest of the watched user.
    watchers: BTreeSet<(u64, CallId)>,
    timers: Timers,
}

impl StandaloneTable {
    pub(crate) fn contains(&self, id: CallId) -> bool {
        self.all.contains_key(&id)
    }

    pub(crate) fn next_timer(&self) -> Option<Millis> {
        self.timers.next()
    }

    /// Takes over the records of a gained slot.
    pub(crate) fn recover(&mut self, now: Millis, epoch: Epoch, records: Vec<StandaloneRecord>) {
        for (record, index) in records.into_iter().zip(0..) {
            if !self.contains(record.call.call) {
                self.insert(
                    Standalone::recover(record, epoch),
                    now.plus_ms(index * CHECK_INTERVAL_MS),
                );
            }
        }
    }

    fn insert(&mut self, mut standalone: Standalone, check_at: Millis) {
        let id = standalone.record().call.call;
        self.watchers.extend(standalone.record().watch().map(|watch| (watch.user.digest(), id)));
        standalone.check_by(check_at);
        let mut timer = self.all.remove(&id).map(|(_, timer)| timer).unwrap_or_default();
        self.timers.set(id, &mut timer, standalone.next_timer());
        self.all.insert(id, (Box::new(standalone), timer));
    }

    /// Schedules a check of the subscriptions to a user, or of all.
    pub(crate) fn calls_changed(&mut self, now: Millis, user: Option<u64>) {
        let from = (user.unwrap_or(0), CallId { slot: SlotId(0), nonce: 0 });
        let watchers = self
            .watchers
            .range(from..)
            .take_while(|watcher| user.is_none_or(|user| watcher.0 == user));
        for ((_, id), index) in watchers.zip(0..) {
            if let Some((standalone, timer)) = self.all.get_mut(id) {
                // At most 16 per millisecond.
                standalone.check_by(now.plus_ms(index / 16));
                self.timers.set(*id, timer, standalone.next_timer());
            }
        }
    }

    /// Returns the rejection of a request that is unacceptable from any sender.
    fn check(
        &self,
        options: &CallOptions,
        key: Option<IdentifierKey>,
        request: &ReceivedRequest,
    ) -> Option<Rejection> {
        let message = &request.message;
        let (package, _) = token_and(message, HeaderName::Event, "");
        let is_one_of = |all: &[&str]| all.iter().any(|name| name.eq_ignore_ascii_case(package));
        let is_subscribe = *message.method() == Method::Subscribe;
        Some(if *message.method() == Method::Notify && is_one_of(&["", "keep-alive", "refer"]) {
            // These concern us, not a user, and phones accept any response to a keepalive.
            NO_DIALOG
        } else if is_subscribe && !is_one_of(&[DIALOG_EVENT, MESSAGE_SUMMARY_EVENT]) {
            RejectReason::BadEvent.with(ErrorResponse::BadEvent)
        } else if is_subscribe && message.contact_uri().is_none() {
            RejectReason::BadRequest.with(ErrorResponse::BadRequest("Missing Contact"))
        } else if message.bytes().len() > options.max_user_message_bytes {
            RejectReason::TooLong.with(ErrorResponse::TooLong)
        } else if message.max_forwards() == Some(0) {
            RejectReason::TooManyHops.with(ErrorResponse::TooManyHops)
        } else if super::out_of_dialog::is_loop(message, key) {
            RejectReason::Merged.with(ErrorResponse::Merged)
        } else if reply::has_bad_extension(message) {
            RejectReason::BadExtension.with(ErrorResponse::BadExtension)
        } else {
            return None;
        })
    }

    fn feed(&mut self, ctx: &mut Ctx<'_>, id: CallId, input: StandaloneInput) {
        let Some((standalone, timer)) = self.all.get_mut(&id) else { return };
        match standalone.handle(ctx, input) {
            CallFate::Keep => self.timers.set(id, timer, standalone.next_timer()),
            CallFate::Forget => self.forget(id),
        }
    }

    /// Returns the records whose timer is due.
    pub(crate) fn due(&self, now: Millis) -> Vec<CallId> {
        self.timers.due(now)
    }

    fn forget(&mut self, id: CallId) {
        let Some((standalone, mut timer)) = self.all.remove(&id) else { return };
        self.timers.set(id, &mut timer, None);
        if let Some(watch) = standalone.record().watch() {
            self.watchers.remove(&(watch.user.digest(), id));
        }
    }

    pub(crate) fn forget_slot(&mut self, slot: SlotId) {
        let range = CallId { slot, nonce: 0 }..=CallId { slot, nonce: u64::MAX };
        for id in self.all.range(range).map(|(id, _)| *id).collect::<Vec<_>>() {
            self.forget(id);
        }
    }
}

/// Returns the ID of the record for an initial request. It derives from the source and the bytes,
/// so every owner recognizes a retransmission, whose credentials have been used up.
pub(super) fn id_of(slot: SlotId, request: &ReceivedRequest) -> CallId {
    CallId { slot, nonce: u64::try_from(hash_request(request) >> 64).unwrap_or_default() }
}

impl CallEngine {
    /// Handles a MESSAGE, NOTIFY or SUBSCRIBE without a To tag.
    pub(super) fn standalone_request(
        &mut self,
        now: Millis,
        request: ReceivedRequest,
        slot: SlotId,
        is_current: bool,
    ) {
        let id = id_of(slot, &request);
        if self.standalone.contains(id) {
            return self.feed_standalone(now, id, StandaloneInput::Initial(request));
        }
        let key = self.registrar.directory.identifier_key();
        if let Some(rejection) = self.standalone.check(&self.env.options, key, &request) {
            return self.out.reject(&request, rejection);
        }
        if self.hold_or_shed(now, &request) {
            return;
        }
        let Some(Identified { caller, .. }) =
            self.authenticator().identify(now, &request, slot, is_current)
        else {
            return;
        };
        if self.standalone.all.len() >= MAX_RECORDS {
            let unavailable = ErrorResponse::Unavailable(self.env.options.retry_after);
            let full = RejectReason::TooManySubscriptions.with(unavailable);
            return self.reject_new(&request, &caller, full);
        }
        if let Some(quota) = self.env.quota_of(&caller.tenant, &caller.trunk) {
            let has_share = self.env.capacity.has_share(&quota);
            let full = (!has_share).then_some(self.env.options.retry_after);
            if let Some(retry_after) = full.or_else(|| quota.wait(now, WorkKind::Background)) {
                quota.note_limited(now);
                let over = RejectReason::OverQuota.with(ErrorResponse::Unavailable(retry_after));
                return self.reject_new(&request, &caller, over);
            }
        }
        let is_message = *request.message.method() == Method::Message;
        let operation = if is_message { Operation::Message } else { Operation::Subscribe };
        if self.allows(now, slot, operation, &caller.tenant, &caller.trunk, &request) {
            let call = IdentifiedCall { request, slot, caller, named: NamedDialogs::default() };
            self.route_standalone(now, call, is_current);
        }
    }

    /// Routes a request and proposes its record.
    pub(super) fn route_standalone(
        &mut self,
        now: Millis,
        mut call: IdentifiedCall,
        is_current: bool,
    ) {
        let Some(epoch) = self.slots.get(&call.slot).copied() else {
            return self.dropped(DropReason::NotOwner);
        };
        let id = id_of(call.slot, &call.request);
        if self.standalone.contains(id) || self.calls.contains(id) {
            return self.dropped(DropReason::Absorbed);
        }
        let received = call.request.clone();
        call.request = without_tech_prefix(&self.env.routing, &call.caller, call.request);
        let routed = self.router().standalone(now, id, epoch, &mut call);
        call.request = received;
        call.named = NamedDialogs::default();
        match routed {
            Ok(record) => {
                let bounds = self.registrar.subscription_bounds();
                self.standalone.insert(Standalone::new(record, epoch, bounds), now);
                self.feed_standalone(now, id, StandaloneInput::Initial(call.request));
            }
            Err(Unroutable::NoUser(_)) if !is_current && self.read_barrier.has_capacity() => {
                self.read_barrier.hold(&mut self.out, AwaitingApply::Call(Box::new(call)));
            }
            Err(Unroutable::NoUser(rejection) | Unroutable::Rejected(rejection)) => {
                self.reject_new(&call.request, &call.caller, rejection);
            }
            Err(why) => self.not_admitted(why),
        }
    }

    pub(super) fn feed_standalone(&mut self, now: Millis, id: CallId, input: StandaloneInput) {
        let mut ctx = Ctx { now, env: &self.env, users: &self.registrar, out: &mut self.out };
        self.standalone.feed(&mut ctx, id, input);
    }
}
